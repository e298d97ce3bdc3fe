"""Table layouts (caption, rows and columns), read from tables/ or derived from an experiment."""
