"""Check the YAML files of figures and the errors for mistakes in them."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.config.expand import declared_cell_ids
from harness.core.errors import ConfigError
from harness.reporting.layouts.figure_yaml import check_references, figure_ids, read_figure_layout
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.specs.metrics import METRICS

GOOD = """figure: t
caption: A test
source: nowhere
panels:
  - x: {title: X, ticks: [1, 2], labels: [a, b]}
    y: {title: Y}
    series:
      - {label: One, table: "16", metric: linear_imagenet.top1, points: [{x: 1, cell: byol_64}, {x: 2}]}
"""


@pytest.fixture
def told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the path for the YAML file of a figure named `t`, in a temporary checkout without other files."""
    (tmp_path / "experiments" / "recipes").mkdir(parents=True)
    (tmp_path / "tables").mkdir()
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "tables" / "figuret.yaml"


@pytest.mark.parametrize("figure", figure_ids())
def test_every_figure_is_valid(figure: str) -> None:
    """Check that the YAML file of every figure is valid, with known metrics, a caption and a source."""
    described, _ = read_figure_layout(figure)
    assert described.figure == figure
    assert {asked.metric for asked in described.cell_references()} <= {*METRICS, None}
    assert described.caption
    assert not described.caption.endswith(".")
    assert "Figure" in described.source


def test_a_label_looks_the_same_in_every_panel() -> None:
    """Check that a label has the same marker in all panels, and shares a colour only if the figure's file says so."""
    looks = read_figure_layout("5")[0].series_styles()
    assert [look.marker for look in looks.values()] == list(range(12))
    assert [look.colour for look in looks.values()] == [2] * 4 + [3] * 3 + [1] * 3 + [0] * 2
    assert list(read_figure_layout("raft5")[0].series_styles()) == ["β = 0.1", "β = 1", "β = 10", "β = 100"]


def test_which_cells_a_figure_needs(told: Path) -> None:
    """Check the list of tables and cells that a figure needs, including cells that serve as baselines."""
    told.write_text(GOOD.replace("points: [", "against: byol_4096, points: [{x: 9, table: 1a, cell: byol}, "))
    described, _ = read_figure_layout("t")
    assert described.table_ids() == ("16", "1a")
    assert [(a.table, a.cell) for a in described.cell_references()] == [
        ("16", "byol_4096"),
        ("1a", "byol"),
        ("16", "byol_64"),
    ]


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("figure: t", "figure: u", "tables/figuret.yaml:1: figure: is 'u' in the file of figure t"),
        ("labels: [a, b]", "labels: [a]", "tables/figuret.yaml:5: panels[0].x.labels: must be one label per tick"),
        ("    series:", "    curves:", "tables/figuret.yaml:8: panels[0].curves[0].points: unknown key 'points'"),
        (
            "imagenet.top1",
            "imagenet.top2",
            "figuret.yaml:8: panels[0].series[0].points[0]: unknown metric 'linear_imagenet.top2'; did",
        ),
        ("source: nowhere", "source: nowhere\nlegend: [Two]", "legend: must be these labels in some order: One"),
        ("cell: byol_64", "cel: byol_64", "unknown key 'cel'; did you mean 'cell'?"),
        ("{x: 1,", "{x: one,", "must be a number, not the text 'one'"),
        ("    series:", "    series: []\n    old:", "unknown key 'old'"),
    ],
)
def test_mistakes_are_reported_with_their_line(told: Path, old: str, new: str, said: str) -> None:
    """Check that a mistake in the YAML file of a figure gives a one-sentence error with file, line and remedy."""
    assert old in GOOD
    told.write_text(GOOD.replace(old, new))
    with pytest.raises(ConfigError) as error:
        read_figure_layout("t")
    assert said in str(error.value)


def test_too_many_colours_are_refused(told: Path) -> None:
    """Check that more labels or colours than can be distinguished are refused."""
    series = GOOD.splitlines()[-1]
    told.write_text(GOOD + "".join(f"{series.replace('One', f'More {n}')}\n" for n in range(4)))
    with pytest.raises(ConfigError, match="at most 12 labels in 4 colours can be told apart"):
        read_figure_layout("t")
    told.write_text(GOOD.replace("One", "One, colour: c") + f"{series.replace('One', 'Two, colour: c')}\n")
    assert [look.colour for look in read_figure_layout("t")[0].series_styles().values()] == [2, 2]


def test_an_empty_panel_is_refused(told: Path) -> None:
    """Check that a panel without series or curves is refused."""
    told.write_text(GOOD.split("    series:", maxsplit=1)[0])
    with pytest.raises(ConfigError, match=r"panels\[0\]: must have either series or curves"):
        read_figure_layout("t")


def test_an_unknown_table_or_cell_is_reported() -> None:
    """Check that an unknown table or cell in a figure's file is reported with its line."""
    other = read_table_layout("20", declared_cell_ids("20"))
    with pytest.raises(ConfigError, match=r"tables/figure3b.yaml:\d+: .*: unknown table '17'"):
        check_references(*read_figure_layout("3b"), {"20": other})
    with pytest.raises(ConfigError, match=r"figure3b.yaml:\d+: .*against: unknown cell of table 17 'byol_baseline'"):
        check_references(*read_figure_layout("3b"), {"17": other})


@pytest.mark.parametrize("method", ["BYOL", "SimCLR", "Supervised"])
def test_a_method_has_one_colour_in_all_figures(method: str) -> None:
    """Check that the colour of a method does not depend on its place in a legend."""
    styles = [one for figure in figure_ids() for one in read_figure_layout(figure)[0].series_styles().items()]
    colours = [style.colour for label, style in styles if label.split()[0] == method]
    assert len(colours) > len(set(colours)) == 1
