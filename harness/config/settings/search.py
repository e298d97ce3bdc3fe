"""Turn ranges into values: the evenly spaced values of a grid, and the trials of a hyperparameter search."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import scipy

from harness.core.from_dict import StructureError

NUMBER_PATTERN = r"([-+]?\d*\.?\d+(?:[eE][-+]?\d+)?)"
_RANGE = re.compile(rf"(1-)?(log|linear|int):{NUMBER_PATTERN}:{NUMBER_PATTERN}")
_GRID_RANGE = re.compile(rf"(log|linear):{NUMBER_PATTERN}:{NUMBER_PATTERN}:(\d{{1,4}})")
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
        """Return the value of a trial at the quantile `share` in [0, 1)."""
        if self.distribution == "int":
            first = math.ceil(self.low)
            drawn: float = first + int(share * (math.floor(self.high) + 1 - first))
        else:
            drawn = self.shorten(self.interpolate(share), digits=3)
        return _as_written(round(1 - drawn, 12) if self.complement else drawn)

    def interpolate(self, share: float) -> float:
        if self.distribution == "log":
            return float(self.low * (self.high / self.low) ** share)
        offset = share * (self.high - self.low)
        return 0.0 if math.isclose(offset, -self.low) else self.low + offset

    def shorten(self, value: float, digits: int) -> float:
        """Round a value within the range, so that tables can show the value that is trained.

        The significant digits are counted from the value, or from the width of the range if that is smaller.

        >>> SearchRange("linear", 0, 1).shorten(2 / 3, 3), SearchRange("linear", 0.99, 0.9999).shorten(0.9996543, 3)
        (0.667, 0.99965)
        """
        scale = min(abs(value), self.high - self.low) or 1
        rounded = round(value, digits - 1 - math.floor(math.log10(scale)))
        return min(max(rounded, self.low), self.high)


def expand_range(text: str) -> list[float | int]:
    """Return the distinct values of a grid's range, including both ends; an empty list if the range is invalid.

    Only a value that cannot be written in eight digits is shortened.

    >>> expand_range("log:0.01:1:5"), expand_range("log:4096:256:5")
    ([0.01, 0.0316, 0.1, 0.316, 1], [4096, 2048, 1024, 512, 256])
    """
    match = _GRID_RANGE.fullmatch(text)
    if match is None:
        return []
    first = float(match[2])
    last = float(match[3])
    count = int(match[4])
    span = SearchRange(match[1], min(first, last), max(first, last))
    if count < 2 or not span.has_values:
        return []
    for digits in range(3, 12):  # more digits if neighbours would merge
        values = {first, last}
        for step in range(1, count - 1):
            exact = span.interpolate(step / (count - 1))
            short = float(f"{exact:.8g}")
            values.add(short if math.isclose(short, exact, rel_tol=1e-13) else span.shorten(exact, digits))
        if len(values) == count:
            return sorted(map(_as_written, values), reverse=first > last)
    return []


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
    return _as_written(float(f"{value:.3g}"))


def _as_written(value: float) -> float | int:
    return int(value) if value.is_integer() else value
