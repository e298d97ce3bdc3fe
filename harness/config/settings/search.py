"""Define the search space of a hyperparameter search, and list its trials."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import scipy

from harness.core.from_dict import StructureError

NUMBER_PATTERN = r"([-+]?\d*\.?\d+(?:[eE][-+]?\d+)?)"
_RANGE = re.compile(rf"(1-)?(log|linear|int):{NUMBER_PATTERN}:{NUMBER_PATTERN}")
MAX_REPEATED_DRAWS = 100  # the search space counts as exhausted after this many consecutive duplicates


@dataclass(frozen=True, kw_only=True)
class SearchConfig:
    """The settings of a hyperparameter search.

    Attributes:
        over: for each setting, a range such as `log:0.05:1`, or a list of values.
        trials: the number of combinations, which are the same for every method.
        seeds: the number of new seeds with which each method's best combination is trained.
        stop_early: whether ASHA stops trials that fall behind other trials of the same method.

    """

    over: dict[str, Any] = field(default_factory=dict)
    trials: int = 20
    seeds: int = 3
    stop_early: bool = False


@dataclass(frozen=True)
class SearchRange:
    """A range from which the values of a setting are drawn.

    Attributes:
        distribution: `log` for log-uniform, `linear` for uniform, or `int` for uniform integers.
        complement: whether the number that is drawn is subtracted from 1, as for a decay rate close to 1.

    """

    distribution: str
    low: float
    high: float
    complement: bool = False

    @property
    def has_values(self) -> bool:
        """Return whether the range ascends and can be sampled without overflow."""
        if not 0 < self.high - self.low < math.inf:
            return False
        if self.distribution == "log":
            return self.low > 0 and self.high / self.low < math.inf
        return self.distribution == "linear" or math.ceil(self.low) <= self.high

    def pick_value(self, share: float) -> float | int:
        """Return the value at the quantile `share` in [0, 1), rounded to three significant digits."""
        if self.distribution == "log":
            drawn = self.low * (self.high / self.low) ** share
        elif self.distribution == "linear":
            drawn = self.low + share * (self.high - self.low)
        else:
            first = math.ceil(self.low)
            count = math.floor(self.high) + 1 - first
            drawn = first + int(share * count)
        if self.complement:
            return round(1 - round_to_three_digits(drawn), 12)
        return round_to_three_digits(drawn)


def list_trials(search: SearchConfig) -> list[dict[str, Any]]:
    """Return the distinct combinations of a search. A small search space may give fewer than `trials`.

    The trials follow a fixed Sobol sequence, so increasing `trials` keeps the earlier trials. A few random samples
    often cluster, whereas the first 2^n Sobol points cover each of 2^n equal parts of every range.
    """
    space = parse_search_space(search.over)
    sequence = scipy.stats.qmc.Sobol(len(space), seed=0)
    trials: list[dict[str, Any]] = []
    repeated_draws = 0
    while len(trials) < search.trials and repeated_draws < MAX_REPEATED_DRAWS:
        trial = _pick_values(space, sequence.random()[0].tolist())
        if trial in trials:
            repeated_draws += 1
        else:
            trials.append(trial)
            repeated_draws = 0
    return trials


def _pick_values(space: Mapping[str, SearchRange | list[Any]], shares: list[float]) -> dict[str, Any]:
    """Return each setting's value at the given quantile of its range or list."""
    values = {}
    for (setting, options), share in zip(space.items(), shares, strict=True):
        if isinstance(options, list):
            values[setting] = options[int(share * len(options))]
        else:
            values[setting] = options.pick_value(share)
    return values


def parse_search_space(over: Mapping[str, Any]) -> dict[str, SearchRange | list[Any]]:
    """Return the range or the list of values of each setting; raise StructureError for an invalid range."""
    return {setting: _parse_dimension(setting, values) for setting, values in over.items()}


def _parse_dimension(setting: str, values: Any) -> SearchRange | list[Any]:
    if isinstance(values, list) and len(values) > 1:
        return values
    match = _RANGE.fullmatch(values) if isinstance(values, str) else None
    if match is not None:
        complement, distribution, low, high = match.groups()
        parsed = SearchRange(distribution, float(low), float(high), complement=complement is not None)
        if parsed.has_values:
            return parsed
    given = ",".join(map(str, values)) if isinstance(values, list) else values
    forms = "log:0.05:1, linear:0:0.5, int:2:8 or 1-log:0.001:0.1, or several values separated by commas"
    raise StructureError(setting, f"'{given}' must be a range with the lower end first, such as {forms}")


def round_to_three_digits(value: float) -> float | int:
    """Round a value to three digits, so that tables show the value that is used; whole numbers become integers."""
    rounded = float(f"{value:.3g}")
    return int(rounded) if rounded.is_integer() else rounded
