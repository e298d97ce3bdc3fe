"""Try each type of run in a study for a few steps."""
