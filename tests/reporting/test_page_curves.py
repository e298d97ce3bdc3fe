"""Check which learning curves the page offers."""

from __future__ import annotations

import pytest

from harness.reporting.colours import choose_colour
from harness.reporting.page_runs import CURVE_TITLES, collect_curves
from harness.tracking.records import MetricPoint
from tests.support.sample_report import InMemoryResults, sample_report


def test_terms_of_a_loss_get_curves(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a term which a method reports is offered with its values, and the scale of float16 is not."""
    metrics = {"pretrain.loss": 3.0, "pretrain.term_variance": 0.25, "pretrain.loss_scale": 8.0}
    monkeypatch.setattr(
        InMemoryResults, "curve", lambda _self, _key: [MetricPoint(0, step, metrics) for step in (1, 2)]
    )
    report = sample_report(tables=("5b",))
    curves = collect_curves(report.tables, report.expansions, report.results)
    assert curves["titles"] == [*CURVE_TITLES.values(), "Term of the loss: variance"]
    assert {lines["Term of the loss: variance"][1] for lines in curves["lines"].values()} == {"0.25 0.25"}


def test_a_method_keeps_its_colour_in_a_table_of_settings() -> None:
    report = sample_report(tables=("16",))
    cells = collect_curves(report.tables, report.expansions, report.results)["cells"]
    colours = {(cell.partition("_")[0], entry["colour"]) for cell, entry in cells.items()}
    assert colours == {("16:byol", choose_colour("BYOL")), ("16:simclr", choose_colour("SimCLR"))}
