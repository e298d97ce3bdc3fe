"""Provide what all other packages use: errors, atomic writes, redaction, signals, and safe ways to read files."""
