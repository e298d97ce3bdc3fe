"""What all other packages may use: errors, atomic writes, redaction, signals, and safe ways to read files."""
