"""Describe what a search looks for, and how it chooses and stops its trials."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from harness.core.errors import ConfigError

NUMBER_PATTERN = r"([-+]?\d*\.?\d+(?:[eE][-+]?\d+)?)"
_RANGE = re.compile(rf"(1-)?(log|linear|int):{NUMBER_PATTERN}:{NUMBER_PATTERN}")
# the accuracies by which a search can compare trainings, and their names in the log of a training
RUNG_METRICS = {"knn.valid.top1": "pretrain.knn_valid", "knn.valid.top5": "pretrain.knn_valid_top5"}
# For each scheduler, the parts of a training after which it is compared; trainings measure their accuracy after every
# tenth. In the first tenth, during the warm-up, the best learning rates are not the best yet.
RUNG_FRACTIONS = {"asha": (0.2, 0.6), "median": (0.2, 0.4, 0.6, 0.8), "none": ()}


@dataclass(frozen=True, kw_only=True)
class SearchConfig:
    """How the combinations of a sweep are chosen, if they are not listed by the user.

    Attributes:
        over: for each setting, a range such as `log:0.05:1`, or a list of values.
        trials: the number of combinations for each method, without a budget.
        budget_gpu_hours: if given, the search tries as many combinations as this budget pays for, equally many for
            each method. On a machine without GPUs, these are hours of its processor.
        budget_hours: if given, no more trainings begin once the search has taken this many hours of wall time.
        metric: the accuracy by which trainings are compared, one of RUNG_METRICS.
        algorithm: `random` draws combinations that cover the ranges evenly. `optuna` learns from earlier results.
        scheduler: the scheduler of Ray Tune that stops trainings which are worse than others; `none` stops none.
        seeds: the number of further seeds with which the best combination is trained.
        shared: whether all methods get the combination with the best mean score. Otherwise, each is tuned by itself.

    """

    over: dict[str, Any] = field(default_factory=dict)
    trials: int = 20
    budget_gpu_hours: float | None = None
    budget_hours: float | None = None
    metric: str = "knn.valid.top1"
    algorithm: Literal["random", "optuna"] = "random"
    scheduler: Literal["asha", "median", "none"] = "asha"
    seeds: int = 3
    shared: bool = False

    def __post_init__(self) -> None:
        if self.metric not in RUNG_METRICS:
            problem = f"--metric {self.metric}: trainings do not report this metric at the rungs of a search"
            raise ConfigError(problem, f"choose {' or '.join(RUNG_METRICS)}, which use no test images")

    def is_over(self, elapsed_hours: float) -> bool:
        """Return whether the search has used up its wall time."""
        return self.budget_hours is not None and elapsed_hours >= self.budget_hours


@dataclass(frozen=True)
class Tuning:
    """A finished search, and how many different trials each row has really had in it, by the row's id."""

    search: SearchConfig
    trials: dict[str, int]


@dataclass(frozen=True)
class SearchRange:
    """A range from which the values of a setting are drawn.

    Attributes:
        distribution: `log` if all ratios are equally likely, `linear` if all differences are; `int` is `linear` for
            whole numbers.
        complement: whether the number that is drawn is subtracted from 1, as for a decay rate close to 1.

    """

    distribution: str
    low: float
    high: float
    complement: bool = False

    def to_setting_value(self, drawn: float) -> float | int:
        """Return the value of the setting for a drawn number, which is rounded to three digits."""
        return round(1 - round_to_three_digits(drawn), 12) if self.complement else round_to_three_digits(drawn)

    def to_drawn_number(self, value: float) -> float:
        """Return the number that was drawn for a value of the setting, inside the range despite rounding."""
        return min(max(1 - value if self.complement else value, self.low), self.high)


def list_rung_updates(updates: int, search: SearchConfig) -> list[int]:
    """Return the updates from which on a training with this many updates is compared with the others."""
    return [max(1, int(fraction * updates)) for fraction in RUNG_FRACTIONS[search.scheduler]]


def find_rung_accuracies(
    points: Sequence[tuple[int, float]], updates: int, search: SearchConfig
) -> list[tuple[int, float]]:
    """Return for each rung that a training has reached the first of its (update, accuracy) from the rung on."""
    firsts = (
        next((point for point in points if point[0] >= rung), None) for rung in list_rung_updates(updates, search)
    )
    return [point for point in firsts if point is not None]


def parse_search_space(over: Mapping[str, Any]) -> dict[str, SearchRange | list[Any]]:
    """Return the range or the list of values of each setting; raise ConfigError if there is nothing to choose."""
    dimensions = {setting: _parse_dimension(setting, values) for setting, values in over.items()}
    if not dimensions:
        raise ConfigError("a search needs at least one range", "add --over optimizer.base_lr=log:0.05:1")
    return dimensions


def _parse_dimension(setting: str, values: Any) -> SearchRange | list[Any]:
    if isinstance(values, list) and len(values) > 1:
        return values
    match = _RANGE.fullmatch(values) if isinstance(values, str) else None
    if match is not None:
        low, high = float(match[3]), float(match[4])
        if low < high and (low > 0 or match[2] != "log"):
            return SearchRange(match[2], low, high, complement=match[1] is not None)
    typed = ",".join(map(str, values)) if isinstance(values, list) else values
    forms = "log:0.05:1, linear:0:0.5, int:2:8 or 1-log:0.001:0.1, or several values separated by commas"
    raise ConfigError(f"--over {setting}={typed}: must be a range with the lower end first, such as {forms}")


def round_to_three_digits(value: float) -> float | int:
    """Round a value to three digits, so that tables show the value that is used; whole numbers become integers."""
    rounded = float(f"{value:.3g}")
    return int(rounded) if rounded.is_integer() else rounded
