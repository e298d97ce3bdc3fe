"""Schedules of the learning rate.

Steps are counted from 0, and `total` is the number of steps (the paper's K).
"""

import math
from collections.abc import Sequence
from typing import Literal


def total_updates(epochs: int, images: int, batch_size: int) -> int:
    """Return the number of steps in `epochs` epochs (the paper's K); a step may contain images of two epochs."""
    return epochs * images // batch_size


def cosine_decay(update: int, total: int, peak: float) -> float:
    """Return a value that falls from `peak` to 0 as half a cosine wave, and stays 0 from step `total` on."""
    return peak * (math.cos(math.pi * min(update / total, 1)) + 1) / 2


def step_decay(update: int, total: int, peak: float, drops: Sequence[float]) -> float:
    """Return `peak`, divided by 10 at each of the times in `drops`, which are fractions of `total`."""
    return peak / 10 ** sum(update >= drop * total for drop in drops)


def warmup_and_decay(
    update: int, total: int, warmup: int, peak: float, decay: Literal["cosine", "none"] = "cosine"
) -> float:
    """Return the learning rate: it rises linearly from 0 to `peak`, then falls as half a cosine or stays at `peak`."""
    if update < warmup:
        return peak * update / warmup
    return peak if decay == "none" else cosine_decay(update - warmup, total - warmup, peak)
