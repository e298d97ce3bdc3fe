"""`Study` plans, smoke-tests, runs and reports experiments, for both the command line and the Python API."""
