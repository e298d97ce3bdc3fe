"""Declare a self-supervised method of one's own, and identify it in a spec; docs/methods.md explains how."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Literal, TypeVar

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
