"""Check the figure that shows our numbers against the paper's, and its place on the page."""

from __future__ import annotations

import csv
from dataclasses import replace
from pathlib import Path

import pytest

from harness.reporting.figures.agreement_figure import plan_agreement_figure, rank_tables
from harness.reporting.figures.drawing import FigureFile
from harness.reporting.figures.style import render_drawing
from harness.reporting.page import render_page
from harness.reporting.tables.agreement import measure_rank_agreement
from harness.reporting.tables.csv import render_csv
from harness.reporting.tables.table import Table
from tests.support.sample_report import sample_report
from tests.support.table_notes import note_lines

REPORT = sample_report(tables=("5a", "5b", "6", "7", "12"))


@pytest.fixture(scope="module")
def tables() -> list[Table]:
    return [replace(table, agreements=tuple(measure_rank_agreement(table.numbers.values()))) for table in REPORT.tables]


def test_the_points_are_the_numbers_of_the_tables(tables: list[Table]) -> None:
    """Check that the CSV file has exactly the numbers in percent that the tables' files have beside the paper's."""
    drawn = render_drawing(plan_agreement_figure(tables))
    assert set(drawn) == {"svg", "png", "pdf", "tex", "csv"}
    points = list(csv.DictReader(drawn["csv"].decode().splitlines()))
    told = [row for table in tables for row in csv.DictReader(render_csv(table).splitlines())]
    expected = {
        (row["table"], row["cell"], row["metric"]): row
        for row in told
        if row["ours"] and row["paper"] and row["metric"] not in ("views.t", "views.t_prime", "depth.rms", "depth.rel")
    }
    assert len(points) == len(expected) > 10
    for point in points:
        row = expected[point["table"], point["cell"], point["metric"]]
        for name in ("ours", "ours_half_range", "paper", "paper_half_range"):
            assert (float(point[name] or -1)) == pytest.approx(float(row[name] or -1), rel=1e-11)
    assert {point["cell"] for point in points if point["table"] == "5b" and point["collapsed"]} == {
        number.cell for table in tables if table.layout.table == "5b" for number in table.numbers.values()
        if number.collapsed and number.ours is not None
    }  # fmt: skip
    assert render_drawing(plan_agreement_figure(tables)) == drawn, "equal numbers must give identical files"


def test_tables_are_ranked_by_their_rank_correlation(tables: list[Table]) -> None:
    """Check that the table with the highest tau-b is first, and those without one are last."""
    order = [table.layout.table for table in rank_tables(tables)]
    known = {table.layout.table: table.agreements[0].kendall for table in tables if table.agreements}
    assert order[: len(known)] == sorted(known, key=known.__getitem__, reverse=True)
    assert order[len(known) :] == ["12"]
    assert not plan_agreement_figure([table for table in tables if table.layout.table in ("6", "10")])


@pytest.mark.slow
def test_tables_used_for_tuning_are_marked_and_ranked_apart(tables: list[Table]) -> None:
    """Check that the best table moves to the end and gets a note if the profile was tuned on it."""
    best, *others = (table.layout.table for table in rank_tables(tables))
    tuned = rank_tables(replace(table, tuned_on=(best,)) for table in tables)
    assert [table.layout.table for table in tuned] == [*others, best]
    assert [one.layout.table for one in tuned if "tuned on this table" in " ".join(note_lines(one))] == [best]
    assert render_drawing(plan_agreement_figure(tuned))["svg"] != render_drawing(plan_agreement_figure(tables))["svg"]
    assert "The settings of this profile are untuned." in note_lines(replace(tables[0], tuned_on=()))


def test_the_page_shows_the_figure(tmp_path: Path) -> None:
    """Check that the page has a section for the figure only if the figure was drawn."""
    svg = tmp_path / "agreement.svg"
    svg.write_text("<svg xmlns='http://www.w3.org/2000/svg'/>")
    assert 'id="agreement"' in render_page(
        replace(REPORT, agreement=FigureFile(figure="agreement", caption="", paths=(svg,)))
    )
    assert "agreement" not in render_page(REPORT)


def test_only_correlations_lie_inside_the_ranking(tables: list[Table]) -> None:
    """Check that the markers which identify the tables cannot be taken for correlations."""
    ranking = plan_agreement_figure(tables).draw().axes[1]
    points = [
        line.get_transform().transform(line.get_xydata())[0] for line in ranking.lines if line.get_marker() != "None"
    ]
    inside = [point for point in points if ranking.bbox.contains(*point)]
    assert len(inside) == sum(bool(table.agreements) for table in rank_tables(tables)) > 0
