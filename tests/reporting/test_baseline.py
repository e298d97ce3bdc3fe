"""Check the intervals of differences against scipy, and what tables say of a comparison with their baseline."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from scipy import stats

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.reporting.baseline import match_baseline_rows
from harness.reporting.captions import write_caption
from harness.reporting.formats.markdown import render_markdown, render_notes
from harness.reporting.formats.table_files import write_table
from harness.reporting.formats.text_table import format_difference, format_our_number, legend_lines
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.statistics import TOO_FEW_SEEDS, qualify_verdict
from harness.reporting.table import Table
from harness.study.output.tables import build_tables
from harness.study.study import Study
from harness.tracking.records import Record
from tests.reporting.conftest import named_cells
from tests.support.changed_tables import change_cells
from tests.support.generated_results import GeneratedResults, StateRule, always_done
from tests.support.latex import compile_latex, needs_pdflatex
from tests.support.messages import mentions
from tests.support.recorded_runs import RECORDED
from tests.support.sweeps import declare, finish
from tests.support.verdicts import VERDICTS

TOP1 = "linear_imagenet.top1"
BYOL = (72.0, 73.1, 71.2, 72.4, 72.2)
SIMCLR = (69.1, 70.0, 68.0, 69.5, 69.0)


def build(name: str = "5b", state: StateRule = always_done, **options: Any) -> Table:
    """Return a table at the paper's scale in which SimCLR's cells have one series of scores, and the others another."""
    resolved = Study(name, profile="imagenet", **options).resolved
    results = GeneratedResults(
        resolved.table_specs, state, lambda cell, _, seed: (SIMCLR if "simclr" in cell else BYOL)[seed]
    )
    return build_tables(resolved, results, PreparedDatasets())[name]


@pytest.mark.usefixtures("own_checkout")
def test_a_report_ends_with_the_difference_the_collapses_and_the_files() -> None:
    study = Study("5b", seeds=3, source=RECORDED)
    frame = study.results().query("metric == 'linear.top1'")
    byol = frame[frame.cell == "byol"]
    simclr = frame[frame.cell == "simclr"]
    low, high = stats.ttest_rel(byol.value, simclr.value).confidence_interval()
    report = study.report()
    table = report.tables["5b"]
    difference = table.cells["byol"].differences[TOP1]
    assert (difference.ours, *difference.interval) == pytest.approx((byol.seed_difference.mean(), low, high))
    assert difference.verdict == qualify_verdict(VERDICTS["opposite direction"], is_one_run=False, is_toy=True)
    *_, sentence, here, published, notes, files = report.lines
    assert mentions(sentence, *map(difference.format_value, (difference.ours, low, high)), "digits", "+3.1", "ImageNet")
    assert files.endswith("/table5b.{csv,md,tex}")
    assert notes.endswith("table5b.notes.md")
    assert mentions(render_notes(table), table.layout.simclr)
    for line in (here, published):
        assert named_cells(table, line) == {"pred_online_beta0", "nopred_ema_beta0", "nopred_online_beta0"}


def test_a_column_on_request_keeps_the_name_of_the_table() -> None:
    low, high = stats.ttest_rel(BYOL[:3], SIMCLR[:3]).confidence_interval()
    entry = f"**+3.1 [{low:+.1f}, {high:+.1f}]**"
    assert entry in render_markdown(build(differences=True))
    assert entry not in render_markdown(build())


@pytest.mark.parametrize(
    ("name", "options", "place", "verdict"),
    [
        ("5b", {}, ("byol", TOP1), "same direction"),
        ("5b", {"baseline": "byol"}, ("simclr", TOP1), "same direction"),
        ("4b", {"seeds": 3}, ("byol", "depth.rms"), "opposite direction"),
        ("5b", {"seeds": 1}, ("byol", TOP1), "same direction, one run"),
        ("5b", {"baseline": "byol"}, ("pred_ema_beta1", TOP1), ""),  # no variation
        ("4a", {}, ("byol_segmentation", "segmentation.miou"), "same direction, one run"),  # five evaluations of it
    ],
)
def test_a_verdict_compares_our_interval_with_the_published_sign(
    name: str, options: dict[str, Any], place: tuple[str, str], verdict: str
) -> None:
    cell_id, metric = place
    difference = build(name, **options).cells[cell_id].differences[metric]
    assert difference.ours is not None
    assert difference.verdict == (verdict and VERDICTS[verdict])
    assert difference.is_significant == verdict.endswith("direction")


@pytest.mark.parametrize(
    ("name", "seeds", "metric", "verdict"),
    [("5b", 3, TOP1, "better"), ("4b", 3, "depth.rms", "worse"), ("5b", 1, TOP1, "")],
)
def test_without_a_published_difference_a_verdict_needs_several_runs(
    name: str, seeds: int, metric: str, verdict: str
) -> None:
    difference = build(name, seeds=seeds).cells["byol"].differences[metric]
    assert replace(difference, number=replace(difference.number, paper=None)).verdict == (verdict and VERDICTS[verdict])


@pytest.mark.parametrize("seeds", [2, 3])
def test_two_seeds_give_no_interval_and_no_verdict_but_the_reason(seeds: int) -> None:
    table = build(
        state=lambda cell, seed: "pending" if (cell, seed) == ("simclr", 2) else "done", differences=True, seeds=seeds
    )
    difference = table.cells["byol"].differences[TOP1]
    assert difference.ours == pytest.approx(np.mean(BYOL[:seeds]) - np.mean(SIMCLR[:2]))
    assert (difference.interval, difference.verdict, difference.is_significant) == (None, "", False)
    assert any(TOO_FEW_SEEDS in line for line in legend_lines(table))
    assert (TOO_FEW_SEEDS in table.cells["byol"].conclusion) == difference.is_complete


def test_an_interval_around_zero_has_no_sign() -> None:
    difference = build().cells["byol"].differences[TOP1]
    close = replace(difference.baseline, values={0: 72.2, 1: 72.7, 2: 71.1})
    assert replace(difference, baseline=close).sign == 0
    assert replace(difference, baseline=close).verdict == VERDICTS["inconclusive"]


@pytest.mark.parametrize("fate", ["pending", "failed"])
def test_a_seed_without_a_partner_is_reported_and_kept(fate: str) -> None:
    table = build(state=lambda cell, seed: fate if (cell, seed) == ("simclr", 3) else "done", differences=True, seeds=4)
    truth = stats.ttest_ind(BYOL[:4], SIMCLR[:3], equal_var=False).confidence_interval()
    difference = table.cells["byol"].differences[TOP1]
    assert difference.interval == pytest.approx(tuple(truth))
    assert (difference.is_paired, difference.verdict) == (False, "")
    assert mentions(table.cells["byol"].conclusion, difference.describe_seeds("BYOL"), difference.obstacle)
    assert mentions(difference.describe_seeds("BYOL"), "SimCLR", 1, 3, 4)
    assert not format_difference(difference).endswith("]"), "a remark follows the interval"
    paired = change_cells(table, ["byol"], differences=build(differences=True).cells["byol"].differences)
    assert set(legend_lines(table)) - set(legend_lines(paired)), "the legend explains the remark"


def test_a_diverged_seed_is_reported_and_counts_as_chance() -> None:
    table = build(state=lambda cell, seed: "diverged" if (cell, seed) == ("byol", 1) else "done")
    difference = table.cells["byol"].differences[TOP1]
    assert difference.by_seed[1] == pytest.approx(0.1 - SIMCLR[1])
    assert not difference.verdict
    assert mentions(table.cells["byol"].conclusion, difference.describe_seeds("BYOL"), difference.obstacle)
    assert mentions(difference.describe_seeds("BYOL"), "BYOL", 1, 3)


@pytest.mark.parametrize(
    ("table", "cell", "partner"),
    [
        ("3", "finetune_byol_cifar10", "finetune_simclr_repro_cifar10"),
        ("13", "byol_places365_dtd", "simclr_places365_dtd"),
        ("13", "byol_imagenet_dtd", None),
        ("17", "byol_remove_blur", "simclr_remove_blur"),
        ("17", "simclr_remove_blur", None),
        ("extras", "byol", None),
    ],
)
def test_only_equal_conditions_are_compared(table: str, cell: str, partner: str | None) -> None:
    assert match_baseline_rows(expand_table(table, "imagenet", seeds=1)).get(cell) == partner


@pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")
def test_a_cell_is_compared_with_the_baseline_cell_that_shares_all_its_values(
    write_record: Callable[..., Record],
) -> None:
    grid = ["--grid", "lr=0.1,0.2", "--grid", "weight_decay=1e-6,1e-5", "--seeds", "1"]
    declare(["sweep", "byol", "simclr", *grid, "--baseline", "simclr", "--test", "all", "--name", "grid"])
    finish(write_record, "grid", dict.fromkeys(expand_table("grid", "laptop").cell_ids, 50.0))
    compared = Study("grid").results().dropna(subset="baseline")
    pairs = dict(zip(compared.cell, compared.baseline, strict=True))
    assert len(pairs) == 4
    assert pairs == {cell: cell.replace("byol", "simclr") for cell in pairs}


@pytest.mark.parametrize(
    ("name", "options", "hint"),
    [("5b", {"baseline": "simclrr"}, "'simclr'"), ("5a", {"differences": True}, "--baseline")],
)
def test_mistakes_are_refused(name: str, options: dict[str, Any], hint: str) -> None:
    with pytest.raises(ConfigError, match=hint):
        Study(name, **options)


def test_plus_minus_as_the_standard_deviation() -> None:
    table = build(seeds=5, plus_minus="std")
    assert f"± {np.std(BYOL, ddof=1):.1f}" in format_our_number(table.numbers["byol", TOP1])
    assert write_caption(table) != write_caption(build(seeds=5))


@needs_pdflatex
def test_the_macros_warn_of_a_difference_whose_missing_seed_is_not_mentioned(tmp_path: Path) -> None:
    table = build(state=lambda cell, seed: "failed" if (cell, seed) == ("byol", 2) else "done", differences=True)
    write_table(table, tmp_path)
    text = r"\input{table5b}"
    for macro in ("difference", "interval", "paperdifference", "std"):
        text += rf" \harness{macro}{{5b}}{{byol}}{{top1}} \harness{macro}{{5b}}{{pred_ema_beta1}}{{top1}}"
    preamble = r"\documentclass[twocolumn]{article}\usepackage{adjustbox,amssymb,booktabs,threeparttable}"
    preamble += r"\input{supporting/table5b.numbers}"
    (tmp_path / "main.tex").write_text(rf"{preamble}\begin{{document}}{text}\end{{document}}")
    (warning,) = (line for line in compile_latex(tmp_path / "main.tex").log.splitlines() if "harness Warning" in line)
    assert mentions(warning, "{5b}{byol}{top1}", "BYOL", 1, 3)
