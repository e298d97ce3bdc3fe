"""Check by simulation that runs which scatter around the papers' own numbers look like a successful reproduction."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from statistics import fmean

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.definition import table_ids
from harness.reporting.formats.text_table import format_our_number
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table, build_table
from harness.specs.kinds import get_metric
from tests.reporting.conftest import layout_of
from tests.support.memory_store import MemoryStore, make_record

pytestmark = pytest.mark.slow
SEED_NOISE = 0.15
COLLAPSED_BELOW = 6  # the papers print no diagnostics, so collapse is inferred from accuracy


@pytest.fixture(scope="module")
def published(example_table: Callable[..., Table]) -> list[CellNumber]:
    """Return all numbers that the papers print, with the seeds that our tables plan for them."""
    return [number for name in table_ids() for number in example_table(name, "none").numbers.values() if number.paper]


def reproduce(number: CellNumber, draw: Random, noise: float = SEED_NOISE, error: float = 0.0) -> CellNumber:
    """Draw the seeds of a number; the noise is in points, or in percent of a number that is no percentage."""
    assert number.paper
    mean = number.paper.mean
    seeds = number.seeds_required
    if not seeds:
        return number
    in_percent = get_metric(number.metric).unit == "percent"
    values = {seed: draw.gauss(mean + error, noise if in_percent else noise * mean / 100) for seed in range(seeds)}
    marks = {"collapsed": seeds} if in_percent and mean < COLLAPSED_BELOW else {}
    return replace(number, ours=fmean(values.values()), values=values, status="complete", marks=marks)


def is_marked(number: CellNumber) -> bool:
    return "≠" in format_our_number(number)


def list_percentages(published: list[CellNumber]) -> list[CellNumber]:
    return [number for number in published if number.seeds_required and get_metric(number.metric).unit == "percent"]


def test_at_most_5_percent_of_numbers_are_marked(published: list[CellNumber]) -> None:
    draw = Random(0)
    numbers = list_percentages(published)
    counts = []
    for _ in range(10):
        marks = [is_marked(reproduce(number, draw)) for number in numbers]
        counts.append(sum(marks))
    marked = max(counts)
    print(f"marked: at most {marked} of {len(numbers)}")
    assert len(numbers) > 500
    assert marked <= 0.05 * len(numbers)


@pytest.mark.parametrize("error", [-2, 2])
def test_an_error_of_two_points_is_marked(published: list[CellNumber], error: float) -> None:
    """Check every cell of three seeds; one may be missed only if the paper's own seeds span about two points."""
    draw = Random(0)
    numbers = [number for number in list_percentages(published) if number.seeds_required == 3]
    missed = [number.paper for number in numbers if not is_marked(reproduce(number, draw, error=error))]
    print(f"error of {error}: {len(numbers) - len(missed)} of {len(numbers)} marked")
    assert len(missed) < 0.15 * len(numbers)
    assert all(paper and paper.half_range and paper.half_range > 0.9 for paper in missed)


@pytest.mark.soak
def test_only_numbers_about_which_the_paper_contradicts_itself_are_marked() -> None:
    """Give each run the first number that the papers print for it, and read the tables that it shares with others."""
    store = MemoryStore()
    marked = set()
    for name in table_ids():
        layout = layout_of(name)
        table_spec = expand_table(name, "imagenet")
        for cell_seed in table_spec.cell_seeds:
            key = cell_seed.evaluation_key
            results = {metric: one.mean for metric, one in layout.paper.get(cell_seed.cell, {}).items()}
            if key in store.records:
                results |= store.records[key].results
            store.records[key] = make_record(key, "done", results)
        table = build_table(layout, table_spec, store)
        marked |= {(name, number.cell) for number in table.numbers.values() if is_marked(number)}
    assert marked == {("19", "pred_sg_beta0"), ("21", "lambda_1.0")}, "0.3 in Table 5a is 5.5 in these two"
