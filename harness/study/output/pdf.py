"""Typeset a study's findings, tables and figures as a PDF, for `make paper`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from harness.core.errors import UserError
from harness.core.text import print_notice
from harness.planning.site import check_tables_writable
from harness.reporting.figures.papers import PaperFigure
from harness.reporting.findings import judge_findings
from harness.reporting.formats.notes import describe_origin
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table
from harness.study.output.tables import BuiltTables, narrow_to_selected_cells
from harness.study.output.warnings import warn_of_findings, warn_of_table, write_warnings
from harness.study.report import Report, report_folder
from harness.study.resolved import ResolvedStudy

if TYPE_CHECKING:  # matplotlib is slow to import
    from harness.reporting.figures.drawing import Drawing


def write_pdf(built: BuiltTables, *, two_columns: bool) -> Report:
    """Write the sources of the PDF to a folder beside the papers' tables, and compile them if LaTeX is installed."""
    from harness.reporting import paper  # noqa: PLC0415  # imports matplotlib

    study = built.study
    if not any(table.has_results for table in built.tables.values()):
        raise UserError(
            f"these tables have no finished runs with the {study.profile} profile, so there is nothing to report",
            f"run a table first, for example `harness run 5b --profile {study.profile}`",
        )
    folder = report_folder(study.variant) / _name_folder(study, two_columns)
    check_tables_writable(folder)
    shown, unfinished = _choose_tables(built)
    judgements = judge_findings(built.of_findings or built.tables)

    warnings = [line for table in narrow_to_selected_cells(study, shown).values() for line in warn_of_table(table)]
    warnings += warn_of_findings(judgements, narrow_to_selected_cells(study, built.of_findings), shown)
    report = Report(built.requested, lines=built.describe_export(), warnings=warnings)
    if built.are_several(shown):
        print_notice("drawing the figures and typesetting the PDF")
        report.lines += write_warnings(warnings, folder)
    else:
        report.lines += warnings
    if unfinished:
        report.lines.append(f"tables skipped (unfinished): {', '.join(unfinished)}")

    content = paper.Paper(
        profile=study.shown_profile,
        origin=describe_origin(*built.tables.values(), *built.of_findings.values()),
        judgements=judgements,
        tables=list(shown.values()),
        figures=_draw_figures(built, shown.values()),
        two_columns=two_columns,
    )
    source = paper.write_sources(content, folder)
    report.add_files("sources", [source])
    if missing := paper.find_missing_program():
        remedy = f"install LaTeX (Debian: {paper.DEBIAN_PACKAGE}), or run pdflatex and bibtex on another machine"
        report.lines.append(f"the PDF was not compiled because {missing} is not installed; {remedy}")
    else:
        report.add_files("paper", [paper.compile_pdf(source)])
    return report


def _choose_tables(built: BuiltTables) -> tuple[dict[str, Table], list[str]]:
    """Return the tables to show by id, and the ids of those that are skipped because they are unfinished.

    A table that the user has named needs only one result. The target `all` shows only the finished tables.
    """
    shown = {}
    unfinished = []
    for table_id, table in built.requested.items():
        is_named = not (built.study.request.everything and built.study.experiments[table_id].is_packaged)
        if _are_finished(table.numbers.values()) or (is_named and table.has_results):
            shown[table_id] = table
        elif is_named or table.has_results:
            unfinished.append(table_id)
    return shown, unfinished


def _draw_figures(built: BuiltTables, shown: Iterable[Table]) -> list[Drawing]:
    """Draw the papers' figures that have results, and the figure of each sweep."""
    from harness.reporting.figures.paper_figure import draw_paper_figure  # noqa: PLC0415  # imports matplotlib
    from harness.reporting.figures.sweeps import draw_sweep_figure  # noqa: PLC0415  # imports matplotlib

    study = built.study
    figures = list(study.figures)
    if study.request.everything:
        figures = [figure for figure in figures if _is_figure_finished(figure, built.tables)]
    drawings = [draw_paper_figure(figure, built.tables, study.table_specs, built.results) for figure in figures]
    drawings += map(draw_sweep_figure, shown)
    return [drawing for drawing in drawings if drawing]


def _name_folder(study: ResolvedStudy, two_columns: bool) -> str:
    """Name the folder after the first custom experiment, if any, so that the main PDF report is not overwritten."""
    parts = ["paper"]
    if custom := [experiment for experiment in study.experiments.values() if not experiment.is_packaged]:
        parts.append(custom[0].id.removeprefix(f"{custom[0].table}-"))
    if two_columns:
        parts.append("two-columns")
    return "-".join(parts)


def _is_figure_finished(figure: PaperFigure, tables: Mapping[str, Table]) -> bool:
    numbers = []
    for table_id, cell_ids in zip(figure.table_ids(), figure.cell_ids.values(), strict=True):
        numbers += [number for number in tables[table_id].numbers.values() if number.cell_id in cell_ids]
    return _are_finished(numbers)


def _are_finished(numbers: Iterable[CellNumber]) -> bool:
    """Return whether each of our numbers has at least one finished or diverged seed."""
    expected = [number for number in numbers if number.status != "quoted"]
    return all(number.has_outcome for number in expected)
