"""Schedule runs with Ray Tune: when a run starts, which resources it gets, and whether it is tried again."""
