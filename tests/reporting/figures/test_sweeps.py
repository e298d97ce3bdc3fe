"""Test the figures of sweeps and searches."""

import io
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import pandas as pd
import pytest
from matplotlib.axes import Axes
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.config.experiment.labels import UNTRAINED_TITLE
from harness.planning.site import read_site
from harness.reporting.captions import write_caption
from harness.reporting.figures.colours import GREY, choose_colour
from harness.reporting.figures.drawing import Drawing, render_float
from harness.reporting.figures.sweeps import draw_sweep_figure
from harness.reporting.formats.csv_files import render_csv
from harness.study.study import Study
from harness.tracking.records import Record, RunsFolder
from tests.support import CHECKOUT
from tests.support.latex import TWO_COLUMNS, compile_page, needs_pdflatex
from tests.support.messages import mentions
from tests.support.sweeps import declare, expand_named, finish
from tests.support.tiers import soak_except
from tests.support.written_runs import write_compared_accuracy

pytestmark = pytest.mark.usefixtures("outside_checkout", "without_ray", "without_mlflow")
SWEEP = ["sweep", "byol_r50_300ep", "--name", "mine"]
TAU = ["--grid", "objective.tau_base=0.9,0.99"]
Write = Callable[..., Record]


def draw(drawn_figures: list[Figure]) -> Figure:
    """Return the figure of the sweep itself, which is drawn before the figure of its final table."""
    earlier = len(drawn_figures)
    Study("mine").report()
    return drawn_figures[earlier]


def read_lines(panel: Axes) -> list[tuple[object, list[float]]]:
    return [(line.get_color(), list(line.get_ydata())) for line in panel.lines]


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
    runs = read_site().store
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
    write_record: Write, drawn_figures: list[Figure], runs: RunsFolder
) -> None:
    declare(["search", *SWEEP[1:], "--over", "optimizer.base_lr=0.1,0.3,1.0,3.0", "--stop-early"])
    finish(write_record, "mine", {"base_lr0.1": 70.0, "base_lr0.3": 80.0})
    trainings = {one.cell_id: one.encoder for one in expand_table("mine", "laptop").cell_seeds}
    write_record(trainings["base_lr1.0"], "stopped")
    write_compared_accuracy(runs, trainings["base_lr0.3"], 80)
    write_compared_accuracy(runs, trainings["base_lr1.0"], 40)
    write_record(trainings["base_lr3.0"], "diverged")
    (panel,) = draw(drawn_figures).axes
    scored, stopped = panel.lines
    assert panel.get_xscale() == "log"
    assert scored.get_xydata().tolist() == [[0.1, 70], [0.3, 80], [3, 10]]
    assert list(stopped.get_xdata()) == [1]
    assert [(text.get_text(), text.xy) for text in panel.texts] == [("‡", (3, 10))]


def report_drawing(name: str = "mine") -> Drawing:
    drawing = draw_sweep_figure(Study(name).report().tables[name])
    assert drawing
    return drawing


def write_scores(write_record: Write, scores: Mapping[str, Sequence[float]]) -> None:
    """Record these validation scores for the first seeds of each cell, and leave the other seeds unfinished."""
    for one in expand_named("mine").cell_seeds:
        if one.seed < len(scores.get(one.cell_id, ())):
            score = scores[one.cell_id][one.seed]
            selection = {"metric": one.validation_metric, "candidates": ["a"], "chosen": "a", "scores": [score]}
            write_record(one.encoder, "done")
            write_record(one.evaluation, "done", results={one.test_metric: score}, selection=selection)


def finish_all(write_record: Write) -> None:
    cells = expand_named("mine").cell_ids
    finish(write_record, "mine", {cell: 50.0 + place for place, cell in enumerate(cells)})


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_an_unfinished_figure_counts_the_seeds_that_it_has_and_draws_their_range(write_record: Write) -> None:
    declare([*SWEEP, "--grid", "objective.tau_base=0.5,0.9,0.99", "--seeds", "5"])
    write_scores(write_record, {"tau_base0.5": [100, 99, 71], "tau_base0.9": [60, 61, 65]})
    drawing = report_drawing()
    bars = drawing.picture.axes[0].collections[0].get_segments()
    assert [bar[:, 1].tolist() for bar in bars] == [[71, 100], [60, 65]]
    assert re.findall(r"(\d+) seeds", drawing.caption) == ["3"]
    partial, absent = drawing.notes
    assert mentions(partial, 0.5, 0.9, 3, 5)
    assert mentions(absent, 0.99)


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_paired_settings_share_an_axis_that_shows_them_all(write_record: Write) -> None:
    paired = ["--paired", "schedule.epochs=4,4,8", "--paired", "objective.tau_base=0.5,0.9,0.99"]
    declare([*SWEEP, "--method", "simclr_r50_300ep", *paired])
    finish_all(write_record)
    (panel,) = report_drawing().picture.axes
    assert mentions(panel.get_xlabel(), "Epochs", "τ")
    ticks = [re.findall(r"[\d.]+", label.get_text()) for label in panel.get_xticklabels()]
    assert ticks == [["4", "0.5"], ["4", "0.9"], ["8", "0.99"]]
    byol, simclr, _ = panel.lines
    assert list(byol.get_xdata()) == list(simclr.get_xdata()) == [0, 1, 2]
    first, second, third = simclr.get_ydata()
    assert first == second != third, "SimCLR has no τ, so the first two points are one run"


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_panel_slices_through_each_winner_and_shows_a_method_without_its_setting_as_a_level(
    write_record: Write,
) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep", *TAU, "--grid", "schedule.epochs=4,8", "--seeds", "2"])
    byol = {"tau_base0.9-epochs4": 10.0, "tau_base0.9-epochs8": 20.0, "tau_base0.99-epochs4": 40.0}
    others = {"simclr_r50_300ep-epochs4": 50.0, "simclr_r50_300ep-epochs8": 60.0, "untrained": 5.0}
    finish(write_record, "mine", byol | {"tau_base0.99-epochs8": 30.0} | others)
    drawing = report_drawing()
    of_tau, of_epochs = drawing.picture.axes
    blue, orange = choose_colour("BYOL"), choose_colour("SimCLR")
    assert read_lines(of_tau) == [(blue, [10.5, 40.5]), (orange, [60.5, 60.5]), (GREY, [5.5, 5.5])]
    assert read_lines(of_epochs) == [(blue, [40.5, 30.5]), (orange, [50.5, 60.5]), (GREY, [5.5, 5.5])]
    assert [bar[:, 1].tolist() for bar in of_tau.collections[0].get_segments()] == [[10, 11], [40, 41]]
    assert [(band.get_y(), band.get_height()) for band in of_tau.patches] == [(60, 1), (5, 1)]
    assert len(read_legend(drawing.picture)) == 4
    assert mentions(drawing.notes[0], "τ_base", "SimCLR")
    assert mentions(drawing.notes[1], 0.99, 4, 8)


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_search_shows_the_best_trial_of_a_method_in_the_panel_of_a_setting_that_it_lacks(write_record: Write) -> None:
    ranges = ["--over", "optimizer.base_lr=log:0.1:1", "--over", "objective.tau_base=linear:0.5:0.9"]
    declare(["search", *SWEEP[1:], "--method", "simclr_r50_300ep", *ranges, "--trials", "2"])
    finish_all(write_record)
    *_, of_tau = report_drawing().picture.axes
    assert (choose_colour("SimCLR"), [53, 53]) in read_lines(of_tau)


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_slice_has_a_result_and_its_notes_name_only_what_it_shows(write_record: Write) -> None:
    declare([*SWEEP, "--grid", "optimizer.base_lr=0.1,0.3", *TAU, "--grid", "schedule.epochs=4,8"])
    first, *others, last = expand_named("mine").trained_cells
    finish(write_record, "mine", {last.id: 60.0})
    assert [panel.lines[0].get_ydata()[1] for panel in report_drawing().picture.axes] == [60, 60, 60]

    finish(write_record, "mine", {cell.id: 50.0 for cell in others})
    write_record(first.encoder, "diverged")  # it differs from the winner in all three settings
    assert "‡" not in "".join(report_drawing().notes)


SHAPES = {
    "ranking": [],
    "one grid": TAU,
    "two grids": [*TAU, "--grid", "schedule.epochs=4,8"],
    "three grids": [*TAU, "--grid", "schedule.epochs=4,8", "--grid", "optimizer.base_lr=0.1,1"],
}


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
@pytest.mark.parametrize("seeds", [1, 2])
@pytest.mark.parametrize("shape", soak_except(SHAPES, "two grids"))
def test_a_caption_promises_only_the_bars_and_bands_that_every_point_has(
    write_record: Write, shape: str, seeds: int
) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep", *SHAPES[shape], "--seeds", str(seeds)])
    finish_all(write_record)
    drawing = report_drawing()
    lines = [line for panel in drawing.picture.axes for line in panel.lines]
    points = sum(len(line.get_xdata()) for line in lines if line.get_marker() != "None")
    levels = sum(line.get_marker() == "None" for line in lines)
    bars = sum(len(own.get_segments()) for panel in drawing.picture.axes for own in panel.collections)
    bands = sum(len(panel.patches) for panel in drawing.picture.axes)
    assert (bars, bands) == ((points, levels) if seeds > 1 else (0, 0))
    assert ("bars" in drawing.caption, "bands" in drawing.caption.lower()) == (bars > 0, bands > 0)


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_sweep_of_a_table_with_an_added_method_draws_only_that_method(write_record: Write) -> None:
    declare(
        ["sweep", "1a", "--method", "raft", "--grid", "optimizer.base_lr=0.1,0.2", "--seeds", "1", "--name", "mine"]
    )
    (requested,) = Study("mine").resolved.requested
    finish(write_record, "mine", dict(zip(requested.cell_ids, (40.0, 60.0), strict=True)))
    (line,) = report_drawing().picture.axes[0].lines
    assert list(line.get_ydata()) == [40, 60]
    assert "| RAFT " in Path("experiments/mine/mine.md").read_text()


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_method_keeps_its_colour_under_any_label(write_record: Write) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep", "--grid", "schedule.epochs=4,8"])
    finish_all(write_record)
    assert main(["report", "mine.best", "--label", "byol_r50_300ep=Ours", "--replace"]) == 0
    colours = [
        [line.get_color() for line in report_drawing(name).picture.axes[0].lines] for name in ("mine", "mine.best")
    ]
    assert colours[0] == colours[1]


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_caption_names_each_evaluation_that_is_shown_with_its_dataset(write_record: Write) -> None:
    declare([*SWEEP, *TAU, "--evaluate", "knn", "--evaluate", "linear_places365"])
    finish_all(write_record)
    table = Study("mine").report().tables["mine"]
    (knn, _), (logistic, dataset) = dict.fromkeys(
        (one.evaluation_config.title, one.evaluation.data.dataset) for one in expand_named("mine").cell_seeds
    )
    assert re.search(f"{knn}.*digits.*{logistic}.*{dataset}", write_caption(table))
    assert write_caption(table).count(dataset) == 1
    caption = report_drawing().caption
    assert knn in caption
    assert logistic not in caption
    assert dataset not in caption


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
@pytest.mark.parametrize("grid", [["--grid", "schedule.epochs=4,8", *TAU], TAU])
def test_a_matrix_has_the_csv_rows_of_the_plain_table(write_record: Write, grid: list[str]) -> None:
    declare([*SWEEP, "--method", "simclr_r50_300ep", *grid])
    finish_all(write_record)
    tables = [Study("mine", matrix=matrix).report().tables["mine"] for matrix in (False, True)]
    plain, matrix = (pd.read_csv(io.StringIO(render_csv(table)), index_col="cell").sort_index() for table in tables)
    pd.testing.assert_frame_equal(matrix.drop(columns="group"), plain)


@pytest.mark.slow
@needs_pdflatex
def test_a_sweep_its_winners_and_its_figure_are_legible_in_two_columns(write_record: Write) -> None:
    grids = ["optimizer.base_lr=0.25,0.5", "optimizer.weight_decay=1.5e-6", "schedule.warmup_epochs=1"]
    options = [f"--grid={grid}" for grid in (*grids, "objective.tau_base=0.996")]
    declare([*SWEEP, "--method", "simclr_r50_300ep", *options, "--seeds", "3"])
    finish_all(write_record)
    Study("mine").report()
    folder = Path("experiments/mine")
    winners = (folder / "mine.best.tex").read_text()
    assert "table*" not in winners
    assert mentions(re.findall(r"\\item .*\. (BYOL: [^;]*)", winners)[0], 0.5, 0.996)
    assert "None" not in winners
    assert "tau" not in re.findall(r"SimCLR with tuned [^(]*", winners)[0]
    paper = compile_page(folder, TWO_COLUMNS, r"\input{mine.best}\input{mine.figure}\input{mine}")
    assert min(paper.table_type_sizes) > 6.8
    assert not paper.overfull

    probe = r"\AddToHook{env/tablenotes/end}{\typeout{NOTES \the\hsize\space OF \the\columnwidth}}"
    (folder / "narrow.tex").write_text(render_float(replace(report_drawing("mine.best"), notes=("A note.",))))
    log = compile_page(folder, TWO_COLUMNS, rf"\input{{mine}}{probe}\input{{narrow}}").log
    ((width, column),) = re.findall(r"NOTES (\S+) OF (\S+)", log)
    assert width == column, "the notes of a figure do not inherit the width of the table before it"


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_a_ranking_shows_the_published_numbers_and_their_source() -> None:
    study = Study("accept-imagenette", source=CHECKOUT / "docs" / "results" / "imagenette.json.gz")
    drawing = draw_sweep_figure(study.report().tables["accept-imagenette"])
    assert drawing
    rings = [line for line in drawing.picture.axes[0].lines if line.get_fillstyle() == "none"]
    assert [line.get_xydata().tolist() for line in rings] == [[[70.5, 0]], [[83.5, 1]]]
    assert "3ea07361" in render_float(drawing)


@pytest.mark.slow
@pytest.mark.usefixtures("drawn_figures")
def test_each_axis_of_a_search_has_the_scale_of_its_range(write_record: Write) -> None:
    ranges = ["lr=log:0.2:0.8", "tau=1-log:0.01:0.04", "weight_decay=linear:0.000001:0.01"]
    declare(["search", *SWEEP[1:], *(f"--over={values}" for values in ranges), "--trials", "8"])
    finish_all(write_record)
    _trials, *panels = report_drawing().picture.axes
    assert [panel.get_xscale() for panel in panels] == ["log", "logit", "linear"]
    for panel in panels:
        left, right = panel.get_xlim()
        assert sum(left <= tick <= right for tick in panel.get_xticks()) >= 2
