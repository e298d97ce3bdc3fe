"""Run or simulate the programs that tests need: MLflow's server, PostgreSQL, Chromium and SLURM."""
