"""Decide the caption, rows and columns of a table: from its file in tables/, or from an experiment."""
