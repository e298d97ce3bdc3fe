"""Declare an experiment and its cells, from a file or from options: the second stage."""
