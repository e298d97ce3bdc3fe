"""Check the drawn figures: positions of all marks, legibility, and identical files for identical numbers."""

from __future__ import annotations

import itertools
import math
import re
import struct

import matplotlib as mpl
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from matplotlib.colors import to_rgb
from matplotlib.figure import Figure
from matplotlib.text import Text

from harness.reporting.figures.build import build_figure
from harness.reporting.figures.figure_data import FigureData
from harness.reporting.figures.paper_figure import _limits, draw_paper_figure, plan_paper_figure
from harness.reporting.figures.style import MARKERS, MATPLOTLIB_STYLE, PALETTE, render_drawing
from harness.reporting.layouts.figure_layout import MAX_COLOURS, MAX_MARKERS, AxisLayout
from harness.reporting.layouts.figure_yaml import figure_ids, read_figure_layout
from tests.support.generated_results import StateRule, always_done, figure_inputs


def _picture(
    figure: str, state: StateRule = always_done, profile: str = "imagenet", like_paper: bool = True
) -> FigureData:
    return build_figure(read_figure_layout(figure)[0], *figure_inputs([figure], profile, state, like_paper))


def _drawn(shown: FigureData) -> Figure:
    with mpl.style.context(["default", MATPLOTLIB_STYLE]):
        figure = draw_paper_figure(shown)
        figure.draw_without_rendering()  # places the texts of the legend, as saving does
    return figure


@pytest.fixture(scope="module", params=figure_ids())
def drawn(request: pytest.FixtureRequest) -> tuple[FigureData, Figure]:
    """Return each figure in turn, drawn with missing points, unfinished seeds and numbers far from the paper's."""
    states = {0: "done", 1: "running", 2: "pending"}
    shown = _picture(
        request.param, lambda cell, seed: "done" if len(cell) % 2 else states[seed], "laptop", like_paper=False
    )
    return shown, _drawn(shown)


def test_marks_have_the_coordinates_of_the_data(drawn: tuple[FigureData, Figure]) -> None:
    """Check that markers and curves in the figure have the coordinates of the data."""
    shown, figure = drawn
    for axes, panel in zip(figure.axes, shown.panels, strict=True):
        lines = [line for line in axes.get_lines() if not line.get_label().startswith("_")]
        wanted = [trace for trace in panel.traces if trace.has_values and trace.form in ("points", "curve")]
        assert [line.get_label() for line in lines] == [f"{trace.series}, {trace.side}" for trace in wanted]
        for line, trace in zip(lines, wanted, strict=True):
            data = [(mark.x, math.nan if mark.y is None else mark.y) for mark in trace.points]
            np.testing.assert_array_equal(line.get_xydata(), data)


def test_no_caption_is_drawn_in(drawn: tuple[FigureData, Figure]) -> None:
    """Check that a picture has no text outside its panels and its legend, because a paper sets its own caption."""
    assert drawn[1].texts == []


def test_a_ring_is_wide_where_it_has_many_images() -> None:
    """Check that the sectors of a ring lie at their angles, with widths that grow as the root of their images."""
    few, many, following, *_ = _drawn(_picture("raft3")).axes[0].patches
    assert [(sector.theta1, sector.theta2) for sector in (few, many)] == [(0, 120), (240, 360)]
    assert many.width / few.width == pytest.approx(math.sqrt(3))
    assert few.center == many.center != following.center


def test_our_points_are_filled_and_the_paper_s_hollow() -> None:
    """Check that our points are filled and the paper's hollow, so that colour is not needed to distinguish them."""
    axes = _drawn(_picture("3a")).axes[0]
    markers = {line.get_label(): line for line in axes.get_lines() if line.get_label().startswith("BYOL")}
    assert to_rgb(markers["BYOL, paper"].get_markerfacecolor()) == (1, 1, 1)
    assert to_rgb(markers["BYOL, ours"].get_markerfacecolor()) == to_rgb(PALETTE[0])
    # the paper's markers are larger, so that they remain visible behind ours
    assert markers["BYOL, paper"].get_markersize() > markers["BYOL, ours"].get_markersize() + 1
    joined = [line.get_linestyle() for line in axes.get_lines() if line.get_label().startswith("_")]
    assert joined == ["--", "-", "--", "-"]


def test_bands_show_the_range_of_the_seeds() -> None:
    """Check that the band around a curve shows the range of the seeds, and that a single seed has no band."""
    shown = _picture("7")
    trace = next(trace for trace in shown.panels[0].traces if trace.form == "curve")
    edges = _drawn(shown).axes[0].collections[0].get_paths()[0].vertices
    for mark in trace.points:
        at = edges[np.isclose(edges[:, 0], mark.x)][:, 1]
        assert (at.min(), at.max()) == (pytest.approx(mark.low), pytest.approx(mark.high))
    alone = _picture("7", lambda _cell, seed: "pending" if seed else "done")
    assert not _drawn(alone).axes[0].collections


def test_a_missing_point_interrupts_the_line() -> None:
    """Check that lines are interrupted at missing points, and skip points marked as `apart` in the figure's file."""
    axes = _drawn(_picture("3a", lambda cell, _: "pending" if cell == "byol_512" else "done")).axes[0]
    ours = next(line for line in axes.get_lines() if line.get_linestyle() == "-")
    assert np.isnan(ours.get_ydata()).tolist() == [False, False, False, True, False, False]
    supervised = [line for line in _drawn(_picture("1")).axes[0].get_lines() if line.get_linestyle() == "--"][1]
    assert 250 not in supervised.get_xdata()
    assert len(supervised.get_xdata()) == 3


def _lightness(colour: str) -> float:
    """Return the CIE lightness L* of a colour: 0 is black, 100 white."""
    linear = [c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in to_rgb(colour)]
    y = float(np.dot([0.2126, 0.7152, 0.0722], linear))
    return 116 * y ** (1 / 3) - 16 if y > 0.008856 else 903.3 * y


# Matrices that turn linear RGB into the colours seen without long-wave (protan) or middle-wave (deutan) cones of the
# eye (Viénot, Brettel and Mollon 1999).
BLIND = {
    "protan": [[0.11238, 0.88762, 0], [0.11238, 0.88762, 0], [0.00401, -0.00401, 1]],
    "deutan": [[0.29275, 0.70725, 0], [0.29275, 0.70725, 0], [-0.02234, 0.02234, 1]],
}


def test_colours_can_be_distinguished_by_everyone() -> None:
    """Check that colours can be distinguished in greyscale and by colour-blind readers."""
    assert len(PALETTE) == MAX_COLOURS
    assert len(set(MARKERS)) == MAX_MARKERS
    for one, two in itertools.combinations([*PALETTE, "#ffffff"], 2):
        assert abs(_lightness(one) - _lightness(two)) > 18
        for matrix in BLIND.values():
            seen = [
                np.clip(np.array(matrix) @ (np.array(to_rgb(colour)) ** 2.2), 0, 1) ** (1 / 2.2)
                for colour in (one, two)
            ]
            assert np.linalg.norm(seen[0] - seen[1]) > 0.2


def _texts(figure: Figure) -> list[Text]:
    """Return all visible texts of a figure, without labels of ticks beyond the axis limits, which are not drawn."""
    ticks = []
    for axes in figure.axes:
        for axis in (axes.xaxis, axes.yaxis):
            low, high = sorted(axis.get_view_interval())
            inside = [tick for tick in axis.get_major_ticks() if low <= tick.get_loc() <= high]
            ticks += [tick.label1 for tick in inside]
        ticks += [axes.xaxis.label, axes.yaxis.label, axes.title, axes._left_title, *axes.texts]
    legend = [text for one in figure.legends for text in one.get_texts()]
    return [text for text in (*figure.texts, *legend, *ticks) if text.get_text()]


def test_no_text_overlaps_another(drawn: tuple[FigureData, Figure]) -> None:
    """Check that no text overlaps another text or extends beyond the edge of the figure."""
    boxes = [(text.get_text(), text.get_window_extent()) for text in _texts(drawn[1])]
    page = drawn[1].bbox
    for text, box in boxes:
        assert (page.x0 <= box.x0) & (box.x1 <= page.x1) & (page.y0 <= box.y0) & (box.y1 <= page.y1), text
    for (one, first), (two, second) in itertools.combinations(boxes, 2):
        across = min(first.x1, second.x1) - max(first.x0, second.x0)
        up = min(first.y1, second.y1) - max(first.y0, second.y0)
        assert not (across > 2 and up > 2), (one, two)  # overlaps of up to 2 pixels (0.17 mm) are accepted


ENDS = st.floats(0.001, 1e6)


@given(
    scale=st.sampled_from(["linear", "log", "log2"]),
    ends=st.one_of(st.none(), st.tuples(ENDS, ENDS).filter(lambda two: two[0] != two[1])),
    numbers=st.lists(ENDS, max_size=5),
)
def test_axes_include_all_numbers(scale: str, ends: tuple[float, float] | None, numbers: list[float]) -> None:
    """Check that axes include all numbers and the paper's range, and increase or decrease as in the paper."""
    limits = _limits(AxisLayout(title="", scale=scale, range=ends), numbers)  # type: ignore[arg-type]
    if limits is None:
        assert not numbers
        assert ends is None
        return
    assert (limits[0] < limits[1]) == (ends is None or ends[0] < ends[1])
    for number in (*numbers, *(ends or ())):
        assert min(limits) * (1 - 1e-9) <= number <= max(limits) * (1 + 1e-9)
    if ends is not None and all(min(ends) <= number <= max(ends) for number in numbers):
        assert limits == pytest.approx(ends)


def test_equal_numbers_give_equal_files() -> None:
    """Check that files contain no date, version or user settings, so that equal numbers give equal files."""
    layout = read_figure_layout("3a")[0]
    shown = plan_paper_figure(layout, *figure_inputs(["3a"]))
    first = render_drawing(shown)
    with mpl.rc_context({"font.size": 20, "axes.facecolor": "red", "svg.hashsalt": "other", "figure.dpi": 50}):
        assert render_drawing(shown) == first
    svg = first["svg"].decode()
    assert not re.search(r"<dc:|<metadata|\b20\d\d-\d\d|<text", svg)
    assert "http" not in re.sub(r'"http://www\.w3\.org/[^"]*"|"-//W3C[^"]*"\s*"[^"]*"', "", svg)
    assert _chunks(first["png"]) == {"IHDR", "pHYs", "IDAT", "IEND"}
    changed = plan_paper_figure(layout, *figure_inputs(["3a"], like_paper=True))
    assert render_drawing(changed, ["svg"])["svg"] != first["svg"]


def _chunks(png: bytes) -> set[str]:
    kinds, at = set(), 8
    while at < len(png):
        (length,) = struct.unpack(">I", png[at : at + 4])
        kinds.add(png[at + 4 : at + 8].decode())
        at += length + 12
    return kinds
