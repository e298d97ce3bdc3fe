"""Check what fails on clusters: GPUs, network, storage, loader and data. Start at checks.py."""
