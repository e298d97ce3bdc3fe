"""Check for common cluster problems: GPUs, network, storage, loader and data. The entry point is checks.py."""
