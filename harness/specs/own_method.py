"""Declare a self-supervised method of one's own, and identify it in a spec; docs/methods.md explains how."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal, TypeVar

from harness.specs.base import neutral

Loss = TypeVar("Loss", bound=Callable[..., object])
Range = tuple[float | None, float | None]  # the lowest and the highest allowed value; None for no limit


def method(
    *,
    predictor: bool,
    target: Literal["ema", "constant", "stop_gradient", "online"],
    bounds: Mapping[str, Range] | None = None,
    loss_range: Range = (None, None),
    requires: tuple[str, ...] = (),
) -> Callable[[Loss], Loss]:
    """Declare that the decorated function is the loss of a method.

    The arguments are read from the text of the file, so they must be written as plain values.

    Args:
        predictor: whether a predictor follows the projector of the online network.
        target: how the target network changes, as in `objective.target`. With `online` and without a predictor, the
            loss gets the projections of both views. Otherwise, it gets the predictions (or the projections, without a
            predictor) of both views, followed by the target projections of both views.
        bounds: the allowed values of settings, such as `{"weight": (0, None)}`. Sweeps refuse other values.
        loss_range: the values that the loss can have. A run fails if one of its first losses lies outside.
        requires: the exact version of each package besides torch that the file imports, such as `("einops==0.8.0",)`.

    """
    return lambda loss: loss


METHOD_SETTINGS_KEY = "objective.settings"  # the setting that contains the values of the loss function's own parameters


def range_limits(allowed: Range) -> tuple[float, float]:
    """Return the ends of a range, with infinity where it has no limit."""
    low, high = allowed
    return -math.inf if low is None else low, math.inf if high is None else high


@dataclass(frozen=True, kw_only=True)
class MethodSource:
    """The identity of a user's own method: its function `name`, and the hash of the Python file with this function.

    interface: a number that changes if methods get other arguments.
    bounds, loss_range: the values that the file allows for its settings and its loss; None means no limit.
    """

    interface: Literal[1]
    name: str
    sha256: str
    bounds: dict[str, Range] = field(default_factory=dict, hash=False, metadata={"neutral": {}})
    loss_range: Range = neutral((None, None))
