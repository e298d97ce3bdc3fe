"""Describe runs as plain data, check their settings, and compute their keys; nothing here needs torch."""
