"""The application: `Study` plans, rehearses, runs and reports experiments, for the command line and for Python."""
