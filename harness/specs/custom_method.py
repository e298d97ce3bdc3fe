"""Declare a custom self-supervised method, and identify it in a spec. See docs/methods.md."""

import math
from dataclasses import dataclass, field
from typing import Any, Literal

from harness.specs.bounds import Finite, NonNegativeInt

Range = tuple[Finite | None, Finite | None]  # the lowest and the highest allowed value; None for no limit


@dataclass(frozen=True, kw_only=True)
class MethodDecorator:
    """Declare that the decorated function is the loss of a method, or that the decorated class is a method.

    The arguments are parsed without running the file, so they must be literals. A function or a subclass of `Siamese`
    gets the networks that `predictor` and `target` declare. Any other class builds its networks itself, and declares
    them for cost estimates and for the related settings.

    Args:
        predictor: whether a predictor follows the projector of the online network.
        target: how the target network changes, as in `objective.target`.
        labels: whether the loss gets the class of each image. The method is then trained without the validation images.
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

    predictor: bool = False
    target: Literal["ema", "constant", "stop_gradient", "online"] = "online"
    labels: bool = False
    recipe: dict[str, Any] | None = None
    bounds: dict[str, Range] | None = None
    loss_range: Range = (None, None)
    requires: tuple[str, ...] = ()
    symmetric: bool = True
    extra_values: NonNegativeInt = 0

    def __call__[Loss](self, loss: Loss) -> Loss:
        return loss


method = MethodDecorator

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
    labels: whether its loss gets the class of each image.
    symmetric, extra_values: declared values for cost estimates; see `method`.
    """

    interface: Literal[1]
    name: str
    sha256: str
    bounds: dict[str, Range] = field(default_factory=dict, hash=False)
    loss_range: Range = (None, None)
    is_class: bool = False
    labels: bool = False
    symmetric: bool = True
    extra_values: int = 0
