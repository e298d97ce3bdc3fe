"""The version of the harness. pyproject.toml reads it, and tests compare it with every file that repeats it."""

VERSION = "0.13.0"
