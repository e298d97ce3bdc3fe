"""Define the settings of runs, check these settings, and compute the key that identifies each run."""
