"""Execute one run in the current process: read its settings, train or evaluate a network, and record the results."""
