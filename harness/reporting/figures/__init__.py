"""Draw the papers' figures (papers.py) and the figures of sweeps and searches (sweeps.py)."""
