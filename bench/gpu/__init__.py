"""`make bench-gpu`: measure one GPU beside the plan's predictions, lightly and compiled PyTorch."""
