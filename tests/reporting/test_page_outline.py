"""Check that the HTML page opens with a summary and a table of results, and folds tables that have few or none."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from harness.reporting.page import Page
from harness.reporting.table import build_table
from harness.tracking.results_file import ResultsFile
from tests.reporting.test_page import Element, read
from tests.support.sample_report import InMemoryResults, find_table, sample_report

PUBLISHED = Path(__file__).parents[2] / "docs" / "results" / "laptop.json.gz"


def report_of(results: ResultsFile | InMemoryResults) -> Page:
    """Return a report of a table that shares one run with Table 5b, one of settings, Table 5b, and an unrelated one."""
    sample = sample_report("laptop", tables=("15a", "6", "5b", "raft1"))
    expanded = {expansion.table: expansion for expansion in sample.expansions}
    tables = tuple(
        build_table(table.layout, expansion, results) if (expansion := expanded.get(table.layout.table)) else table
        for table in sample.tables
    )
    return replace(sample, tables=tables, results=results, run_progress={})


def tables_in(page: Element, section: str) -> list[str | None]:
    return [article.attributes["id"] for article in page.one("section", id=section).all("article")]


def test_the_finished_table_comes_first_and_the_others_are_folded() -> None:
    """Check the page of a user who has made only Table 5b: no unfolded cell lacks its number."""
    page = read(report_of(ResultsFile(PUBLISHED)))
    assert tables_in(page, "tables") == ["table5b"]
    assert "--" not in page.one("section", id="tables").one("tbody").text
    assert "1 of 3 finished, 1 begun" in page.one("header").text
    assert [section.attributes["id"] for section in page.one("main").children] == [
        "tables",
        "begun",
        "empty",
        "without-runs",
    ]
    for section, table in (("begun", "table15a"), ("empty", "tableraft1")):
        fold = page.one("section", id=section).one("details", **{"class": "folded"})
        assert "open" not in fold.attributes
        assert fold.children[0].one("code").text == f"make {table} PROFILE=laptop"


def test_a_page_without_results_says_how_to_begin() -> None:
    """Check that no table is unfolded before the first run, not even one of settings."""
    page = read(report_of(InMemoryResults()))
    assert tables_in(page, "tables") == []
    assert "Begin with make table5b PROFILE=laptop." in page.one("section", id="tables").text
    assert tables_in(page, "empty") == ["table15a", "table5b", "tableraft1"]


def test_table_5b_leads_and_unfinished_tables_follow_the_finished_ones() -> None:
    sample = sample_report(tables=("16", "raft1", "5a", "5b"))
    tables = [find_table(sample, "16")]
    for name in ("raft1", "5a", "5b"):
        table = find_table(sample, name)
        numbers = {place: replace(one, status="complete", ours=50.0) for place, one in table.numbers.items()}
        tables.append(replace(table, numbers=numbers))
    assert tables_in(read(replace(sample, tables=tuple(tables))), "tables") == [
        "table5b",
        "tableraft1",
        "table5a",
        "table16",
    ]
