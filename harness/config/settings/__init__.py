"""Name, read and scale single settings: the first stage from files to specs."""
