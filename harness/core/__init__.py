"""Provide what all other packages use: errors, files, paths, leases, text, and safe ways to read foreign files."""
