"""Test which combinations of values a search tries."""

import math
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.settings.search import SearchConfig, expand_range, list_trials, parse_search_space
from harness.core.from_dict import StructureError
from tests.support.messages import raises_naming


def test_the_trials_match_the_published_search() -> None:
    # Saved searches hold only their ranges, so their runs would be lost if another scipy drew other values.
    over = {"trust_coefficient": "log:0.003:0.023", "tau": "1-log:0.03:0.4", "decay": "log:0.000001:0.001"}
    assert [tuple(trial.values()) for trial in list_trials(SearchConfig(over=over, trials=8))] == [
        (0.017, 0.665, 1.23e-05),
        (0.00335, 0.9143, 0.000468),
        (0.00593, 0.854, 1.03e-06),
        (0.00843, 0.9625, 0.000169),
        (0.0131, 0.794, 0.000239),
        (0.00716, 0.9476, 2.41e-05),
        (0.00458, 0.762, 5.92e-05),
        (0.018, 0.9396, 2.96e-06),
    ]


def test_values_have_the_ends_and_the_median_of_their_range() -> None:
    over = {
        "rate": "log:0.01:10",
        "shift": "linear:-1:3",
        "whole": "int:2:8",
        "tau": "1-log:0.001:0.1",
        "name": ["x", "y"],
    }
    trials = list_trials(SearchConfig(over=over, trials=400))
    columns = {}
    for name in over:
        columns[name] = [trial[name] for trial in trials]
    for name, low, high, median in (
        ("rate", 0.01, 10, math.sqrt(0.1)),
        ("shift", -1, 3, 1),
        ("whole", 2, 8, 5),
        ("tau", 0.9, 0.999, 0.99),
    ):
        assert low <= min(columns[name]) < median < max(columns[name]) <= high
        above = np.mean(np.array(columns[name]) > median)
        assert 0.38 < above < 0.62  # at most 5 standard deviations from a half; 3 of 7 whole numbers are above 5
    assert set(columns["whole"]) == set(range(2, 9))
    assert set(columns["name"]) == {"x", "y"}


@pytest.mark.parametrize("count", [4, 8])
def test_a_few_trials_cover_every_range(count: int) -> None:
    trials = list_trials(SearchConfig(over=dict.fromkeys("abc", f"linear:0:{count}"), trials=count))
    for setting in "abc":
        assert sorted(int(trial[setting]) for trial in trials) == list(range(count))


def test_more_trials_extend_the_list_until_every_combination_is_in_it_once() -> None:
    over = {"a": [1, 2, 3], "b": ["x", "y"]}
    trials = list_trials(SearchConfig(over=over, trials=100))
    assert list_trials(SearchConfig(over=over, trials=4)) == trials[:4]
    assert sorted((one["a"], one["b"]) for one in trials) == [(a, b) for a in (1, 2, 3) for b in ("x", "y")]


@pytest.mark.parametrize(
    "told", ["log:0:1", "log:1:0.1", "linear:5", "0.1", [0.1], "1-int:2", "log:1:1e999", "int:0.2:0.8"]
)
def test_a_range_without_values_is_refused_with_its_setting(told: Any) -> None:
    with raises_naming(StructureError, "a.b", str(told).strip("[]")):
        parse_search_space({"a.b": told})


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("linear:0.99:0.9999:5", [0.99, 0.992475, 0.99495, 0.997425, 0.9999]),
        ("log:256:4096:5", [256, 512, 1024, 2048, 4096]),
        ("linear:1024:4096:4", [1024, 2048, 3072, 4096]),
        ("linear:0.2:-0.1:4", [0.2, 0.1, 0, -0.1]),
        ("log:0.12345:0.98765:2", [0.12345, 0.98765]),
    ],
)
def test_a_grid_has_the_exact_values_of_its_range(text: str, values: list[float]) -> None:
    assert repr(expand_range(text)) == repr(values)  # `repr` tells 1024 from 1024.0


ENDS = st.lists(st.integers(1, 99_999).map(lambda number: number / 10_000), min_size=2, max_size=2, unique=True)


@given(st.sampled_from(["linear", "log"]), ENDS, st.integers(2, 300))
def test_a_grid_has_both_ends_and_distinct_values_near_numpys(kind: str, ends: list[float], count: int) -> None:
    first, last = ends
    values = expand_range(f"{kind}:{first}:{last}:{count}")
    assert (values[0], values[-1], len(set(values))) == (first, last, count)
    assert (min(values), max(values)) == (min(ends), max(ends))
    exact = np.linspace(first, last, count) if kind == "linear" else np.geomspace(first, last, count)
    assert all(np.abs(values - exact) <= 0.0051 * np.minimum(exact, abs(last - first)))


@pytest.mark.parametrize(
    ("text", "low", "high"),
    [("linear:0.99:0.9999", 0.99, 0.9999), ("log:0.12345:0.12549", 0.12345, 0.12549), ("int:1001:1064", 1001, 1064)],
)
def test_the_trials_of_a_narrow_range_are_distinct_and_inside_it(text: str, low: float, high: float) -> None:
    values = [trial["x"] for trial in list_trials(SearchConfig(over={"x": text}, trials=64))]
    assert len(set(values)) == 64
    assert low <= min(values) < max(values) <= high
