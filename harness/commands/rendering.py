"""Write the tables, the figures and the page of a report."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path

from harness.commands.datasets import inspect_datasets
from harness.commands.output import print_line
from harness.commands.planning import warn_of_changed_code
from harness.commands.report_folders import (
    ReportDestination,
    check_report_folders,
    figure_folder,
    report_folder,
    table_folder,
)
from harness.commands.results import sync_and_read_results
from harness.commands.selection import TableSelection
from harness.commands.tables import build_tables, compare_tables, without_unmeasured_cells
from harness.config.expanded_table import ExpandedTable
from harness.core.atomic_write import write_atomically
from harness.monitoring.progress import read_snapshots
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.reporting.claims.claim import Claim
from harness.reporting.claims.claims_yaml import read_claims
from harness.reporting.claims.evidence import collect_evidence
from harness.reporting.claims.judge import judge_claim
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.figures.write import write_figure
from harness.reporting.layouts.figure_yaml import own_figure_ids, read_figure_layout
from harness.reporting.layouts.own_rows_layout import OwnRowsLayout
from harness.reporting.layouts.prepared_datasets import PreparedDatasets
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.tables.markdown import render_markdown
from harness.reporting.tables.own_numbers import advise_on_comparison, describe_own_numbers
from harness.reporting.tables.table import Table
from harness.reporting.tables.write import NOTES_SUFFIX, write_table
from harness.tracking.results import Results


@dataclass(frozen=True, kw_only=True)
class ReportInputs:
    """Everything from which a report is written.

    Attributes:
        layouts: those of the selected tables, and of the tables whose numbers the selected figures show.
        progress: how far each running run has come, from 0 to 1, by its key.

    """

    selection: TableSelection
    layouts: Mapping[str, TableLayout]
    expansions: Sequence[ExpandedTable]
    profile: str
    results: Results
    prepared: PreparedDatasets
    destination: ReportDestination
    progress: Mapping[str, float] = field(default_factory=dict)

    def build_compared_tables(self, claims: Sequence[Claim]) -> dict[str, Table]:
        """Return the tables by id, each with its comparison to the paper and the origin of its numbers."""
        built = build_tables(self.layouts, self.expansions, self.profile, self.results, self.prepared)
        return compare_tables(built, claims, self.destination.origin)


ReportRenderer = Callable[[ReportInputs], None]


def read_inputs_from_home(
    selection: TableSelection,
    layouts: Mapping[str, TableLayout],
    expansions: Sequence[ExpandedTable],
    plan: Plan,
    profile: str,
    site: Site,
) -> ReportInputs:
    """Return the inputs of a report on the runs in HARNESS_HOME, after sending MLflow what is new."""
    prepared = inspect_datasets(layouts, profile, site, plan)
    warn_of_changed_code(plan)
    return ReportInputs(
        selection=selection,
        layouts=layouts,
        expansions=expansions,
        profile=profile,
        results=sync_and_read_results(plan, site),
        prepared=prepared,
        destination=ReportDestination(report_folder(profile)),
        progress=_running_progress(plan, site),
    )


def render_report(inputs: ReportInputs) -> None:
    """Write and print the tables and draw the figures.

    If all tables and figures were requested, write the HTML page too.
    """
    selection, expansions, destination = inputs.selection, inputs.expansions, inputs.destination
    results, progress = inputs.results, inputs.progress
    check_report_folders(selection, destination.folder)
    claims = read_claims()
    tables = inputs.build_compared_tables(claims)
    expanded = {expansion.table: expansion for expansion in expansions}
    # a figure is drawn when it is first needed: for the page of its own table, or after all tables are written
    draw = cache(partial(_draw_figure, tables, CurveReader(results, expansions), destination.folder))
    for table in selection.tables:
        folder = table_folder(table, destination.folder)
        written = write_table(tables[table], folder)
        print_line("")
        for line in render_markdown(tables[table]).split("\n"):
            print_line(line)
        for line in describe_own_numbers(tables[table]):
            print_line(line)
        if not tables[table].layout.has_paper:
            written += write_sweep_figure_and_page(tables[table], expanded[table], results, progress, folder)
        elif isinstance(tables[table].layout, OwnRowsLayout):
            shown = without_unmeasured_cells(expanded[table], results)
            drawings = _list_drawings(own_figure_ids([table]), draw)
            written.append(_write_page(folder, (tables[table],), [shown], drawings, results, progress, ()))
        if commands := dict.fromkeys(one for number in tables[table].numbers.values() for one in number.commands):
            print_line(f"to prepare the missing data, run {', '.join(commands)}")
        notes = folder / f"{tables[table].layout.name}.{NOTES_SUFFIX}"
        print_line(f"written: {destination.format_paths([path for path in written if path != notes])}")
        print_line(f"notes: {destination.format_paths([notes])}")
    _print_drawings(selection.figures, draw, destination)
    if advice := advise_on_comparison([tables[table] for table in selection.tables]):
        print_line(advice)
    if selection.everything:
        papers = tuple(tables[table] for table in selection.tables)
        drawings = _list_drawings(selection.figures, draw)
        agreement = _draw_agreement(papers, destination)
        page = _write_page(destination.folder, papers, expansions, drawings, results, progress, claims, agreement)
        print_line(f"page: {destination.format_paths([page])}")


def _draw_figure(tables: Mapping[str, Table], curves: CurveReader, papers_folder: Path, figure: str) -> list[Path]:
    return write_figure(figure, tables, curves, figure_folder(figure, papers_folder))


def _print_drawings(figures: Sequence[str], draw: Callable[[str], list[Path]], destination: ReportDestination) -> None:
    for written in filter(None, map(draw, figures)):
        print_line(f"drawn: {destination.format_paths(written)}")
    if empty := [figure for figure in figures if not draw(figure)]:
        print_line(f"not drawn, because they have no results yet: figures {', '.join(empty)}")


def _list_drawings(figures: Sequence[str], draw: Callable[[str], list[Path]]) -> list[tuple[str, str, Path]]:
    """Return name, caption and SVG file of those figures that have results."""
    return [(figure, read_figure_layout(figure)[0].caption, draw(figure)[0]) for figure in figures if draw(figure)]


def write_sweep_figure_and_page(
    table: Table, expansion: ExpandedTable, results: Results, progress: Mapping[str, float], folder: Path
) -> list[Path]:
    """Draw the figure of a sweep, and write a page that shows its table, figure and learning curves."""
    from harness.reporting.figures.sweep_figure import render_sweep_figure  # noqa: PLC0415  # matplotlib is slow to import

    files = {folder / f"{table.layout.name}.{form}": content for form, content in render_sweep_figure(table).items()}
    for path, content in files.items():
        write_atomically(path, content)
    figures = [(table.layout.name, table.caption, path) for path in files if path.suffix == ".svg"]
    return [*files, _write_page(folder, (table,), [expansion], figures, results, progress, ())]


def _draw_agreement(tables: Sequence[Table], destination: ReportDestination) -> Path | None:
    """Draw our numbers against the paper's; return the SVG file, or None if there are no results yet."""
    from harness.reporting.figures.agreement_figure import render_agreement_figure  # noqa: PLC0415  # imports matplotlib

    drawn = render_agreement_figure(tables)
    files = {destination.folder / f"agreement.{form}": content for form, content in drawn.items()}
    for path, content in files.items():
        write_atomically(path, content)
    if files:
        print_line(f"drawn: {destination.format_paths(list(files))}")
    return next(iter(files), None)


def _write_page(
    folder: Path,
    tables: tuple[Table, ...],
    expansions: Sequence[ExpandedTable],
    figures: Sequence[tuple[str, str, Path]],
    results: Results,
    progress: Mapping[str, float],
    claims: Sequence[Claim],
    agreement: Path | None = None,
) -> Path:
    """Write the page; each figure has a name, a caption and an SVG file."""
    from harness.reporting.page import FigureFile, Report, write_page  # noqa: PLC0415  # imports jinja2

    evidence = collect_evidence(tables)
    page = Report(
        profile=tables[0].profile,
        tables=tables,
        expansions=tuple(expansions),
        results=results,
        figures=tuple(FigureFile(figure=name, caption=caption, path=path) for name, caption, path in figures),
        judgements=tuple(judge_claim(claim, evidence) for claim in claims),
        run_progress=progress,
        agreement=agreement,
    )
    return write_page(page, folder)


def _running_progress(plan: Plan, site: Site) -> dict[str, float]:
    """Return the progress of each running run, from 0 to 1, or an empty dictionary if storage does not answer."""
    left = replace(plan, runs=tuple(run for run in plan.runs if run.status != "done"))
    try:
        return {one.run.key: one.fraction_done for one in read_snapshots(left, site.runs) if one.status == "running"}
    except OSError:
        return {}
