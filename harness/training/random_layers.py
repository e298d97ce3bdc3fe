"""Seed the layers that draw from torch's global generators, such as dropout and stochastic depth."""

from __future__ import annotations

import numpy as np
import torch


def seed_random_layers(seed: int, step: int, rank: int) -> None:
    """Make the random numbers of an update follow from the run's seed and the update's number, on every device.

    A resumed training therefore draws the same masks as an undisturbed one. Each process draws other masks for its
    images, so a training with such layers depends on the number of processes, as it would on another seed.
    """
    torch.manual_seed(int(np.random.SeedSequence([seed, step, rank]).generate_state(1)[0]))
