"""Check how claims are judged: by hand, against scipy, and by simulation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from scipy import stats

from harness.reporting.claims.claim import Claim
from harness.reporting.claims.claims_yaml import read_claims
from harness.reporting.claims.comparisons import IsAbove, IsBelow, IsFalling, IsMarked, IsWithin
from harness.reporting.claims.judge import Judgement, collect_evidence, judge_claim
from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table

TOP1 = "linear_imagenet.top1"
CLAIMS = {claim.id: claim for claim in read_claims()}
A, B, C = "t:0", "t:1", "t:2"
A_ABOVE_B = IsAbove(cells=(A,), than=B)


def ours(*results: float, **changes: Any) -> CellNumber:
    number = CellNumber("", TOP1, None, None, len(results), len(results), None, "complete", (), (object(),))
    return replace(number, **{"values": dict(enumerate(results)), "at_paper_scale": True, **changes})


def judge(*numbers: CellNumber, **fields: Any) -> Judgement:
    """Judge a claim about the cells `t:0`, `t:1` and so on, which have these numbers."""
    claim = Claim(id="c", text="A claim.", source="Section 5", **fields)
    return judge_claim(claim, {f"t:{place}": [number] for place, number in enumerate(numbers)})


@pytest.mark.parametrize(
    ("form", "state", "at_other_scales"),
    [
        ({"above": A_ABOVE_B}, "holds", True),
        ({"above": IsAbove(cells=(B,), than=A)}, "fails", True),
        ({"above": IsAbove(cells=(A, B), than=C)}, "undecided", True),
        ({"above": replace(A_ABOVE_B, by=1.5)}, "holds", False),
        ({"above": replace(A_ABOVE_B, by=1.6)}, "undecided", False),  # 72.5 - 70.9 is 1.5999... in binary
        ({"above": replace(A_ABOVE_B, by=1.7)}, "fails", False),
        ({"above": IsAbove(cells=(A,), than=72.4)}, "holds", False),
        ({"above": IsAbove(cells=(A,), than=72.6)}, "fails", False),
        ({"above": IsAbove(cells=(f"{A} - {B}",), than=f"{B} - {C}")}, "holds", True),
        ({"above": IsAbove(cells=(f"{B} - {A}",), than=f"{A} - {C}")}, "fails", True),
        ({"below": IsBelow(cells=(B, C), than=A)}, "holds", True),
        ({"below": IsBelow(cells=(B,), than=A, by=1.7)}, "fails", False),
        ({"below": IsBelow(cells=(A,), than=B, by=-1.7)}, "holds", False),
        ({"within": IsWithin(cells=(B,), of=A, points=1.7)}, "holds", False),
        ({"within": IsWithin(cells=(B,), of=A, points=1.5)}, "fails", False),
        ({"within": IsWithin(cells=(A,), of=B, points=1.5)}, "fails", False),
        ({"falling": IsFalling(cells=(A, B))}, "holds", True),
        ({"falling": IsFalling(cells=(C, A, B))}, "fails", True),
    ],
)
def test_each_form_at_each_scale(form: dict[str, Any], state: str, at_other_scales: bool) -> None:
    """Check each comparison without noise; other scales decide only an order, and stand-in data not even that."""

    def judge_with(**changes: bool) -> str:
        return judge(*(ours(value, value, **changes) for value in (72.5, 70.9, 70.9)), **form).state

    assert judge_with() == state
    assert judge_with(at_paper_scale=False) == (state if at_other_scales else "undecided")
    assert judge_with(stand_in=True) == "undecided"


def test_the_interval_and_decision_are_those_of_scipys_paired_test() -> None:
    draw, states = np.random.default_rng(0), set()
    for shift in np.linspace(-3, 3, 31):
        first, second = draw.normal(70, 0.5, (2, draw.integers(2, 6)))
        low, high = stats.ttest_rel(first + shift, second).confidence_interval(0.95)
        judgement = judge(ours(*(first + shift)), ours(*second), above=A_ABOVE_B)
        assert f"{low:+.2f} to {high:+.2f}" in judgement.reason
        assert judgement.state == ("holds" if low > 0 else "fails" if high < 0 else "undecided")
        states.add(judgement.state)
    assert len(states) == 3


@pytest.mark.parametrize(("seeds", "count", "least"), [(1, 1, None), (3, 1, None), (3, 6, None), (3, 6, 1)])
def test_noise_alone_rarely_decides_a_claim(seeds: int, count: int, least: int | None) -> None:
    """Check that equal cells make a claim hold, or fail, in about 2.5 % of draws, however many chances it has."""
    form = {"above": IsAbove(cells=("t:{each}",), than=f"t:{count}"), "each": tuple(map(str, range(count)))}
    draws = np.random.default_rng(0).normal(70, 0.295, (1000, count + 1, seeds)).tolist()  # a half-range of 0.25
    states = Counter(judge(*(ours(*cell) for cell in cells), **form, at_least=least).state for cells in draws)
    assert 10 <= max(states["holds"], states["fails"]) <= 40


QUOTED = ours(status="quoted", paper=PaperNumber(mean=2.0))


@pytest.mark.parametrize(
    ("first", "second", "state", "said"),
    [
        (ours(1, 2, 3), ours(1.1, 2.5, 3.2), "undecided", "within the noise"),
        (ours(3), ours(2), "holds", "assuming the paper's spread"),
        (ours(3), ours(2.5), "undecided", "within the noise"),
        (ours(3, paper=PaperNumber(mean=3, half_range=2)), ours(2), "undecided", "within the noise"),
        (ours(57.9, at_paper_scale=False), ours(56.6, at_paper_scale=False), "undecided", "+1.30 in 1 seed"),
        (ours(9, metric="depth.rms"), ours(1, metric="depth.rms"), "undecided", "noise is unknown"),
        (ours(5, 6, 7), ours(1, 2), "holds", "2 of 3 seeds"),
        (ours(3), ours(1, values={1: 1}), "undecided", "no seed in common"),
        (ours(5, 6, 7), QUOTED, "holds", "+4.00"),
        (ours(5, 6, 7, at_paper_scale=False), QUOTED, "undecided", "the paper's data and scale"),
        (ours(5, 6), ours(status="quoted"), "undecided", "t:1 is quoted"),
        (ours(5, 5), ours(0.1, 0.1, status="diverged", marks={"diverged": 2}), "holds", "2 of t:1 diverged"),
        (ours(5, 6), ours(0.1, status="diverged", seeds_required=2), "undecided", "t:1 is diverged"),
        (ours(5, 6), ours(1, status="partial", seeds_required=2), "undecided", "t:1 is partial"),
        (ours(5, 6), ours(1, 2, marks={"unrecorded": 1}), "undecided", "no run has recorded"),
        (ours(1e308, -1e308), ours(-1e308, 1e308), "undecided", "within the noise"),
    ],
)
def test_few_unequal_and_missing_seeds_are_said(first: CellNumber, second: CellNumber, state: str, said: str) -> None:
    judgement = judge(first, second, above=A_ABOVE_B, metric="*")
    assert judgement.state == state
    assert said in judgement.reason


@pytest.mark.parametrize(
    ("marks", "states"),
    [
        ({}, ["fails", "holds", "fails"]),
        ({"collapsed": 3}, ["holds", "fails", "fails"]),
        ({"collapsed": 1}, ["undecided", "undecided", "fails"]),
        ({"diverged": 3}, ["undecided", "undecided", "holds"]),
        ({"diverged": 1}, ["undecided", "undecided", "undecided"]),
    ],
)
def test_collapse_and_divergence_are_judged_by_the_marks(marks: dict[str, int], states: list[str]) -> None:
    """Check that all seeds must agree, whatever their accuracy, and that stand-in data decides only a collapse."""
    collapsed, number = IsMarked(cells=(A,), mark="collapsed"), ours(89, 90, 91, marks=marks, at_paper_scale=False)
    forms = (collapsed, replace(collapsed, present=False), replace(collapsed, mark="diverged"))
    assert [judge(number, marked=form).state for form in forms] == states
    assert [judge(replace(number, stand_in=True), marked=form).state for form in forms] == [*states[:2], "undecided"]


@pytest.mark.parametrize(("least", "state"), [(1, "holds"), (2, "holds"), (3, "undecided"), (None, "fails")])
def test_a_missing_dataset_holds_back_only_claims_that_depend_on_it(least: int | None, state: str) -> None:
    """Check a claim about four datasets, of which two support it, one contradicts it, and one has no result."""
    form = {"above": IsAbove(cells=("t:{each}",), than=2.0), "each": tuple("0123"), "at_least": least}
    assert judge(ours(3, 3), ours(1, 1), ours(4, 4), **form).state == state


def test_rows_of_one_condition_cannot_decide_a_claim(example: Callable[..., Table]) -> None:
    """Check a claim about rows that differ only in an augmentation, which has no effect on the laptop's images."""
    claim = replace(CLAIMS["negatives_hurt"], above=IsAbove(cells=("17:byol_baseline",), than="17:byol_remove_blur"))
    small = collect_evidence([example("17", "complete", "laptop")])
    judgement = judge_claim(claim, {cell: [replace(one, stand_in=False) for one in small[cell]] for cell in small})
    assert judgement.state == "undecided"
    assert "the same condition" in judgement.reason
    assert judge_claim(claim, collect_evidence([example("17", "complete")])).state != "undecided"


def test_evidence_is_taken_from_the_tables(table: Callable[..., Table]) -> None:
    evidence, small = (collect_evidence([table(profile)]) for profile in ("imagenet", "laptop"))
    assert judge_claim(CLAIMS["negatives_hurt"], evidence).state == "holds"
    assert judge_claim(CLAIMS["byol_beats_simclr"], evidence).reason == "5b:simclr is pending"
    assert "collapsed in 1 of 3 seeds" in judge_claim(CLAIMS["mean_teacher_collapses"], evidence).reason
    assert judge_claim(CLAIMS["negatives_hurt"], small).state == "undecided"
    assert judge_claim(CLAIMS["byol_does_not_collapse"], small).state == "holds"
