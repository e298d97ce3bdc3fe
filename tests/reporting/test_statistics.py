"""Check how seeds become a number, and when it differs from the paper's: against scipy and by simulation."""

import math
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy import stats

from harness.config.expansion.expand import expand_table
from harness.reporting.build_table import build_table
from harness.reporting.formats.text_table import format_difference, format_our_number
from harness.reporting.frame import COLUMNS, tabulate_seed
from harness.reporting.layouts.table_layout import PaperNumber, read_table_layout
from harness.reporting.statistics import (
    CellNumber,
    Difference,
    estimate_paper_spread,
    judge_number,
    paired_interval,
    summarize_seeds,
    welch_interval,
    wilson_interval,
)
from harness.reporting.table import Table
from harness.specs.datasets import assume_datasets, dataset_facts
from tests.support.memory_store import MemoryStore, make_record

Build = Callable[..., Table]
TOP1 = "linear_imagenet.top1"
(BYOL,) = expand_table("5b", "laptop", 1, "byol").cell_seeds


def _seed(subject: str | None, evaluation: str | None, value: float | None = None, seed: int = 0) -> dict[str, Any]:
    """Return the row of a seed whose pretraining and evaluation have these states, on a dataset of two classes."""
    cell_seed = replace(BYOL, cell_id="c", seed=seed)
    store = MemoryStore()
    if subject:
        store.records[BYOL.encoder_key] = make_record(BYOL.encoder_key, subject)
    if evaluation:
        results = {} if value is None else {TOP1: value}
        store.records[BYOL.evaluation_key] = make_record(BYOL.evaluation_key, evaluation, results)
    with assume_datasets({"digits": replace(dataset_facts("digits"), classes=2)}):
        (row,) = tabulate_seed(cell_seed, store, [TOP1])
    return row


def _aggregate(seeds: list[dict[str, Any]], paper: PaperNumber | None) -> CellNumber:
    frame = pd.DataFrame(seeds, columns=COLUMNS)
    return replace(summarize_seeds(frame.astype({"value": float}))["c", TOP1], paper=paper)


def test_a_number_is_the_mean_with_half_the_range() -> None:
    number = _aggregate([_seed("done", "done", v, s) for s, v in enumerate((70.0, 71.0, 70.2))], PaperNumber(mean=70.9))
    assert number.ours == pytest.approx(70.4)
    assert number.half_range == pytest.approx(0.5)
    assert number.delta == pytest.approx(-0.5)
    assert (number.seeds, number.seeds_required, number.status) == (3, 3, "complete")
    assert number.values == {0: 70.0, 1: 71.0, 2: 70.2}


@pytest.mark.parametrize(
    ("seeds", "status", "finished"),
    [
        ([(None, None)] * 3, "pending", 0),
        ([("running", None), (None, None)], "pending", 0),
        ([("done", "running"), (None, None)], "pending", 0),
        ([("retired", None), ("done", "retired")], "pending", 0),
        ([("done", "done"), ("done", None)], "partial", 1),
        ([("done", "done"), ("failed", None)], "failed", 1),
        ([("done", "done"), ("done", "failed")], "failed", 1),
        ([("diverged", None), ("failed", None)], "failed", 1),
        ([("done", "done"), ("diverged", None)], "diverged", 2),
        ([("done", "diverged"), (None, None)], "diverged", 1),
        ([("done", "done"), (None, "done")], "complete", 2),
    ],
)
def test_status(seeds: list[tuple[str | None, str | None]], status: str, finished: int) -> None:
    """Check the status of a number, and how many seeds it is based on, for all combinations of run states.

    Unfinished and failed seeds are left out of a cell's mean. A diverged seed counts with the accuracy of random
    guessing, which is 50 % for two classes.
    """
    number = _aggregate([_seed(s, e, 50.0 if e == "done" else None, n) for n, (s, e) in enumerate(seeds)], None)
    assert (number.status, number.seeds, number.seeds_required) == (status, finished, len(seeds))
    assert number.ours == (50.0 if finished else None)


@pytest.mark.parametrize("value", [math.nan, math.inf, -math.inf])
def test_a_seed_without_a_finite_number_is_left_out(value: float) -> None:
    number = _aggregate([_seed("done", "done", v, s) for s, v in enumerate((70.0, value, 71.0))], None)
    assert (number.ours, number.half_range, number.values) == (70.5, 0.5, {0: 70.0, 2: 71.0})
    assert (number.status, number.seeds, number.seeds_required, number.marks["not_finite"]) == ("failed", 2, 3, 1)
    alone = _aggregate([_seed("done", "done", value)], PaperNumber(mean=72.5))
    assert (alone.ours, alone.half_range, alone.delta, alone.status, alone.marks["not_finite"]) == (
        None,
        None,
        None,
        "failed",
        1,
    )


def test_a_finished_seed_without_the_metric_has_not_failed() -> None:
    number = _aggregate([_seed("done", "done", v, s) for s, v in enumerate((70.0, None, 71.0))], None)
    assert (number.ours, number.status, number.seeds, number.marks) == (70.5, "not recorded", 2, {})
    alone = _aggregate([_seed("done", "done", None)], None)
    assert (alone.ours, alone.status, alone.marks, alone.has_outcome) == (None, "not recorded", {}, True)
    waiting = _aggregate([_seed("done", "done", None), _seed(None, None, seed=1)], None)
    assert (waiting.status, waiting.has_outcome) == ("pending", False)


STATES = st.sampled_from([None, "running", "done", "failed", "diverged", "retired"])
VALUES = st.none() | st.floats(0, 100) | st.sampled_from([math.nan, math.inf, -math.inf])


@given(st.lists(st.tuples(STATES, STATES, VALUES), min_size=1, max_size=6))
def test_any_combination_of_seeds_equals_a_simple_calculation(
    told: list[tuple[str | None, str | None, float | None]],
) -> None:
    number = _aggregate([_seed(s, e, v, n) for n, (s, e, v) in enumerate(told)], None)
    counted = {}
    finished = True
    for seed, (subject, evaluation, value) in enumerate(told):
        worst = next((state for state in (evaluation, subject) if state in ("failed", "diverged")), evaluation)
        if worst == "diverged":
            counted[seed] = 50.0  # the chance level for two classes
        elif worst == "done" and value is not None and np.isfinite(value):
            counted[seed] = value
        finished = finished and worst == "done" and seed in counted
    assert number.values == counted
    assert (number.seeds, number.seeds_required) == (len(counted), len(told))
    assert (number.status == "complete") == finished
    assert number.ours == (pytest.approx(np.mean(list(counted.values()))) if counted else None)
    spread = pytest.approx(np.ptp(list(counted.values())) / 2) if len(counted) > 1 else None
    assert number.half_range == spread


def test_only_cells_at_the_paper_s_scale_are_compared(table: Build) -> None:
    found = {cell: number.verdict for (cell, _), number in table().numbers.items()}
    assert found["byol"] is not None
    assert found["nopred_ema_beta1"] is None
    assert not any(number.verdict for number in table("laptop").numbers.values())
    small = table("cifar10").numbers["byol", TOP1]
    assert (small.verdict, small.at_paper_scale, small.is_toy) == (None, False, False)
    laptop = table("laptop").numbers["byol", TOP1]
    assert (laptop.at_paper_scale, laptop.is_toy) == (False, True)


def test_a_diverged_run_has_no_number_in_map() -> None:
    layout = read_table_layout("3")
    for cell, metric, chance in (
        ("linear_byol_voc2007", "transfer.map11", None),
        ("finetune_byol_pets", "transfer.mean_per_class", 100 / 37),
    ):
        table_spec = expand_table("3", "imagenet", cell_id=cell)
        store = MemoryStore()
        subject = table_spec.cell_seeds[0].encoder_key
        store.records[subject] = make_record(subject, "diverged")
        made = build_table(layout, table_spec, store)
        number = made.numbers[cell, metric]
        assert (number.ours, number.status, number.diverged) == (chance, "diverged", 1)
        assert format_our_number(number).endswith("‡" if chance is None else "‡ ≠")


def test_an_untrained_encoder_is_not_pending(example_table: Build) -> None:
    numbers = example_table("raft1", "complete").numbers
    assert numbers["rand_baseline", "pretrain.align"].status == "quoted"
    assert numbers["rand_baseline", "linear_raft.top1"].status == "complete"
    assert {number.status for number in numbers.values()} == {"complete", "quoted"}


def test_runs_of_another_profile_are_not_used(table: Build) -> None:
    small = expand_table("5b", "cifar10")
    paper = expand_table("5b", "imagenet")
    store = MemoryStore()
    for cell_seed in small.cell_seeds:
        store.records[cell_seed.evaluation_key] = make_record(cell_seed.evaluation_key, "done", {TOP1: 50.0})
    made = build_table(read_table_layout("5b"), paper, store)
    assert {number.status for number in made.numbers.values()} == {"pending"}


DRAWS = 2000


def print_like_paper(values: np.ndarray) -> PaperNumber:
    """Return the results of three runs in the paper's form: one decimal, and the half-range if it is above 0.25."""
    half_range = float(np.ptp(values)) / 2
    return PaperNumber(
        mean=round(float(values.mean()), 1), half_range=round(half_range, 1) if half_range > 0.25 else None
    )


@pytest.mark.parametrize("seeds", [1, 2, 3, 20])
@pytest.mark.parametrize("half_range", [None, 0.4, 13.4])
def test_the_interval_equals_scipys(seeds: int, half_range: float | None) -> None:
    ours = np.random.default_rng(0).normal(71, 0.5, seeds)
    paper = PaperNumber(mean=70.0, half_range=half_range)
    theirs = 70 + estimate_paper_spread(paper) * np.array([-1, 0, 1])
    verdict = judge_number(ours.tolist(), paper)
    assert (verdict.low, verdict.high) == pytest.approx(tuple(stats.ttest_ind(ours, theirs).confidence_interval(0.95)))


def test_the_half_range_estimates_the_spread_without_bias() -> None:
    papers = map(print_like_paper, np.random.default_rng(0).normal(70, 2, (DRAWS, 3)))
    assert np.mean([estimate_paper_spread(paper) for paper in papers]) == pytest.approx(2, rel=0.03)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [1, 3])
@pytest.mark.parametrize(("spread", "most"), [(0.15, 1.0), (0.4, 1.0), (1.0, 0.98), (3.0, 0.975)])
def test_the_interval_covers_the_true_difference(spread: float, most: float, seeds: int) -> None:
    """Check for 95 %, less two standard errors of the simulation; a hidden half-range makes the interval wider."""
    runs = np.random.default_rng(0).normal(70, spread, (DRAWS, 3 + seeds))
    pairs = [(one[3:], print_like_paper(one[:3])) for one in runs]
    right = [judge_number(ours.tolist(), paper) for ours, paper in pairs]
    wrong = [judge_number((ours + 2).tolist(), paper) for ours, paper in pairs]
    covered = np.mean([verdict.low <= 2 <= verdict.high for verdict in wrong])
    right_marked = np.mean([verdict.name == "different" for verdict in right])
    wrong_marked = np.mean([verdict.name == "different" for verdict in wrong])
    print(f"| {spread} | {seeds} | {covered:.1%} | {right_marked:.1%} | {wrong_marked:.1%} |")
    assert 0.94 <= covered <= most
    assert right_marked <= 0.06


@pytest.mark.parametrize(
    ("ours", "half_range", "name"),
    [
        ([63.4] * 3, None, "close"),  # in binary, 64.4 - 63.4 is slightly more than 1
        ([63.3] * 3, None, "different"),
        ([65.5] * 3, None, "different"),
        ([60.0, 62.0, 64.0], None, "inconclusive"),
        ([60.0] * 3, 13.4, "inconclusive"),
        ([63.0], None, "inconclusive"),
        ([62.9], None, "different"),
    ],
)
def test_a_different_number_is_beyond_a_point_and_the_noise(
    ours: list[float], half_range: float | None, name: str
) -> None:
    assert judge_number(ours, PaperNumber(mean=64.4, half_range=half_range)).name == name


@pytest.mark.parametrize(
    ("ours", "name"),
    [
        ([58.9] * 3, "different"),
        ([59.0] * 3, "close"),
        ([62.0] * 3, "close"),
        ([66.0] * 3, "close"),
        ([66.1] * 3, "different"),
        ([65.5, 67.0, 68.5], "inconclusive"),
        ([56.5, 58.0, 59.5], "inconclusive"),
    ],
)
@pytest.mark.parametrize("printed", [60.0, 65.0])
def test_a_published_range_gives_the_same_verdict_in_every_table(printed: float, ours: list[float], name: str) -> None:
    assert judge_number(ours, PaperNumber(mean=printed, across_tables=(60.0, 65.0))).name == name


@pytest.mark.parametrize(("signs", "name"), [((1, 1, -1), "inconclusive"), ((-1, -1, -1), "different")])
def test_huge_results_get_a_verdict(signs: tuple[int, ...], name: str) -> None:
    """Check that results whose sum or spread is too large for a float do not end the report."""
    assert judge_number([sign * sys.float_info.max for sign in signs], PaperNumber(mean=72.5)).name == name


@pytest.mark.parametrize(("right", "images"), [(11, 13), (9, 9), (0, 4), (430, 900)])
def test_wilsons_interval_equals_scipys(right: int, images: int) -> None:
    truth = stats.binomtest(right, images).proportion_ci(method="wilson")
    assert wilson_interval(100 * right / images, images) == pytest.approx([100 * end for end in truth])


def test_the_interval_is_that_of_welchs_test() -> None:
    rng = np.random.default_rng(0)
    for sizes in ((2, 2), (3, 3), (3, 10), (20, 2)):
        first, second = (rng.normal(70, spread, size) for spread, size in zip((0.2, 3), sizes, strict=True))
        truth = stats.ttest_ind(second, first, equal_var=False).confidence_interval(0.95)
        assert welch_interval(first.tolist(), second.tolist()) == pytest.approx(tuple(truth))


def test_equal_results_give_a_point_and_extreme_results_no_error() -> None:
    assert welch_interval([70.0, 70.0], [71.0, 71.0]) == (1.0, 1.0)
    assert welch_interval([1e300, -1e300], [0.0, 0.0]) == pytest.approx((-12.706e300, 12.706e300), rel=1e-4)


@pytest.mark.parametrize("seeds", [2, 3, 5])
def test_paired_intervals_cover_as_they_say(seeds: int) -> None:
    """Simulate two methods that are one point apart, and whose seeds share most of their noise."""
    rng = np.random.default_rng(seeds)
    shared = rng.normal(70, 1, (4000, seeds))
    first, second = (shared + rng.normal(gain, 0.15, shared.shape) for gain in (1, 0))
    low, high = np.array([paired_interval(row) for row in (first - second).tolist()]).T
    np.testing.assert_allclose((low, high), stats.ttest_rel(first, second, axis=1).confidence_interval(0.95))
    assert np.mean((low < 1) & (high > 1)) == pytest.approx(0.95, abs=0.01)


@pytest.mark.parametrize(
    ("metric", "score", "baseline", "printed"),
    [
        (TOP1, 96.33, 97.4, "-1.1"),
        (TOP1, 72.5, 72.53, "-0.0"),
        ("pretrain.loss", 0.541, 0.4, "+0.141"),
        ("pretrain.loss", 12.34, 12.0, "+0.3"),
    ],
)
def test_a_difference_has_the_decimals_of_its_score(metric: str, score: float, baseline: float, printed: str) -> None:
    ours = CellNumber("a", metric, "complete", ours=score, paper=PaperNumber(mean=score))
    theirs = CellNumber("b", metric, "complete", ours=baseline, paper=PaperNumber(mean=baseline))
    difference = Difference(ours, theirs)
    assert (format_difference(difference), difference.format_paper()) == (printed, printed)
