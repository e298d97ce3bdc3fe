"""Find the runs that are missing, choose their GPUs, and estimate their cost. This package starts nothing."""
