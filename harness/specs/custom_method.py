"""Declare a custom self-supervised method, and identify it in a spec. See docs/methods.md."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from harness.specs.bounds import Finite

Range = tuple[Finite | None, Finite | None]  # the lowest and the highest allowed value; None for no limit


def method[Loss: Callable[..., object]](
    *,
    predictor: bool = False,
    target: Literal["ema", "constant", "stop_gradient", "online"] = "online",
    recipe: Mapping[str, object] | None = None,
    bounds: Mapping[str, Range] | None = None,
    loss_range: Range = (None, None),
    requires: tuple[str, ...] = (),
    symmetric: bool = True,
    extra_values: int = 0,
) -> Callable[[Loss], Loss]:
    """Declare that the decorated function is the loss of a method, or that the decorated class is a method.

    The arguments are parsed without running the file, so they must be literals. A class builds its networks itself;
    `predictor` and `target` then declare which networks it has, for cost estimates and for the related settings.

    Args:
        predictor: whether a predictor follows the projector of the online network.
        target: how the target network changes, as in `objective.target`. With `online` and without a predictor, the
            loss gets the projections of both views. Otherwise, it gets the predictions (or the projections, without a
            predictor) of both views, followed by the target projections of both views.
        recipe: the settings in which the method differs from the base recipe at the paper's scale, by dotted name.
            Linear probe settings start with `linear.`, such as `linear.learning_rates`. The text under `note` is
            printed below every table with the method, for example to list differences from the original code.
        bounds: the allowed values of settings, such as `{"weight": (0, None)}`. Sweeps reject other values.
        loss_range: the valid range of the loss. A run fails if one of its first losses is out of range.
        requires: pinned package versions that must be installed, such as `("einops==0.8.0",)`.
        symmetric: for a class's cost estimate; False if each network gets only one of the two main views, as in MoCo.
        extra_values: for a class's cost estimate; the number of values that it stores outside the encoder, projector,
            predictor and target network, such as a queue.

    """
    return lambda loss: loss


METHOD_SETTINGS_KEY = "objective.settings"  # the setting that contains the values of the loss function's own parameters
TERM_PREFIX = "term_"  # prefix of the individual loss terms in the learning curves


def range_limits(allowed: Range) -> tuple[float, float]:
    """Return the ends of a range, with infinity where it has no limit."""
    low, high = allowed
    return -math.inf if low is None else low, math.inf if high is None else high


@dataclass(frozen=True, kw_only=True)
class MethodSource:
    """The identity of a custom method: the `name` of its function or class, and the hash of its code.

    interface: the version of the method interface.
    bounds, loss_range: the values that the file allows for its settings and its loss; None means no limit.
    is_class: whether the method is a module, and not only a loss function.
    symmetric, extra_values: declared values for cost estimates; see `method`.
    """

    interface: Literal[1]
    name: str
    sha256: str
    bounds: dict[str, Range] = field(default_factory=dict, hash=False)
    loss_range: Range = (None, None)
    is_class: bool = False
    symmetric: bool = True
    extra_values: int = 0
