"""The version of the harness, which pyproject.toml and CITATION.cff repeat."""

VERSION = "0.1.0"
