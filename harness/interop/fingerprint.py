"""Recognise a network by what it computes."""

from __future__ import annotations

import math

import torch
from torch import Tensor, nn

STEP = 0.01  # to which the numbers are rounded; far above the differences between machines
DIRECTIONS = 3


def draw_noise_images(side: int) -> Tensor:
    return torch.randn(2, 3, side, side, generator=torch.Generator().manual_seed(0))


def take_fingerprint(network: nn.Module, side: int) -> tuple[float, ...]:
    """Return the image size, and for the features of noise the logarithm of their length and a few projections."""
    was_training = network.training
    with torch.no_grad():
        features = network.eval()(draw_noise_images(side)).flatten().double()
    network.train(was_training)
    length = features.norm().item() or 1.0
    directions = torch.randn(DIRECTIONS, len(features), generator=torch.Generator().manual_seed(0)).double()
    numbers = [math.log(length), *(directions @ features / length).tolist()]
    return (float(side), *(round(number, 2) for number in numbers))


def has_fingerprint(network: nn.Module, expected: tuple[float, ...]) -> bool:
    """Return whether a network still gives a fingerprint; rounding may fall to the other side on another machine."""
    found = take_fingerprint(network, int(expected[0]))
    return all(abs(ours - theirs) < 1.5 * STEP for ours, theirs in zip(found, expected, strict=True))
