"""The verbs of the command line, one file for each: they parse, call `harness.study`, and print."""
