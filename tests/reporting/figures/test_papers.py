"""Test the figures of the papers with generated results."""

import io
import math
import re
from collections.abc import Callable, Collection
from dataclasses import replace
from functools import cache
from pathlib import Path
from statistics import mean, stdev
from typing import Any

import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure

from harness.reporting.figures.drawing import Drawing, render_drawing, write_drawing
from harness.reporting.figures.paper_figure import draw_paper_figure
from harness.reporting.figures.papers import FIGURES, PARAMETERS, TOP1
from harness.reporting.figures.plotter import Plotter
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.study.output.tables import build_tables
from harness.study.resolved import ResolvedStudy
from harness.study.study import Study
from tests.support.generated_results import (
    POINTS_PER_CURVE,
    GeneratedResultsWithRecords,
    always_done,
    generated_curve_value,
    generated_score,
)
from tests.support.latex import compile_latex, needs_pdflatex
from tests.support.reproduction import Reproduction
from tests.support.tiers import soak_except


@cache
def select(figure: str, profile: str = "imagenet", **options: Any) -> ResolvedStudy:
    return Study(f"figure{figure}", profile=profile, **options).resolved


def draw(
    resolved: ResolvedStudy, state: Callable[[str, int], str] = always_done, results: Any = None
) -> Drawing | None:
    results = results or GeneratedResultsWithRecords(resolved.table_specs, state)
    tables = build_tables(resolved, results, PreparedDatasets())
    return draw_paper_figure(resolved.figures[0], tables, resolved.table_specs, results)


def read_points(drawing: Drawing, **equal: object) -> pd.DataFrame:
    points = pd.read_csv(io.StringIO(drawing.csv), dtype={"table": str})
    for column, value in equal.items():
        points = points[points[column] == value]
    return points


@pytest.mark.parametrize("figure", ["3b", "7"], ids=["points", "curves"])
def test_a_caption_counts_only_the_seeds_that_are_drawn(figure: str) -> None:
    drawing = draw(select(figure, seeds=3), state=lambda _, seed: "pending" if seed else "done")
    assert re.findall(r"(\d+) seeds?", drawing.caption) == ["1"]


@cache
def reproduce(figure: str) -> Drawing:
    return draw(select(figure), results=Reproduction(select(figure)))


@pytest.mark.slow
@pytest.mark.parametrize("figure", soak_except(FIGURES, "3b", "raft4"))
def test_a_figure_plans_the_cells_that_it_shows(figure: str) -> None:
    points = read_points(reproduce(figure), of="ours")
    planned = {
        (table_spec.table_id, one.cell_id) for table_spec in select(figure).requested for one in table_spec.cell_seeds
    }
    assert set(zip(points["table"], points["cell"], strict=True)) == planned


@pytest.mark.slow
@pytest.mark.parametrize("figure", soak_except([figure for figure in FIGURES if figure != "raft3"], "3b", "raft4"))
def test_the_lines_have_the_values_of_the_csv_file(figure: str) -> None:
    drawing = reproduce(figure)
    lines = [line.get_xydata() for axes in drawing.picture.axes for line in axes.lines]
    drawn = pd.DataFrame(np.concatenate(lines), columns=["x", "y"]).dropna()
    listed = read_points(drawing).dropna(subset="y")
    assert sorted(drawn["y"]) == pytest.approx(sorted(listed["y"]))
    assert sorted(drawn["x"]) == pytest.approx(sorted(listed["x"]))


@pytest.mark.slow
@pytest.mark.parametrize("figure", ["raft4", "raft5"])
def test_the_uniformity_of_projections_is_never_drawn(figure: str) -> None:
    resolved = select(figure, seeds=1)
    results = GeneratedResultsWithRecords(resolved.table_specs)
    for key, record in results.records.items():
        for metrics in (record.results, *(point.metrics for point in results.curve(key))):
            metrics.pop("pretrain.representation_uniform", None)
            metrics["pretrain.uniform"] = -2.4
    drawing = draw(resolved, results=results)
    ours = read_points(drawing, of="ours")
    assert ours["y"].isna().equals(ours["y_title"] == "Uniform loss")


def test_the_published_points_of_figure_3b_are_differences_within_a_method() -> None:
    points = read_points(reproduce("3b"), of="paper", x=4)
    assert list(points["y"]) == pytest.approx([59.4 - 72.5, 40.3 - 67.9])


@pytest.mark.slow
@pytest.mark.parametrize("figure", soak_except(FIGURES, "3b", "raft4"))
def test_every_value_of_the_csv_file_has_its_labels(figure: str) -> None:
    points = read_points(reproduce(figure)).dropna(subset="y")
    assert points[["series", "row", "x_title", "y_title"]].notna().all(axis=None)


@pytest.mark.slow
def test_figure_6_names_the_network_below_each_point() -> None:
    drawing = reproduce("6")
    names = [label.get_text().split() for label in drawing.picture.axes[0].get_xticklabels()]
    points = read_points(drawing, of="paper", series="BYOL")
    published = {(names[x][0], names[x][1][0]): y for x, y in zip(points["x"], points["y"], strict=True)}
    assert len(published) == 12
    assert (published["50", "4"], published["200", "2"]) == (78.6, 79.6)


@pytest.mark.slow
def test_the_numbers_of_parameters_are_those_of_table_9() -> None:
    rows = select("6").layouts["9"].rows
    printed = {row["cells"]["byol"].removeprefix("byol_"): row["weights"] for row in rows}
    assert printed == {network: f"{millions}M" for network, millions in PARAMETERS.items()}


@pytest.mark.parametrize("plus_minus", ["range", "std"])
def test_an_error_bar_spans_the_seeds_or_one_standard_deviation(plus_minus: str) -> None:
    scores = [generated_score("byol_128", TOP1, seed) for seed in range(3)]
    baseline = mean(generated_score("byol_4096", TOP1, seed) for seed in range(3))
    ends = [min(scores), max(scores)]
    if plus_minus == "std":
        ends = [mean(scores) - stdev(scores), mean(scores) + stdev(scores)]
    drawing = draw(select("3a", plus_minus=plus_minus))
    _, of_byol, *_ = drawing.picture.axes[0].collections
    (_, low), (_, high) = of_byol.get_segments()[-1]
    assert [baseline + low, baseline + high] == pytest.approx(ends)
    assert (drawing.caption != reproduce("3a").caption) == (plus_minus == "std")


@pytest.mark.slow
def test_a_figure_says_which_points_are_from_which_dataset() -> None:
    drawing = draw(select("1", "laptop"))
    *_, ours, published = (text.get_text() for text in drawing.picture.legends[0].get_texts())
    assert "digits" in ours
    assert "ImageNet" in published
    assert drawing.caption.index("digits") < drawing.caption.index("ImageNet")


@pytest.mark.slow
def test_a_missing_point_interrupts_its_line_and_a_missing_baseline_leaves_none() -> None:
    drawing = draw(select("3a"), lambda cell, _: "pending" if cell in ("byol_512", "simclr_4096") else "done")
    (line,) = (line for line in drawing.picture.axes[0].lines if line.get_linestyle() == "-")
    assert [x for x, y in line.get_xydata() if math.isnan(y)] == [512]
    assert "512, BYOL" in drawing.notes[0]


def test_a_difference_has_the_marks_of_its_baseline() -> None:
    drawing = draw(select("3a"), lambda cell, seed: "diverged" if (cell, seed) == ("byol_4096", 0) else "done")
    assert read_points(drawing, of="ours").groupby("series")["diverged"].sum().tolist() == [6, 0]


def test_the_mean_of_a_curve_ends_with_its_shortest_seed_and_the_others_go_on() -> None:
    drawing = draw(select("7", "laptop", seeds=3), lambda _, seed: "diverged" if seed == 0 else "done")
    points = read_points(drawing, of="ours", cell="layer", metric="pretrain.projection_norm")
    curve = points[points["form"] == "curve"]
    first = [generated_curve_value("layer", "projection_norm", seed, 0) for seed in range(3)]
    assert len(curve) == POINTS_PER_CURVE // 2
    assert curve[["y", "low", "high"]].iloc[0].tolist() == pytest.approx([mean(first), min(first), max(first)])
    ends = points[points["form"] == "beyond"].groupby("run_keys")["x"].max()
    assert ends.tolist() == pytest.approx([40, 40], abs=0.1)


@pytest.mark.slow
def test_a_value_that_is_not_finite_is_left_out() -> None:
    results = GeneratedResultsWithRecords(select("7", seeds=1).table_specs)
    for key in select("7", seeds=1).table_specs[0].with_cells(["none"]).encoders():
        results.curve(key)[-1].metrics["pretrain.projection_norm"] = math.inf
    points = read_points(draw(select("7", seeds=1), results=results), of="ours", metric="pretrain.projection_norm")
    assert points.groupby("cell")["y"].count().to_dict() == {"batch": 12, "layer": 12, "none": 11}


@pytest.mark.slow
def test_a_published_epoch_is_drawn_at_the_same_fraction_of_a_shorter_training() -> None:
    assert list(read_points(draw(select("7", "laptop")), of="paper")["x"]) == pytest.approx([40 / 3, 40])


@pytest.mark.slow
@pytest.mark.parametrize(("profile", "is_noted"), [("laptop", True), ("imagenet", False)])
def test_a_figure_names_the_points_that_are_one_run(profile: str, is_noted: bool) -> None:
    drawing = draw(select("6", profile))
    assert drawing
    assert any("ResNet-101" in note for note in drawing.notes) == is_noted


@pytest.mark.slow
def test_a_ring_is_wide_where_it_has_many_images() -> None:
    few, many, *_ = reproduce("raft3").picture.axes[0].patches  # the sectors have 1, 0 and 3 images
    assert [few.theta1, many.theta1] == [0, 240]
    assert many.width / few.width == pytest.approx(math.sqrt(3))


@pytest.mark.slow
@pytest.mark.parametrize("state", ["pending", "outdated"])
@pytest.mark.parametrize("figure", soak_except(["3a", "raft3", "raft4"], "3a", "raft3"))
def test_nothing_is_drawn_without_a_current_result(figure: str, state: str) -> None:
    results = GeneratedResultsWithRecords(select(figure).table_specs)
    if state == "pending":
        results.records.clear()
    else:  # made from a run that no longer exists
        results.records = {key: replace(run, inputs={"run:0": "gone"}) for key, run in results.records.items()}
    assert draw(select(figure), results=results) is None


@pytest.mark.slow
def test_equal_numbers_give_equal_files() -> None:
    assert render_drawing(draw(select("3b"))) == render_drawing(draw(select("3b")))


@pytest.mark.slow
@needs_pdflatex
@pytest.mark.parametrize(
    "figures", [["3b", "raft4"], pytest.param(FIGURES, marks=pytest.mark.soak)], ids=["two", "all"]
)
def test_floats_fit_a_paper_in_one_column_and_in_two(tmp_path: Path, figures: Collection[str]) -> None:
    for figure in figures:
        write_drawing(reproduce(figure), tmp_path / "some folder")
    floats = "".join(rf"\input{{some folder/figure{figure}}}\ref{{fig:{figure}}}\clearpage" for figure in figures)
    for option in ("onecolumn", "twocolumn"):
        preamble = rf"\documentclass[{option}]{{article}}\usepackage{{adjustbox,amssymb,booktabs,threeparttable}}"
        (tmp_path / f"{option}.tex").write_text(rf"{preamble}\begin{{document}}{floats}\end{{document}}")
        paper = compile_latex(tmp_path / f"{option}.tex", passes=2)
        assert len(re.findall("Requested size", paper.log)) == len(figures)
        assert not paper.overfull
        assert "Reference `fig" not in paper.log


@pytest.mark.slow
def test_a_label_cannot_be_a_formula_in_the_csv_file() -> None:
    def plot_formula(picture: Figure, plot: Plotter) -> None:
        plot.points(picture.subplots(), "=1+1", "5b", TOP1, {-1.0: "byol"})

    resolved = select("collapse")
    figure = replace(resolved.figures[0], draw=plot_formula)
    points = read_points(draw(replace(resolved, figures=(figure,))))
    assert set(zip(points["series"], points["x"], strict=True)) == {("'=1+1", -1.0)}


def test_a_custom_caption_moves_the_description_into_the_notes() -> None:
    usual = draw(select("3a"))
    drawing = draw(select("3a", caption=r"Mine, as in \cite{mine}"))
    assert usual
    assert drawing
    assert r"\caption{Mine, as in \cite{mine}}" in render_drawing(drawing, [])["tex"].decode()
    assert usual.caption in drawing.notes
