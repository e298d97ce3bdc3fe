"""Distribute one run over several workers with Ray Train."""
