"""Check that the page of a sweep says whether its pretrainings are learning, and shows their pictures."""

from __future__ import annotations

import base64
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.custom_rows import CustomCell
from harness.reporting.page import render_page
from harness.tracking.records import PICTURE_FILE, MetricPoint
from tests.reporting.test_page import read
from tests.support.sample_report import InMemoryResults, sample_report


def test_custom_pretrainings_get_a_diagnosis_and_a_picture(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the rows of a sweep against the states of its runs, and that the papers' tables get no such rows."""
    points = [
        MetricPoint(0, step, {"pretrain.loss": 2 / step, "pretrain.spread": 0.5 / step, "pretrain.effective_rank": 9.0})
        for step in range(1, 11)
    ]
    monkeypatch.setattr(InMemoryResults, "curve", lambda _self, _key: points)
    monkeypatch.setattr(InMemoryResults, "folder", lambda _self, _key: tmp_path)
    (tmp_path / PICTURE_FILE).write_bytes(b"private")
    papers, picture = sample_report(tables=("5b",)), f"data:image/jpeg;base64,{base64.b64encode(b'private').decode()}"
    assert 'id="learning"' not in render_page(papers)
    assert "seed 0, collapsed: spread 0.05, rank 9.0" in read(papers).one("ul", **{"class": "running"}).text

    (expansion,) = papers.expansions
    custom = {cell: CustomCell(cell, cell, cell, "", is_cheapest=True) for cell in expansion.cells[:4]}
    sweep = replace(papers, expansions=(replace(expansion, custom_cells=custom),))
    monkeypatch.setattr("harness.reporting.page.collect_curves", lambda *_: {"tables": {}})
    section = read(sweep).one("section", id="learning")
    rows = [[cell.text for cell in row.all("td")] for row in section.one("tbody").all("tr")]
    numbers = ["2 → 0.2", "0.50 → 0.05", "9.0 → 9.0"]
    # seed 0 of the four cells is done without the flag of a collapse, failed, diverged and running
    assert [row[1:] for row in rows if row[0] == "0"] == [
        [state, *numbers]
        for state in ("learning, but spread has fallen from 0.50 towards a collapse", "diverged", "collapsed")
    ]
    assert {image.attributes["src"] for image in section.all("img")} == {picture}
