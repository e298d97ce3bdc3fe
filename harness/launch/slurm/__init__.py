"""Submit commands as SLURM jobs, and share runs among the jobs of an array."""
