"""Check how claims are judged, on the papers' numbers and on ours."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expand import declared_cell_ids, expand_table
from harness.config.experiment import table_ids
from harness.reporting.claims.claim import Claim
from harness.reporting.claims.claims_yaml import read_claims
from harness.reporting.claims.comparisons import (
    Comparison,
    IsAbove,
    IsBelow,
    IsCollapsed,
    IsFalling,
    IsNotCollapsed,
    IsWithin,
    TermReader,
)
from harness.reporting.claims.evidence import Evidence, collect_evidence
from harness.reporting.claims.judge import judge_claim
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout, table_layout_ids
from harness.reporting.seed_results import collect_results
from harness.reporting.tables.build import build_table
from harness.reporting.tables.table import Table
from tests.support.generated_results import GeneratedResults

TOP1 = "linear_imagenet.top1"
CLAIMS = {claim.id: claim for claim in read_claims()}
# for these claims, the paper says only "above 72 %" or "divergence"
PRINTS_NO_NUMBER = {
    "initial_scale_matters_little",
    "byol_diverges_without_weight_decay",
    "simclr_diverges_without_weight_decay",
}


def layout_of(table: str) -> TableLayout:
    return read_table_layout(table, declared_cell_ids(table) if table in table_ids() else ())


LAYOUTS = {table: layout_of(table) for table in table_layout_ids()}
PAPER = {
    (table, cell, metric): Evidence({0: number.mean}, "quoted")
    for table, layout in LAYOUTS.items()
    for cell, numbers in layout.paper.items()
    for metric, number in numbers.items()
}


def ours(*values: float, status: str = "complete", collapsed: int = 0, at_paper_scale: bool = True) -> Evidence:
    return Evidence(dict(enumerate(values)), status, collapsed, at_paper_scale)


def of_5b(**cells: Evidence) -> dict[tuple[str, str, str], Evidence]:
    return {("5b", cell, TOP1): evidence for cell, evidence in cells.items()}


@pytest.mark.parametrize("claim", CLAIMS.values(), ids=CLAIMS.keys())
def test_claims_hold_on_the_paper_s_own_numbers(claim: Claim) -> None:
    """Check that each claim of a paper holds for the paper's own numbers, unless claims.yaml says that it does not."""
    judgement = judge_claim(claim, PAPER)
    if claim.id in PRINTS_NO_NUMBER:
        assert judgement.state == "undecided"
    else:
        assert judgement.state == ("fails" if claim.known_failure else "holds"), judgement.reason


# --- the kinds of claims


def claim_of(form: Comparison, **more: object) -> Claim:
    names: Mapping[type, str] = {
        IsAbove: "above", IsBelow: "below", IsWithin: "within", IsFalling: "falling",
        IsCollapsed: "collapsed", IsNotCollapsed: "not_collapsed",
    }  # fmt: skip
    return Claim(id="c", text="A claim.", source="Section 5", **{names[type(form)]: form, **more})  # type: ignore[arg-type]


A, B, C = "5b:a", "5b:b", "5b:c"


@pytest.mark.parametrize(
    ("form", "holds"),
    [
        (IsAbove(cells=(A,), than=B), True),  # the numbers of the cells a, b and c are 72.5, 70.9 and 70.9
        (IsAbove(cells=(B,), than=A), False),
        (IsAbove(cells=(B,), than=C), False),
        (IsAbove(cells=(A, B), than=C), False),
        (IsAbove(cells=(A,), than=B, by=1.5), True),
        (IsAbove(cells=(A,), than=B, by=1.6), False),  # 72.5 - 70.9 is 1.5999... in binary
        (IsAbove(cells=(B,), than=A, by=-1.7), True),
        (IsAbove(cells=(A,), than=72.4), True),
        (IsAbove(cells=(A,), than=72.5), False),
        (IsBelow(cells=(B, C), than=A), True),
        (IsBelow(cells=(B, C), than=A, by=1.6), False),
        (IsBelow(cells=(A,), than=B, by=-1.7), True),
        (IsWithin(cells=(B,), of=A, points=1.6), True),
        (IsWithin(cells=(B,), of=A, points=1.5), False),
        (IsWithin(cells=(A, B), of=72.0, points=1.0), False),
        (IsWithin(cells=(f"{A} - {B}",), of=1.6, points=0.0), True),
        (IsFalling(cells=(A, B)), True),
        (IsFalling(cells=(A, B, C)), False),
        (IsAbove(cells=(f"{A} - {B}",), than=f"{B} - {C}"), True),
        (IsCollapsed(cells=(A,), below=6.0), False),
        (IsNotCollapsed(cells=(A, B), below=6.0), True),
        (IsNotCollapsed(cells=(A, B), below=71.0), False),
    ],
)
def test_a_form_on_the_paper_s_numbers(form: Comparison, holds: bool) -> None:
    """Check each kind of claim in borderline cases, in which binary rounding errors must not decide."""
    evidence = of_5b(a=Evidence({0: 72.5}, "quoted"), b=Evidence({0: 70.9}, "quoted"), c=Evidence({0: 70.9}, "quoted"))
    assert judge_claim(claim_of(form), evidence).state == ("holds" if holds else "fails")


def test_collapse_is_judged_by_the_diagnostics() -> None:
    """Check that diagnostics decide whether a cell collapsed, since accuracy may stay above chance at a small scale."""
    evidence = of_5b(a=ours(40, 41, 42, collapsed=3), b=ours(2, 1, 3), c=ours(40, 41, 42, collapsed=1))
    assert judge_claim(claim_of(IsCollapsed(cells=(A,), below=6.0)), evidence).state == "holds"
    assert judge_claim(claim_of(IsNotCollapsed(cells=(A,), below=6.0)), evidence).state == "fails"
    assert judge_claim(claim_of(IsCollapsed(cells=(B,), below=6.0)), evidence).state == "fails"
    partly = judge_claim(claim_of(IsCollapsed(cells=(A, C), below=6.0)), evidence)
    assert (partly.state, partly.reason) == ("undecided", "5b:c collapsed in 1 of 3 seeds")


@pytest.mark.parametrize(
    ("diverged", "state", "reason"),
    [
        (3, "holds", "3 of 3 seeds"),
        (0, "fails", "0 of 3 seeds"),
        (1, "undecided", "extras:byol_no_weight_decay diverged in 1 of 3 seeds"),
    ],
)
def test_divergence_is_judged_by_the_state_of_the_runs(diverged: int, state: str, reason: str) -> None:
    """Check that the claim about weight decay is judged at any scale, and holds only if every seed has diverged."""
    expansion = expand_table("extras", "laptop", cell="byol_no_weight_decay")
    results = GeneratedResults([expansion], lambda _cell, seed: "diverged" if seed < diverged else "done")
    evidence = collect_evidence([build_table(LAYOUTS["extras"], expansion, collect_results(expansion, results))])
    judgement = judge_claim(CLAIMS["byol_diverges_without_weight_decay"], evidence)
    assert (judgement.state, judgement.reason) == (state, reason)


@pytest.mark.parametrize(("least", "state"), [(None, "fails"), (3, "fails"), (2, "holds"), (1, "holds")])
def test_claims_about_a_number_of_cells(least: int | None, state: str) -> None:
    """Check claims such as "on 7 of 12 datasets"; if a claim names no number, it must hold on all datasets."""
    form = IsAbove(cells=("5b:ours_{each}",), than="5b:theirs_{each}")
    cells = {"ours_x": 2, "ours_y": 3, "ours_z": 1, "theirs_x": 1, "theirs_y": 2, "theirs_z": 2}
    evidence = of_5b(**{cell: ours(value, value, value) for cell, value in cells.items()})
    assert judge_claim(claim_of(form, each=("x", "y", "z"), at_least=least), evidence).state == state


@pytest.mark.parametrize(
    ("least", "state", "reason"),
    [
        (2, "holds", "2 of 2 seeds, whatever the missing results are (5b:ours_w is pending)"),
        (3, "undecided", "5b:ours_w is pending"),
        (None, "fails", "0 of 2 seeds, whatever the missing results are (5b:ours_w is pending)"),
    ],
)
def test_a_missing_dataset_holds_back_only_claims_that_depend_on_it(least: int | None, state: str, reason: str) -> None:
    """Check that a claim about four datasets is judged if the three that have results decide it."""
    form = IsAbove(cells=("5b:ours_{each}",), than="5b:theirs_{each}")
    cells = {"ours_x": 2, "ours_y": 3, "ours_z": 1, "theirs_w": 1, "theirs_x": 1, "theirs_y": 2, "theirs_z": 2}
    evidence = of_5b(ours_w=ours(status="pending"), **{cell: ours(value, value) for cell, value in cells.items()})
    judgement = judge_claim(claim_of(form, each=("w", "x", "y", "z"), at_least=least), evidence)
    assert (judgement.state, judgement.reason) == (state, reason)


def test_the_paper_s_transfer_claims_without_birdsnap() -> None:
    """Check on the paper's numbers that "every dataset" needs Birdsnap, and that a claim refuted by DTD does not."""
    evidence = {key: number for key, number in PAPER.items() if "birdsnap" not in key[1]}
    assert judge_claim(CLAIMS["transfer_linear_beats_simclr"], evidence).reason == "3:linear_byol_birdsnap is pending"
    assert judge_claim(CLAIMS["transfer_linear_beats_simclr_repro"], evidence).state == "fails"


def test_a_metric_that_differs_between_cells() -> None:
    """Check that a claim can name its metric by a pattern such as `transfer.*`, unless two metrics of a cell match."""
    claim = claim_of(IsAbove(cells=("3:a",), than="3:b"), metric="transfer.*")
    evidence = {
        ("3", "a", "transfer.map11"): ours(80, 81, 82),
        ("3", "b", "transfer.top1"): ours(70, 71, 72),
        ("3", "b", "detection.ap50"): ours(90, 91, 92),
    }
    assert judge_claim(claim, evidence).state == "holds"
    evidence["3", "b", "transfer.mean_per_class"] = ours(60, 61, 62)
    assert judge_claim(claim, evidence).reason == "3:b is pending"


# --- when a claim holds, fails or is undecided


@pytest.mark.parametrize(
    ("first", "second", "state", "seeds", "reason"),
    [
        (ours(3, 4, 5), ours(1, 2, 3), "holds", "TTT", "3 of 3 seeds"),
        (ours(1, 2, 3), ours(3, 4, 5), "fails", "FFF", "0 of 3 seeds"),
        (ours(3, 4, 5), ours(1, 5, 3), "undecided", "TFT", "holds for the means, but not for seeds 1"),
        (ours(3, 1, 2), ours(2, 4, 5), "undecided", "TFF", "fails for the means, but holds for seeds 0"),
        (
            ours(3, 4),
            Evidence({1: 1, 2: 9}, "complete", 0),
            "undecided",
            "T",
            "fails for the means, but holds for seeds 1",
        ),
        (ours(3), Evidence({1: 1}, "complete", 0), "undecided", "", "its cells have no seed in common"),
        (ours(3, 4, 5), Evidence({0: 2}, "quoted"), "holds", "TTT", "3 of 3 seeds"),
        (ours(3, 4, 5), Evidence({}, "quoted"), "undecided", "", "5b:b has no number"),
        (Evidence({0: 3}, "quoted"), Evidence({0: 2}, "quoted"), "holds", "T", "quoted numbers only"),
        (ours(3, 4, 5), ours(0.1, 0.1, 0.1, status="diverged"), "holds", "TTT", "3 of 3 seeds"),
        (ours(3, 4, 5), ours(1, 2, status="partial"), "undecided", "", "5b:b is partial"),
        (ours(3, 4, 5), ours(status="pending"), "undecided", "", "5b:b is pending"),
        (ours(3, 4, status="failed"), ours(1, 2, 3), "undecided", "", "5b:a is failed"),
    ],
)
def test_when_a_claim_holds_or_fails(first: Evidence, second: Evidence, state: str, seeds: str, reason: str) -> None:
    """Check that a claim is undecided if means and single seeds disagree, or if a result that it needs is missing."""
    judgement = judge_claim(claim_of(IsAbove(cells=(A,), than=B)), of_5b(a=first, b=second))
    assert (judgement.state, judgement.reason) == (state, reason)
    assert "".join("T" if held else "F" for held in judgement.seeds.values()) == seeds


def test_claims_about_missing_tables_are_undecided() -> None:
    """Check that claims about tables that are not in the report are undecided."""
    judgement = judge_claim(claim_of(IsAbove(cells=(A,), than=B)), of_5b(a=ours(1, 2, 3)))
    assert (judgement.state, judgement.reason) == ("undecided", "5b:b is pending")


@pytest.mark.parametrize(
    ("form", "state"),
    [
        (IsAbove(cells=(A,), than=B), "holds"),
        (IsFalling(cells=(A, B)), "holds"),
        (IsAbove(cells=(f"{A} - {B}",), than=f"{B} - {A}"), "holds"),
        (IsNotCollapsed(cells=(A, B), below=6.0), "holds"),
        (IsAbove(cells=(A,), than=2.0), "undecided"),
        (IsAbove(cells=(A,), than=B, by=1.0), "undecided"),
        (IsBelow(cells=(B,), than=A, by=-1.0), "undecided"),
        (IsWithin(cells=(A,), of=B, points=5.0), "undecided"),
    ],
)
def test_at_other_scales_only_order_and_collapse_are_judged(form: Comparison, state: str) -> None:
    """Check that results at other scales than the paper's decide only claims about order and collapse."""
    evidence = of_5b(a=ours(3, 4, 5, at_paper_scale=False), b=ours(1, 2, 3, at_paper_scale=False))
    assert judge_claim(claim_of(form), evidence).state == state
    at_scale = {key: replace(one, at_paper_scale=True) for key, one in evidence.items()}
    assert judge_claim(claim_of(form), at_scale).state == "holds"


def test_quoted_numbers_are_compared_only_at_the_paper_s_scale() -> None:
    """Check that only results at the paper's scale are compared with numbers quoted from the paper."""
    evidence = of_5b(a=ours(90, 91, 92, at_paper_scale=False), b=Evidence({0: 71.1}, "quoted"))
    judgement = judge_claim(claim_of(IsAbove(cells=(A,), than=B)), evidence)
    assert (judgement.state, judgement.reason) == (
        "undecided",
        "5b:b is quoted, comparable only at the paper's data and scale",
    )


values = st.dictionaries(st.integers(0, 3), st.floats(0, 100), min_size=1)


@given(st.fixed_dictionaries({"a": values, "b": values}), st.floats(-5, 5))
def test_each_seed_is_judged_separately(drawn: dict[str, dict[int, float]], by: float) -> None:
    """Check that a claim is checked for each seed as if there were no other seeds."""
    claim = claim_of(IsAbove(cells=(A,), than=B, by=by))
    judgement = judge_claim(claim, of_5b(**{cell: Evidence(seeds, "complete", 0) for cell, seeds in drawn.items()}))
    assert set(judgement.seeds) == set(drawn["a"]) & set(drawn["b"])
    for seed, held in judgement.seeds.items():
        alone = of_5b(**{cell: Evidence({seed: seeds[seed]}, "complete", 0) for cell, seeds in drawn.items()})
        assert judge_claim(claim, alone).state == ("holds" if held else "fails")


@given(st.lists(st.integers(0, 1000), min_size=3, max_size=3), st.integers(-1000, 1000))
def test_forms_against_plain_comparisons(drawn: list[int], by: int) -> None:
    """Check that a claim compares numbers such as 72.5 and 70.9 as exactly as the integers 725 and 709."""
    a, b, c = drawn
    cells = {
        (cell, TOP1): Evidence({0: value / 10}, "quoted") for cell, value in zip((A, B, C), (a, b, c), strict=True)
    }
    reading = TermReader(cells, TOP1, None)
    assert IsAbove(cells=(A,), than=B).holds(reading) is (a > b)
    assert IsBelow(cells=(A,), than=B).holds(reading) is (a < b)
    assert IsFalling(cells=(A, B, C)).holds(reading) is (a > b > c)
    assert IsWithin(cells=(A,), of=B, points=abs(by) / 10).holds(reading) is (abs(a - b) <= abs(by))
    assert IsAbove(cells=(A,), than=B, by=by / 10).holds(reading) is (a - b > by)
    assert IsBelow(cells=(A,), than=B, by=by / 10).holds(reading) is (a < b - by)
    assert IsAbove(cells=(f"{A} - {B}",), than=f"{B} - {C}").holds(reading) is (a - b > b - c)


@pytest.mark.parametrize(
    ("form", "same"),
    [
        (IsFalling(cells=("5b:a", "5b:b", "5b:c")), "5b:b and 5b:c"),
        (IsAbove(cells=("5b:a", "5b:b"), than="5b:c"), "5b:b and 5b:c"),
        (IsBelow(cells=("5b:b - 5b:c",), than="5b:a - 5b:c"), "5b:b and 5b:c"),
        (IsAbove(cells=("5b:b", "5b:c"), than="5b:a"), None),
    ],
)
@pytest.mark.parametrize("what", ["run", "condition"])
def test_equal_cells_cannot_decide_a_claim(what: str, form: Comparison, same: str | None) -> None:
    """Check that a claim about the order of cells is undecided if the profile makes these cells equal."""
    evidence = of_5b(a=ours(5, 6), b=ours(3, 4), c=ours(3, 4))
    of = {"run": "runs", "condition": "condition"}[what]
    evidence = {key: replace(one, **{of: ("top1", "x" if key[1] == "a" else "y")}) for key, one in evidence.items()}
    judgement = judge_claim(claim_of(form), evidence)
    assert (judgement.state == "undecided") == (same is not None)
    if same:
        assert judgement.reason == f"cannot be tested here: {same} are the same {what} at this profile"


def test_rows_of_one_condition_cannot_decide_a_claim(example: Callable[..., Table]) -> None:
    """Check that a claim is undecided if it compares rows that differ only in an augmentation without effect."""
    claim = claim_of(IsAbove(cells=("17:byol_baseline",), than="17:byol_remove_blur"))
    told = judge_claim(claim, collect_evidence([example("17", "complete", "laptop")]))
    one = "17:byol_baseline and 17:byol_remove_blur are the same condition at this profile"
    assert (told.state, told.reason) == ("undecided", f"cannot be tested here: {one}")
    assert judge_claim(claim, collect_evidence([example("17", "complete", "imagenet")])).seeds, (
        "the claim must be judged at the paper's scale"
    )


@pytest.mark.parametrize(
    ("claim", "table"),
    [
        ("deeper_is_better", "9"),
        ("wider_is_better", "9"),
        ("byol_drops_at_small_batches", "16"),
        ("simclr_needs_large_batches", "16"),
        ("resilient_across_the_board", "17"),
    ],
)
def test_claims_that_the_laptop_profile_cannot_decide(claim: str, table: str, example: Callable[..., Table]) -> None:
    """Check that claims are undecided if they compare encoders or batch sizes that the laptop profile makes equal."""
    judged = judge_claim(CLAIMS[claim], collect_evidence([example(table, "complete", "laptop")]))
    assert (judged.state, judged.reason.partition(":")[0]) == ("undecided", "cannot be tested here")
    assert judge_claim(CLAIMS[claim], collect_evidence([example(table, "complete", "imagenet")])).seeds, (
        "the claim must be judged at the paper's scale"
    )


def test_evidence_is_taken_from_the_tables(table: Callable[..., Table]) -> None:
    """Check that claims are judged by what the tables contain: numbers, states, collapsed seeds and the scale."""
    evidence = collect_evidence([table("imagenet")])
    byol = evidence["5b", "byol", TOP1]
    assert replace(byol, runs=(), condition=()) == Evidence({0: 72.4, 1: 72.5, 2: 72.75}, "complete", 0, True)
    assert len(set(byol.runs)) == len(set(byol.condition)) == 4, "the metric and the runs of three seeds"
    assert evidence["5b", "pred_online_beta0", TOP1].collapsed == 3
    assert judge_claim(CLAIMS["negatives_hurt"], evidence).state == "holds"
    assert judge_claim(CLAIMS["byol_beats_simclr"], evidence).reason == "5b:simclr is pending"
    assert (
        judge_claim(CLAIMS["mean_teacher_collapses"], evidence).reason
        == "5b:nopred_ema_beta0 collapsed in 1 of 3 seeds"
    )
    small = collect_evidence([table("laptop")])
    assert not small["5b", "byol", TOP1].at_paper_scale
    assert judge_claim(CLAIMS["negatives_hurt"], small).state == "holds"
