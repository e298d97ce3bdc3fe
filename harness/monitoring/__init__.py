"""Show how far the runs have come: their progress, a live view, and the remaining time."""
