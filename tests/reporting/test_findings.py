"""Check the table of findings on simulated reproductions and on recorded results."""

from __future__ import annotations

import csv
from collections.abc import Mapping
from pathlib import Path

import pytest
from scipy import stats

from harness.cli import main
from harness.reporting.findings import Judgement, judge_findings, read_findings
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.table import Table
from harness.study.report import build_tables
from harness.study.selection import Selection
from harness.study.study import Study
from tests.support import CHECKOUT
from tests.support.reproduction import Reproduction

TOP1 = "linear_imagenet.top1"
ONE_PRETRAINING = {"1a", "2a", "3", "4a"}


@pytest.fixture(scope="module")
def selection() -> Selection:
    return Study("findings", profile="imagenet").selection


def reproduce(selection: Selection, means: Mapping[str, float] | None = None) -> dict[str, Table]:
    return build_tables(selection, Reproduction(selection, means=means), PreparedDatasets())


def judge(tables: Mapping[str, Table]) -> dict[str, Judgement]:
    return {judgement.finding.text: judgement for judgement in judge_findings(tables)}


def test_a_perfect_reproduction_confirms_every_finding_that_has_several_pretrainings(selection: Selection) -> None:
    judgements = judge_findings(reproduce(selection))
    assert len(judgements) == len(read_findings()), "a finding names a cell or metric that its table lacks"
    for one in judgements:
        assert one.verdict == ("undecided" if one.finding.table in ONE_PRETRAINING else "holds"), one
        # the paper prints both 5.5 and 0.3 for the run of this cell
        if one.finding.above and "lambda_1.0" not in one.finding.cells:
            assert one.published is not None
            assert one.published > 1
            assert one.ours == pytest.approx(one.published, abs=0.7)


def test_reversed_findings_fail(selection: Selection) -> None:
    means = {"5b:simclr": 75.0, "5b:nopred_ema_beta0": 60.0, "17:simclr_crop_only": 65.0}
    failed = {text for text, one in judge(reproduce(selection, means)).items() if one.verdict == "fails"}
    assert failed == {
        "BYOL beats SimCLR after 300 epochs",
        "A target network improves SimCLR",
        "BYOL collapses without its predictor",
        "Crops alone cost SimCLR more than BYOL",
    }


def test_a_tie_and_a_collapse_of_some_seeds_stay_undecided(selection: Selection) -> None:
    judgements = judge(reproduce(selection, {"5a:tau_0.9": 72.5, "5a:stop_gradient": 6.0}))
    assert judgements["τ = 0.99 beats the faster target of τ = 0.9"].verdict == "undecided"
    mixed = judgements["BYOL collapses with τ = 0"]
    assert mixed.collapsed in (1, 2)
    assert mixed.verdict == "undecided"


def test_a_difference_of_differences_has_the_interval_of_the_paired_t_test(selection: Selection) -> None:
    tables = reproduce(selection)
    losses = []
    for method in ("simclr", "byol"):
        large = tables["16"].numbers[f"{method}_4096", TOP1].values
        small = tables["16"].numbers[f"{method}_256", TOP1].values
        losses.append([large[seed] - small[seed] for seed in large])
    judgement = judge(tables)["Batch 256 costs SimCLR more than BYOL"]
    assert judgement.published == pytest.approx((67.9 - 64.3) - (72.5 - 71.8))
    assert (judgement.low, judgement.high) == pytest.approx(stats.ttest_rel(*losses).confidence_interval())


@pytest.mark.slow
def test_one_recorded_seed_shows_its_difference_and_decides_only_collapse(
    own_checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    results = CHECKOUT / "docs" / "results" / "cpu-evening.json.gz"
    assert main(["report", "findings", "--profile", "cpu-evening", "--seeds", "1", "--from", str(results)]) == 0
    folder = own_checkout / "tables" / "built" / "cpu-evening-from-cpu-evening"
    assert {path.name for path in folder.iterdir()} == {"findings.csv", "findings.md", "findings.tex"}
    first, *others = csv.DictReader((folder / "findings.csv").read_text().splitlines())
    assert float(first["ours"]) == pytest.approx(-8.18)
    assert (first["published"], first["low"], first["seeds"], first["verdict"]) == ("3.1", "", "1", "undecided")
    decided = [row for row in others if row["verdict"] in ("holds", "fails")]
    assert decided
    assert "Warning (table5b)" in capsys.readouterr().out, "a judged probe has chosen the edge of its grid"
    assert all(row["collapsed"] for row in decided)


def test_changed_settings_are_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["report", "findings", "--set", "objective.tau_base=0.9"]) == 2
    assert "findings" in capsys.readouterr().err
