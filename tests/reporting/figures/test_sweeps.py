"""Test the figures of sweeps and searches."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

from harness.config.expansion.expand import expand_table
from harness.config.experiment.labels import UNTRAINED_TITLE
from harness.planning.site import read_site
from harness.reporting.figures.colours import GREY, choose_colour
from harness.study.study import Study
from harness.tracking.records import Record
from tests.support.sweeps import declare, finish
from tests.support.tiers import soak_except

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")
SWEEP = ["sweep", "byol_r50_300ep", "--name", "mine"]
TAU = ["--grid", "objective.tau_base=0.9,0.99"]
Write = Callable[..., Record]


def draw(drawn_figures: list[Figure]) -> Figure:
    """Return the figure of the sweep itself, which is drawn before the figure of its final table."""
    earlier = len(drawn_figures)
    Study("mine").report()
    return drawn_figures[earlier]


def read_legend(figure: Figure) -> list[str]:
    return [text.get_text() for text in figure.legends[0].get_texts()]


@pytest.mark.slow
@pytest.mark.parametrize(("plus_minus", "length"), soak_except([("range", 1), ("std", 2 * 0.5**0.5)], ("range", 1)))
def test_a_ranking_has_the_plus_minus_of_its_table(
    write_record: Write, drawn_figures: list[Figure], plus_minus: str, length: float
) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep", "--seeds", "2", "--plus-minus", plus_minus])
    finish(write_record, "mine", {"byol_r50_300ep": 60.0, "simclr_r50_300ep": 70.0, "untrained": 80.0})
    (panel,) = draw(drawn_figures).axes
    assert [line.get_xydata().tolist() for line in panel.lines] == [[[60.5, 0]], [[70.5, 1]], [[80.5, 2]]]
    assert [line.get_color() for line in panel.lines] == [choose_colour("BYOL"), choose_colour("SimCLR"), GREY]
    (((low, _), (high, _)),) = panel.collections[0].get_segments()
    assert high - low == pytest.approx(length)


@pytest.mark.soak
def test_each_method_has_a_line_in_its_colour(write_record: Write, drawn_figures: list[Figure]) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep", "--grid", "schedule.epochs=4,8"])
    cells = ["epochs4", "epochs8", "simclr_r50_300ep-epochs4", "simclr_r50_300ep-epochs8"]
    finish(write_record, "mine", {cell: 50.0 + place for place, cell in enumerate(cells)})
    lines = [(line.get_color(), list(line.get_ydata())) for line in draw(drawn_figures).axes[0].lines]
    assert lines == [(choose_colour("BYOL"), [50, 51]), (choose_colour("SimCLR"), [52, 53])]


@pytest.mark.slow
@pytest.mark.parametrize("shape", soak_except([[], ["--matrix"]], []))
def test_two_settings_get_a_line_for_each_value_of_the_second(
    write_record: Write, drawn_figures: list[Figure], shape: list[str]
) -> None:
    declare([*SWEEP, "--grid", "objective.beta=0,1", "--grid", "objective.temperature=0.1,0.3", *shape])
    finish(write_record, "mine", {"beta0": 50.0, "beta1-temperature0.1": 51.0, "beta1-temperature0.3": 53.0})
    figure = draw(drawn_figures)
    assert read_legend(figure) == ["temperature 0.1", "temperature 0.3"]
    assert [line.get_xydata().tolist() for line in figure.axes[0].lines] == [[[0, 50], [1, 51]], [[0, 50], [1, 53]]]


@pytest.mark.soak
def test_a_few_values_that_would_crowd_get_equal_distances(write_record: Write, drawn_figures: list[Figure]) -> None:
    declare([*SWEEP, "--grid", "objective.tau_base=0,0.9,0.99,1"])
    finish(write_record, "mine", {"tau_base0": 50.0, "tau_base1": 51.0})
    (panel,) = draw(drawn_figures).axes
    assert [label.get_text() for label in panel.get_xticklabels()] == ["0", "0.9", "0.99", "1"]
    assert list(panel.lines[0].get_xdata()) == [0, 1, 2, 3]


@pytest.mark.slow
def test_baselines_are_lines_and_an_unknown_formula_is_drawn_as_text(
    write_record: Write, drawn_figures: list[Figure]
) -> None:
    Path("mine.yaml").write_text(
        "cells: [{id: byol}, {id: baseline, method: simclr}]\nlabels: {baseline: $\\x$, objective.tau_base: $\\y$}\n"
    )
    declare(["sweep", "mine.yaml", *TAU, "--name", "mine"])
    finish(
        write_record, "mine", {"byol-tau_base0.9": 60.0, "byol-tau_base0.99": 70.0, "baseline": 65.0, "untrained": 40.0}
    )
    figure = draw(drawn_figures)
    figure.draw_without_rendering()
    (panel,) = figure.axes
    assert [list(line.get_ydata()) for line in panel.lines] == [[60, 70], [65, 65], [40, 40]]
    assert read_legend(figure) == ["BYOL", r"\$\x\$: 65.0", f"{UNTRAINED_TITLE}: 40.0"]
    assert not figure.legends[0].get_window_extent().overlaps(panel.get_tightbbox())


@pytest.mark.slow
def test_a_baseline_has_a_band_and_each_swept_value_a_colour_on_the_page(
    write_record: Write, drawn_figures: list[Figure]
) -> None:
    declare([*SWEEP, *TAU, "--method", "simclr", "--seeds", "2"])
    finish(write_record, "mine", {"tau_base0.9": 60.0, "tau_base0.99": 70.0, "simclr": 65.0})
    runs = read_site().runs
    for key in expand_table("mine", "laptop").with_cells(["tau_base0.9", "tau_base0.99", "simclr"]).encoders():
        runs.metric_log(key).append(1, {"pretrain.loss": 1.0})
    (band,) = draw(drawn_figures).axes[0].patches
    assert (band.get_y(), band.get_height()) == (65, 1)
    assert to_hex(band.get_facecolor()) == choose_colour("SimCLR")
    page = Path("experiments/mine/index.html").read_text()
    simclr, *swept = re.findall(r'"colour":"(#\w+)"', page)
    assert simclr == choose_colour("SimCLR")
    assert len({simclr, *swept}) == 3


@pytest.mark.slow
def test_a_search_shows_stopped_trials_without_a_score_and_marks_diverged_ones(
    write_record: Write, drawn_figures: list[Figure]
) -> None:
    declare(["search", *SWEEP[1:], "--over", "optimizer.base_lr=0.1,0.3,1.0,3.0", "--stop-early"])
    finish(write_record, "mine", {"base_lr0.1": 70.0, "base_lr0.3": 80.0})
    trainings = {one.cell: one.encoder for one in expand_table("mine", "laptop").cell_seeds}
    write_record(trainings["base_lr1.0"], "stopped")
    write_record(trainings["base_lr3.0"], "diverged")
    (panel,) = draw(drawn_figures).axes
    scored, stopped = panel.lines
    assert panel.get_xscale() == "log"
    assert scored.get_xydata().tolist() == [[0.1, 70], [0.3, 80], [3, 10]]
    assert list(stopped.get_xdata()) == [1]
    assert [(text.get_text(), text.xy) for text in panel.texts] == [("‡", (3, 10))]
