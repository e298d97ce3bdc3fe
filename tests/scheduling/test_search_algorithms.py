"""Test which combinations of values a search tries."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.config.search import SearchConfig, SearchRange, parse_search_space
from harness.core.errors import ConfigError
from harness.scheduling.search_algorithms import OPTUNA_PROPOSALS_PER_ROUND, next_combinations

pytest.importorskip("ray.tune")

RATE = {"optimizer.base_lr": "log:0.01:10"}


def untested(combinations: list[dict[str, Any]]) -> list[tuple[dict[str, Any], float | None]]:
    """Return combinations without scores."""
    return [(one, None) for one in combinations]


def test_random_values_follow_their_distributions() -> None:
    """Check the ends and the medians of all kinds of ranges, and that the same search draws the same values."""
    over = {**RATE, "a.linear": "linear:-1:3", "a.whole": "int:2:8", "a.tau": "1-log:0.001:0.1", "a.name": ["x", "y"]}
    search = SearchConfig(over=over)
    found = next_combinations(search, [], 400)
    assert found == next_combinations(search, [], 400)
    assert found[:10] == next_combinations(search, [], 10)
    columns = {name: [one[name] for one in found] for name in over}
    for name, low, high, median in (
        ("optimizer.base_lr", 0.01, 10, math.sqrt(0.1)),
        ("a.linear", -1, 3, 1),
        ("a.whole", 2, 8, 5),
        ("a.tau", 0.9, 0.999, 0.99),
    ):
        assert low <= min(columns[name]) < median < max(columns[name]) <= high
        above = np.mean(np.array(columns[name]) > median)
        assert 0.38 < above < 0.62  # at most 5 standard deviations from a half; 3 of 7 whole numbers are above 5
    assert set(columns["a.whole"]) == set(range(2, 9))
    assert set(columns["a.name"]) == {"x", "y"}


@pytest.mark.parametrize("trials", [4, 8])
def test_a_few_trials_cover_every_range(trials: int) -> None:
    """Check that each of as many equal parts of a range as there are trials gets one, also if some are added later."""
    search = SearchConfig(over=dict.fromkeys("abc", f"linear:0:{trials}"))
    first = next_combinations(search, [], 3)
    found = [*first, *next_combinations(search, untested(first), trials - 3)]
    for setting in search.over:
        assert sorted(int(one[setting]) for one in found) == list(range(trials))


def test_no_combination_is_tried_twice() -> None:
    """Check that a small space is tried completely, also by a search that gets more trials later."""
    search = SearchConfig(over={"a": [1, 2, 3], "b": ["x", "y"]})
    first = next_combinations(search, [], 4)
    rest = next_combinations(search, untested(first), 96)
    assert len(first) == 4
    assert sorted((one["a"], one["b"]) for one in (*first, *rest)) == [(a, b) for a in (1, 2, 3) for b in ("x", "y")]
    assert next_combinations(search, untested(first), 0) == []
    assert next_combinations(search, untested([*first, *rest]), 1) == []


def test_optuna_learns_from_scores() -> None:
    """Check that Optuna tries values near the best ones, and that random search does not."""
    distance = {}
    for algorithm in ("random", "optuna"):
        search = SearchConfig(over=RATE, algorithm=algorithm)  # type: ignore[arg-type]  # both are allowed
        tried: list[tuple[dict[str, Any], float | None]] = []
        while new := next_combinations(search, tried, 64 - len(tried)):
            assert algorithm == "random" or len(new) == OPTUNA_PROPOSALS_PER_ROUND
            tried += [(one, -abs(math.log(one["optimizer.base_lr"]))) for one in new]  # 1 is the best value
        distance[algorithm] = -np.median([score for _, score in tried[-32:]])
    assert distance["optuna"] < distance["random"] / 2


@settings(max_examples=200)
@given(st.floats(1e-6, 1e3), st.floats(1.01, 1e3), st.floats(0, 1))
def test_values_return_to_their_range(low: float, ratio: float, share: float) -> None:
    """Check that the number behind each rounded value lies inside the range, as Optuna requires."""
    for complement in (False, True):
        one = SearchRange("log", low, low * ratio, complement)
        drawn = min(low * ratio**share, one.high)
        assert one.low <= one.to_drawn_number(one.to_setting_value(drawn)) <= one.high


@pytest.mark.parametrize("told", ["log:0:1", "log:1:0.1", "linear:5", "0.1", [0.1], "1-int:2"])
def test_ranges_that_contain_nothing(told: Any) -> None:
    """Check that a range without values gives one sentence, which names the setting."""
    with pytest.raises(ConfigError, match=r"^--over a\.b=.*must be a range"):
        parse_search_space({"a.b": told})
    with pytest.raises(ConfigError, match="at least one range"):
        parse_search_space({})
