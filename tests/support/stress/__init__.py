"""Put sweeps and stores under faults and load, and check that no result is lost."""
