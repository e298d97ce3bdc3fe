"""Test the depth metrics against their definitions, pixel by pixel."""

from __future__ import annotations

import math

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from torch import Tensor

from harness.core.errors import DataError
from harness.evaluation.depth import DepthTally
from harness.specs.metrics import METRICS
from harness.training.distributed import Ranks

CPU = torch.device("cpu")


def scored(predicted: Tensor, depth: Tensor) -> dict[str, float]:
    """Return the depth metrics of predictions that are all added in a single call."""
    tally = DepthTally(CPU)
    tally.add(predicted, depth)
    return tally.results()


@settings(max_examples=50, deadline=None)
@given(st.integers(0, 10_000))
def test_metrics_equal_their_definitions(seed: int) -> None:
    """Check that the metrics are averaged over all pixels with a depth, not over images."""
    generator = np.random.default_rng(seed)
    depth = generator.uniform(0.5, 10, (2, 6, 5))
    predicted = depth * np.exp(generator.normal(0, 0.4, depth.shape))
    depth[1, :4] = 0
    depth[0, 0, 0] = np.nan
    pairs = [(p, d) for p, d in zip(predicted.flat, depth.flat, strict=True) if math.isfinite(d) and d > 0]
    assert len(pairs) == 29 + 10
    ratios = [max(d / p, p / d) for p, d in pairs]
    expected = {
        "pct_1.25": 100 * sum(r < 1.25 for r in ratios) / len(pairs),
        "pct_1.25_2": 100 * sum(r < 1.25**2 for r in ratios) / len(pairs),
        "pct_1.25_3": 100 * sum(r < 1.25**3 for r in ratios) / len(pairs),
        "rms": math.sqrt(sum((p - d) ** 2 for p, d in pairs) / len(pairs)),
        "rel": sum(abs(p - d) / d for p, d in pairs) / len(pairs),
    }
    parts = DepthTally(CPU)
    for image in (1, 0):
        parts.add(torch.from_numpy(predicted[image]), torch.from_numpy(depth[image]))
    for got in (scored(torch.from_numpy(predicted), torch.from_numpy(depth)), parts.results()):
        assert got == pytest.approx(expected, rel=1e-12)


def test_an_example() -> None:
    """Check an example with ratios of 1, 1.25, 2 and 1.5; a ratio of exactly 1.25 does not count as below 1.25."""
    got = scored(torch.tensor([3.0, 5.0, 2.0, 2.0]), torch.tensor([3.0, 4.0, 4.0, 3.0]))
    shares = {"pct_1.25": 25.0, "pct_1.25_2": 75.0, "pct_1.25_3": 75.0}
    assert got == pytest.approx({**shares, "rms": math.sqrt(6 / 4), "rel": (0 + 1 / 4 + 1 / 2 + 1 / 3) / 4})


def test_the_tables_know_the_names_of_the_metrics() -> None:
    """Check that the metrics have the names that the tables use."""
    got = scored(torch.ones(2), torch.ones(2))
    assert {f"depth.{name}" for name in got} == {name for name in METRICS if name.startswith("depth.")}


def test_negative_predictions_are_within_no_threshold() -> None:
    """Check that predictions of 0 or less never count as accurate, even if their ratios are below 1.25."""
    got = scored(torch.tensor([-2.0, 0.0, 2.0]), torch.full((3,), 2.0))
    assert got["pct_1.25_3"] == pytest.approx(100 / 3)
    assert got["rel"] == pytest.approx((2 + 1 + 0) / 3)


@pytest.mark.parametrize("value", [torch.nan, torch.inf, -torch.inf])
def test_predictions_that_are_not_finite(value: float) -> None:
    """Check that a prediction that is not finite never counts as accurate, and makes both mean errors infinite."""
    got = scored(torch.tensor([value, 2.0]), torch.tensor([1.0, 2.0]))
    assert got == {"pct_1.25": 50, "pct_1.25_2": 50, "pct_1.25_3": 50, "rms": math.inf, "rel": math.inf}


def test_pixels_without_a_depth_are_ignored() -> None:
    """Check that pixels without a measured depth are ignored, and that an image with only such pixels is an error."""
    depth = torch.tensor([1.0, 0.0, torch.nan, -1.0])
    assert scored(torch.tensor([1.0, 5.0, torch.nan, 5.0]), depth) == scored(torch.ones(1), torch.ones(1))
    with pytest.raises(DataError, match="no pixel has a depth"):
        scored(torch.ones(3), depth[1:])


def test_two_ranks_give_the_metrics_of_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that two ranks together get the same metrics as one rank."""
    predicted, depth = torch.rand(4, 3, 2) + 0.5, torch.rand(4, 3, 2) + 0.5
    mine, other = DepthTally(CPU), DepthTally(CPU)
    mine.add(predicted[:1], depth[:1])
    other.add(predicted[1:], depth[1:])
    monkeypatch.setattr(Ranks, "sum_counts", lambda _, sums: sums + other._sums)
    mine.gather(Ranks.split(1))
    assert mine.results() == pytest.approx(scored(predicted, depth), rel=1e-12)
