"""Resolve, import and export the encoders that commands name."""
