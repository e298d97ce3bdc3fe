"""Check the files that are written for a figure."""

from __future__ import annotations

import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

import harness.reporting.figures.paper_figure
from harness.reporting.figures.write import write_figure
from harness.reporting.layouts.figure_yaml import figure_ids, read_figure_layout
from tests.support.generated_results import figure_inputs


def test_all_figures_of_the_papers_can_be_requested() -> None:
    """Check that every figure of the two papers that shows numbers can be requested."""
    assert figure_ids() == ["1", "3a", "3b", "4", "5", "6", "7", "collapse", "raft3", "raft4", "raft5"]


@pytest.mark.parametrize("figure", ["3b", "raft4"])
def test_the_three_files_are_valid(figure: str, tmp_path: Path) -> None:
    """Check a figure's files: an SVG of column or page width, a PNG at 300 dpi and a CSV, identical if rewritten."""
    tables, curves = figure_inputs([figure], "laptop")
    paths = write_figure(read_figure_layout(figure)[0], tables, curves, tmp_path / "built")
    assert [path.name for path in paths] == [f"figure{figure}.{suffix}" for suffix in ("svg", "png", "csv")]
    assert sorted(path.name for path in (tmp_path / "built").iterdir()) == sorted(path.name for path in paths)
    width = float(str(ET.parse(paths[0]).getroot().get("width")).removesuffix("pt"))
    assert width / 72 == pytest.approx(3.35 if figure == "3b" else 6.9)
    assert int.from_bytes(paths[1].read_bytes()[16:20], "big") == pytest.approx(width / 72 * 300, abs=1)
    assert paths[2].read_text().startswith("figure,panel,series,of,")
    before = [path.read_bytes() for path in paths]
    write_figure(read_figure_layout(figure)[0], tables, curves, tmp_path / "built")
    assert [path.read_bytes() for path in paths] == before


def test_a_failure_keeps_the_old_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a failure while drawing leaves the old files unchanged."""
    tables, curves = figure_inputs(["3a"])
    before = {path: path.read_bytes() for path in write_figure(read_figure_layout("3a")[0], tables, curves, tmp_path)}

    def fail(_: object) -> dict[str, bytes]:
        raise RuntimeError("no canvas")

    monkeypatch.setattr(harness.reporting.figures.paper_figure, "render_paper_figure", fail)
    with pytest.raises(RuntimeError, match="no canvas"):
        write_figure(read_figure_layout("3a")[0], tables, curves, tmp_path)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.slow
def test_a_figure_without_our_numbers_is_not_drawn(tmp_path: Path) -> None:
    """Check that a figure with the paper's numbers alone is not drawn, and that its older files are deleted."""
    for figure in ("5", "7", "raft4"):
        write_figure(read_figure_layout(figure)[0], *figure_inputs([figure]), tmp_path)
        assert len(list(tmp_path.iterdir())) == 3
        tables, curves = figure_inputs([figure], state=lambda *_: "pending")
        assert write_figure(read_figure_layout(figure)[0], tables, curves, tmp_path) == []
        assert not list(tmp_path.iterdir())
