"""Describe what a search looks for, and list the trials that it makes."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import scipy

from harness.core.errors import ConfigError

NUMBER_PATTERN = r"([-+]?\d*\.?\d+(?:[eE][-+]?\d+)?)"
_RANGE = re.compile(rf"(1-)?(log|linear|int):{NUMBER_PATTERN}:{NUMBER_PATTERN}")
MAX_REPEATED_DRAWS = 100  # after so many draws in a row without a new combination, all count as tried


@dataclass(frozen=True, kw_only=True)
class SearchConfig:
    """How the combinations of a sweep are chosen, if they are not listed by the user.

    Attributes:
        over: for each setting, a range such as `log:0.05:1`, or a list of values.
        trials: the number of combinations, which are the same for every method.
        seeds: the number of new seeds with which each method's best combination is trained.
        stop_early: whether ASHA gives up trainings that are behind those of the same method.

    """

    over: dict[str, Any] = field(default_factory=dict)
    trials: int = 20
    seeds: int = 3
    stop_early: bool = False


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

    def pick_value(self, share: float) -> float | int:
        """Return the value of the setting at a share of the range, from 0 to below 1, rounded to three digits."""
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
    """Return the combinations that a search tries, each once; fewer than its `trials` if there are no more.

    They follow one fixed Sobol sequence, so a search with more trials begins with the same ones. A few independent
    draws often lie close together, whereas the sequence's first 2^n points fall into each of 2^n equal parts of every
    range.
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
    """Return for each setting the value at its share of its range or list."""
    values = {}
    for (setting, options), share in zip(space.items(), shares, strict=True):
        if isinstance(options, list):
            values[setting] = options[int(share * len(options))]
        else:
            values[setting] = options.pick_value(share)
    return values


def parse_search_space(over: Mapping[str, Any]) -> dict[str, SearchRange | list[Any]]:
    """Return the range or the list of values of each setting; raise ConfigError if there is nothing to choose."""
    dimensions = {setting: _parse_dimension(setting, values) for setting, values in over.items()}
    if not dimensions:
        raise ConfigError("a search needs at least one range", "add --over lr=log:0.05:1")
    return dimensions


def _parse_dimension(setting: str, values: Any) -> SearchRange | list[Any]:
    if isinstance(values, list) and len(values) > 1:
        return values
    match = _RANGE.fullmatch(values) if isinstance(values, str) else None
    if match is not None:
        complement, distribution, low, high = match.groups()
        parsed = SearchRange(distribution, float(low), float(high), complement=complement is not None)
        if parsed.low < parsed.high and (parsed.low > 0 or distribution != "log"):
            return parsed
    given = ",".join(map(str, values)) if isinstance(values, list) else values
    forms = "log:0.05:1, linear:0:0.5, int:2:8 or 1-log:0.001:0.1, or several values separated by commas"
    raise ConfigError(f"--over {setting}={given}: must be a range with the lower end first, such as {forms}")


def round_to_three_digits(value: float) -> float | int:
    """Round a value to three digits, so that tables show the value that is used; whole numbers become integers."""
    rounded = float(f"{value:.3g}")
    return int(rounded) if rounded.is_integer() else rounded
