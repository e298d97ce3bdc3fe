"""Schedule the runs of a plan as trials of Ray Tune, with retries."""
