"""Draw the figures of the papers (papers.py), and those of sweeps and searches (sweeps.py)."""
