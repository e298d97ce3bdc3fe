"""Check that the table `versus` gathers BYOL against SimCLR from what has finished, and asks for no run."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.config.expand import expand_table
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.tables.markdown import render_markdown
from harness.reporting.tables.table import Table
from harness.reporting.tables.write import write_table
from harness.study.report import build_tables
from harness.study.study import Study
from tests.support.generated_results import GeneratedResults, StateRule, always_done
from tests.support.latex import compile_latex, needs_pdflatex


def gather(names: list[str], state: StateRule = always_done) -> Table:
    selection = Study("tableversus", profile="imagenet").selection
    assert not selection.requested
    results = GeneratedResults([expand_table(name, "imagenet") for name in names], state)
    return build_tables(selection, results, PreparedDatasets())["versus"]


def test_only_finished_pairs_stand_beside_the_papers_differences() -> None:
    finished = ("byol", "simclr", "byol_crop_only", "simclr_crop_only", "byol_remove_flip")
    table = gather(["5b", "17"], lambda cell, _: "done" if cell in finished else "pending")
    published = {one.number.cell: one.paper for one in table.differences.values()}
    assert published == pytest.approx({"5b.byol": 72.5 - 69.4, "17.byol_crop_only": 59.4 - 40.3})
    assert len(table.layout.legend) == 2, "the two tables have different SimCLRs"


def test_without_results() -> None:
    assert "no results yet" in render_markdown(gather([]))


@pytest.mark.slow
@needs_pdflatex
def test_many_rows_fit_a_paper(tmp_path: Path) -> None:
    table = gather(["1a", "2a", "3", "4a", "4b", "5b", "8", "13", "16", "17", "fractions"])
    assert len({(row["table"], row["setting"]) for row in table.layout.rows}) == len(table.layout.rows) > 70
    write_table(table, tmp_path)
    (tmp_path / "main.tex").write_text(
        r"\documentclass[twocolumn]{article}\usepackage{booktabs,amssymb}\input{tableversus.numbers}"
        r"\begin{document}\harnessdifference{versus}{16.byol_64}{top1}\input{tableversus}\end{document}"
    )
    assert not compile_latex(tmp_path / "main.tex").overfull
