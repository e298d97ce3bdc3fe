"""One module per command. Each parses its arguments, calls `harness.study`, and prints the result."""
