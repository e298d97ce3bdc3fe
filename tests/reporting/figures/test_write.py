"""Check the files that are written for a figure."""

from __future__ import annotations

import re
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

import harness.reporting.figures.paper_figure
from harness.reporting.figures.write import write_figure
from harness.reporting.layouts.figure_yaml import figure_ids, read_figure_layout
from tests.support.generated_results import figure_inputs
from tests.support.latex import compile_latex, needs_pdflatex


def test_all_figures_of_the_papers_can_be_requested() -> None:
    """Check that every figure of the two papers that shows numbers can be requested."""
    assert figure_ids() == ["1", "3a", "3b", "4", "5", "6", "7", "collapse", "raft3", "raft4", "raft5"]


@pytest.mark.variants
@pytest.mark.parametrize("figure", ["3b", "raft4"])
def test_the_files_are_valid(figure: str, tmp_path: Path) -> None:
    """Check a figure's files: their width, a PNG at 300 dpi and a vector PDF, identical if rewritten."""
    tables, curves = figure_inputs([figure], "laptop")
    paths = write_figure(read_figure_layout(figure)[0], tables, curves, tmp_path / "built").paths
    assert [path.name for path in paths] == [
        f"figure{figure}.{suffix}" for suffix in ("svg", "png", "pdf", "tex", "csv")
    ]
    assert set((tmp_path / "built").iterdir()) == {*paths, tmp_path / "built" / "harness.bib"}
    width = float(str(ET.parse(paths[0]).getroot().get("width")).removesuffix("pt"))
    assert width / 72 == pytest.approx(3.35 if figure == "3b" else 6.9)
    assert int.from_bytes(paths[1].read_bytes()[16:20], "big") == pytest.approx(width / 72 * 300, abs=1)
    assert f"/MediaBox [ 0 0 {width:g} ".encode() in paths[2].read_bytes()
    assert not re.search(rb"/Subtype /(Image|Type3)", paths[2].read_bytes())
    assert paths[4].read_text().startswith("figure,panel,series,of,")
    before = [path.read_bytes() for path in paths]
    write_figure(read_figure_layout(figure)[0], tables, curves, tmp_path / "built")
    assert [path.read_bytes() for path in paths] == before


def test_a_failure_keeps_the_old_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a failure while drawing leaves the old files unchanged."""
    tables, curves = figure_inputs(["3a"])
    write_figure(read_figure_layout("3a")[0], tables, curves, tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}

    def fail(_: object) -> dict[str, bytes]:
        raise RuntimeError("no canvas")

    monkeypatch.setattr(harness.reporting.figures.paper_figure, "draw_paper_figure", fail)
    with pytest.raises(RuntimeError, match="no canvas"):
        write_figure(read_figure_layout("3a")[0], tables, curves, tmp_path)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.slow
def test_a_figure_without_our_numbers_is_not_drawn(tmp_path: Path) -> None:
    """Check that a figure with the paper's numbers alone is not drawn, and that its older files are deleted."""
    for figure in ("5", "7", "raft4"):
        write_figure(read_figure_layout(figure)[0], *figure_inputs([figure]), tmp_path)
        assert len(list(tmp_path.glob("figure*"))) == 5
        tables, curves = figure_inputs([figure], state=lambda *_: "pending")
        assert write_figure(read_figure_layout(figure)[0], tables, curves, tmp_path) is None
        assert not list(tmp_path.glob("figure*"))


@pytest.mark.slow
@needs_pdflatex
def test_floats_fit_a_paper_in_two_columns(tmp_path: Path) -> None:
    """Check that unedited floats find their pictures in another folder, and take one column or both as they need."""
    for figure in ("3a", "7"):
        write_figure(read_figure_layout(figure)[0], *figure_inputs([figure], "laptop"), tmp_path / "some folder")
    (tmp_path / "main.tex").write_text(
        r"\documentclass[twocolumn]{article}\usepackage{graphicx,amssymb}\begin{document}"
        r"\input{some folder/figure3a}\input{some folder/figure7}\ref{fig:3a}\end{document}"
    )
    paper = compile_latex(tmp_path / "main.tex", passes=2)
    widths = [float(width) for width in re.findall(r"Requested size: ([\d.]+)pt", paper.log)]
    assert widths == pytest.approx([229.5, 469], abs=0.1), "the widths of a column and of the text in `article`"
    assert not paper.overfull
    assert "Reference `fig" not in paper.log
