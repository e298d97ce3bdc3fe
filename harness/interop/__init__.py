"""Exchange encoders with other projects: import their checkpoints, and export ours."""
