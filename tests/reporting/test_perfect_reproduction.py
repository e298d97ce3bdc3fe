"""Check by simulation that runs which scatter around the papers' own numbers look like a successful reproduction."""

import csv
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from random import Random
from statistics import fmean

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import table_ids
from harness.reporting.build_table import build_table
from harness.reporting.formats.csv_files import render_details
from harness.reporting.formats.notes import note_sections
from harness.reporting.formats.text_table import format_our_number
from harness.reporting.statistics import MARGIN_POINTS, CellNumber
from harness.specs.kinds import get_metric
from tests.reporting.conftest import layout_of
from tests.support.memory_store import MemoryStore, make_record
from tests.support.messages import mentions

pytestmark = pytest.mark.slow
SEED_NOISE = 0.15
COLLAPSED_BELOW = 6  # the papers print no diagnostics, so collapse is inferred from accuracy


@pytest.fixture(scope="module")
def published() -> list[CellNumber]:
    """Return all numbers that the papers print, with the seeds that our tables plan for them."""
    tables = [build_table(layout_of(name), expand_table(name, "imagenet"), MemoryStore()) for name in table_ids()]
    return [number for table in tables for number in table.numbers.values() if number.paper]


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


def collect_printed_numbers(numbers: list[CellNumber]) -> dict[tuple[str, str], list[float]]:
    """Return what the papers print for each run and metric, in all tables that share the run."""
    printed = defaultdict[tuple[str, str], list[float]](list)
    for number in numbers:
        assert number.paper
        printed[number.run_keys[0], number.metric].append(number.paper.mean)
    return printed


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
    """Check every cell of three seeds; one may be missed only if the paper's seeds or tables disagree."""
    draw = Random(0)
    numbers = [number for number in list_percentages(published) if number.seeds_required == 3]
    missed = [number.paper for number in numbers if not is_marked(reproduce(number, draw, error=error))]
    print(f"error of {error}: {len(numbers) - len(missed)} of {len(numbers)} marked")
    assert len(missed) < 0.15 * len(numbers)
    assert all(paper and (paper.across_tables or (paper.half_range or 0) > 0.9) for paper in missed)


@pytest.mark.parametrize("choose", [min, max])
def test_a_perfect_reproduction_is_nowhere_different(
    published: list[CellNumber], choose: Callable[[list[float]], float]
) -> None:
    """Give each run the lowest or highest number that any table prints for it, and judge it in every table."""
    numbers = list_percentages(published)
    printed = collect_printed_numbers(numbers)
    marked = []
    for number in numbers:
        result = choose(printed[number.run_keys[0], number.metric])
        values = dict.fromkeys(range(number.seeds_required), result)
        if is_marked(replace(number, ours=result, values=values, status="complete")):
            marked.append(number.cell_id)
    assert marked == []


def test_a_published_range_holds_only_numbers_of_the_same_run(published: list[CellNumber]) -> None:
    """Check the ranges of the layouts, which are written by hand because finding shared runs takes seconds."""
    numbers = list_percentages(published)
    printed = collect_printed_numbers(numbers)
    for number in numbers:
        assert number.paper
        means = sorted(set(printed[number.run_keys[0], number.metric]))
        disagree = round(means[-1] - means[0], 2) >= MARGIN_POINTS
        assert list(number.paper.across_tables) == (means if disagree else []), number.cell_id


def test_the_notes_and_the_csv_file_state_the_published_range() -> None:
    table_spec = expand_table("19", "imagenet", cell_id="pred_sg_beta0")
    store = MemoryStore()
    for key in (cell_seed.evaluation_key for cell_seed in table_spec.cell_seeds):
        store.records[key] = make_record(key, "done", {"linear_imagenet.top1": 1.0})
    table = build_table(layout_of("19"), table_spec, store)
    (row,) = csv.DictReader(render_details(table).splitlines())
    assert mentions(row["verdict"], "close", 0.3, 5.5)
    ranges = [note for notes in note_sections(table).values() for note in notes if mentions(note, 0.3, 5.5)]
    assert set(ranges) - set(table.layout.doubts)
