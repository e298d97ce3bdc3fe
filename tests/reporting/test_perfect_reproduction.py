"""Check by simulation that runs which scatter around the papers' own numbers look like a successful reproduction."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest

from harness.config.experiment import table_ids
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import split_our_number
from harness.reporting.tables.table import Table
from harness.reporting.tables.verdict import judge_number
from harness.specs.metrics import METRICS

SEED_NOISE = 0.15
COLLAPSED_BELOW = 6  # the papers print no diagnostics, so their accuracy has to tell of a collapse


@pytest.fixture(scope="module")
def published(example: Callable[..., Table]) -> list[CellNumber]:
    """Return all numbers that the papers print, with the seeds that our tables plan for them."""
    return [number for name in table_ids() for number in example(name, "none").numbers.values() if number.paper]


def reproduce(number: CellNumber, draw: Random, noise: float = SEED_NOISE, error: float = 0.0) -> CellNumber:
    """Draw the seeds of a number; the noise is in points, or in percent of a number that is no percentage."""
    assert number.paper
    mean, seeds = number.paper.mean, number.seeds_required
    if not seeds:
        return number
    in_percent = METRICS[number.metric].unit == "percent"
    values = {seed: draw.gauss(mean + error, noise if in_percent else noise * mean / 100) for seed in range(seeds)}
    marks = {"collapsed": seeds} if in_percent and mean < COLLAPSED_BELOW else {}
    return replace(number, values=values, seeds=seeds, status="complete", marks=marks)


def is_marked(number: CellNumber) -> bool:
    """Return whether the comparison with the paper adds anything to the printed number."""
    assert number.paper
    judged = replace(number, verdict=judge_number(number.values.values(), number.paper))
    return split_our_number(judged) != split_our_number(number)


def list_percentages(published: list[CellNumber]) -> list[CellNumber]:
    return [number for number in published if number.seeds_required and METRICS[number.metric].unit == "percent"]


def test_at_most_5_percent_of_numbers_are_marked(published: list[CellNumber]) -> None:
    draw, numbers = Random(0), list_percentages(published)
    marked = max(sum(is_marked(reproduce(number, draw)) for number in numbers) for _ in range(10))
    print(f"marked: at most {marked} of {len(numbers)}")
    assert len(numbers) > 500
    assert marked <= 0.05 * len(numbers)


@pytest.mark.parametrize("error", [-2, 2])
def test_an_error_of_two_points_is_marked(published: list[CellNumber], error: float) -> None:
    """Check every cell of three seeds; one may be missed only if the paper's own seeds span about two points."""
    draw, numbers = Random(0), [number for number in list_percentages(published) if number.seeds_required == 3]
    missed = [number.paper for number in numbers if not is_marked(reproduce(number, draw, error=error))]
    print(f"error of {error}: {len(numbers) - len(missed)} of {len(numbers)} marked")
    assert len(missed) < 0.15 * len(numbers)
    assert all(paper and paper.half_range and paper.half_range > 0.9 for paper in missed)
