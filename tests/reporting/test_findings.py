"""Check the table of findings on simulated reproductions and on recorded results."""

import csv
import json
import os
from collections.abc import Mapping
from pathlib import Path

import pytest
from scipy import stats

from harness.cli import main
from harness.core.errors import ConfigError
from harness.reporting.findings import Judgement, judge_findings, read_findings
from harness.reporting.formats.notes import MEANINGS
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.statistics import qualify_verdict
from harness.reporting.table import Table
from harness.study.output.tables import build_tables
from harness.study.resolved import ResolvedStudy
from harness.study.study import Study
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.reproduction import Reproduction
from tests.support.verdicts import VERDICTS

TOP1 = "linear_imagenet.top1"
ONE_PRETRAINING = {"1a", "2a", "3", "4a", "9"}
UNMARKED = [words for kind, words in VERDICTS.items() if not kind.endswith("one run")]


@pytest.fixture(scope="module")
def resolved() -> ResolvedStudy:
    return Study("findings", profile="imagenet").resolved


def reproduce(resolved: ResolvedStudy, means: Mapping[str, float] | None = None) -> dict[str, Table]:
    return build_tables(resolved, Reproduction(resolved, means=means), PreparedDatasets())


@pytest.fixture(scope="module")
def perfect(resolved: ResolvedStudy) -> dict[str, Table]:
    return reproduce(resolved)


def judge(tables: Mapping[str, Table]) -> dict[tuple[str, ...], Judgement]:
    """Return the judgements by the table and the cells of their findings."""
    return {(one.finding.table, *one.finding.cells): one for one in judge_findings(tables)}


def test_golden_verdicts() -> None:
    """Check the wording of each verdict. See test_markdown.py for how to regenerate the golden file."""
    path = Path(__file__).with_name("golden_verdicts.json")
    if os.environ.get("HARNESS_WRITE_GOLDEN"):
        path.write_text(json.dumps(VERDICTS, indent=2) + "\n")
    assert len(set(VERDICTS.values()) - {""}) == len(VERDICTS)
    assert json.loads(path.read_text()) == VERDICTS


def test_a_perfect_reproduction_agrees_with_every_finding_and_marks_single_runs(perfect: dict[str, Table]) -> None:
    judgements = judge_findings(perfect)
    assert len(judgements) == len(read_findings()), "a finding names a cell or metric that its table lacks"
    for one in judgements:
        if one.difference is None:
            assert one.verdict == VERDICTS["same outcome"], one
        elif one.finding.above:
            kind = "same direction, one run" if one.finding.table in ONE_PRETRAINING else "same direction"
            assert one.verdict == VERDICTS[kind], one
            assert one.difference.paper is not None
            assert one.difference.paper > 0, "the published numbers contradict the finding"
            # the paper prints both 5.5 and 0.3 for the run of this cell
            if "lambda_1.0" not in one.finding.cells:
                assert one.difference.ours == pytest.approx(one.difference.paper, abs=0.7)


def test_reversed_findings_are_said_to_differ(resolved: ResolvedStudy) -> None:
    means = {"5b:simclr": 75.0, "5b:nopred_ema_beta0": 60.0, "17:simclr_crop_only": 65.0, "1a:simclr": 75.0}
    judgements = judge(reproduce(resolved, means))
    contrary = {words: kind for kind, words in VERDICTS.items() if kind.startswith("opposite")}
    assert {cells: contrary[one.verdict] for cells, one in judgements.items() if one.verdict in contrary} == {
        ("5b", "byol", "simclr"): "opposite direction",
        ("1a", "byol", "simclr"): "opposite direction, one run",
        ("5b", "nopred_ema_beta1", "simclr"): "opposite direction",
        ("5b", "nopred_ema_beta0"): "opposite outcome",
        ("17", "simclr_baseline", "simclr_crop_only", "byol_baseline", "byol_crop_only"): "opposite direction",
    }


@pytest.mark.slow
def test_a_tie_and_a_collapse_of_some_seeds_take_no_side(resolved: ResolvedStudy) -> None:
    judgements = judge(reproduce(resolved, {"5a:tau_0.9": 72.5, "5a:stop_gradient": 6.0}))
    assert judgements["5a", "tau_0.99", "tau_0.9"].verdict == VERDICTS["inconclusive"]
    mixed = judgements["5a", "stop_gradient"]
    assert mixed.collapsed in (1, 2)
    assert mixed.verdict == VERDICTS["mixed outcome"]


@pytest.mark.slow
@pytest.mark.parametrize(("top1", "verdict"), [(68, "close"), (75, "different"), (60, "different")])
def test_a_gap_of_either_sign_speaks_against_a_match(resolved: ResolvedStudy, top1: float, verdict: str) -> None:
    judgements = judge_findings(reproduce(resolved, {"raft1:tanraft_lp": top1}))
    assert [one.verdict for one in judgements if "tanraft_lp" in one.finding.matches] == [verdict]


def test_a_finding_compares_cells_of_two_tables_or_two_metrics(perfect: dict[str, Table]) -> None:
    published = {one.finding.cells: one.difference.paper for one in judge_findings(perfect) if one.difference}
    assert published["constant", "extras:random_encoder"] == pytest.approx(18.8 - 1.4)
    assert published["supervised_50x1", "byol_50x1"] == pytest.approx(76.4 - 74.3)


def test_a_difference_of_differences_has_the_interval_of_the_paired_t_test(perfect: dict[str, Table]) -> None:
    losses = []
    for method in ("simclr", "byol"):
        large = perfect["16"].numbers[f"{method}_4096", TOP1].values
        small = perfect["16"].numbers[f"{method}_512", TOP1].values
        losses.append([large[seed] - small[seed] for seed in large])
    difference = judge(perfect)["16", "simclr_4096", "simclr_512", "byol_4096", "byol_512"].difference
    assert difference
    assert difference.paper == pytest.approx((67.9 - 66.5) - (72.5 - 72.2))
    assert difference.interval == pytest.approx(tuple(stats.ttest_rel(*losses).confidence_interval()))


@pytest.mark.slow
def test_one_recorded_seed_gives_verdicts_that_are_marked_as_one_run(
    own_checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    results = CHECKOUT / "docs" / "results" / "cpu-evening.json.gz"
    assert main(["report", "findings", "--profile", "cpu-evening", "--seeds", "1", "--from", str(results)]) == 0
    folder = own_checkout / "tables" / "built" / "cpu-evening-1seed-from-cpu-evening"
    assert {path.name for path in folder.iterdir()} == {"findings.csv", "findings.md", "findings.tex"}
    first, *others = csv.DictReader((folder / "findings.csv").read_text().splitlines())
    assert float(first["ours"]) == pytest.approx(-8.18)
    assert (first["published"], first["low"], first["verdict"]) == ("3.1", "", VERDICTS["opposite direction, one run"])
    marked = {qualify_verdict(words, is_one_run=True, is_toy=False) for words in VERDICTS.values()}
    assert {row["verdict"] for row in others if row["collapsed"]} <= marked
    assert not {row["verdict"] for row in others} & {"close", "different", *UNMARKED}
    lines = capsys.readouterr().out.splitlines()
    assert any(mentions(line, "table5b", MEANINGS["grid_edge"]) for line in lines), (
        "the best learning rate of a probe is the largest or smallest one tried"
    )


def test_changed_settings_are_refused() -> None:
    changed = {"objective.tau_base": 0.9}
    assert Study("5b", set=changed).resolved
    with pytest.raises(ConfigError):
        Study("findings", set=changed)
    assert main(["report", "findings", "--set", "objective.tau_base=0.9"]) == 2
