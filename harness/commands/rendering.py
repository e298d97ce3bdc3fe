"""Write the tables, the figures and the page of a report."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path

from harness.commands.datasets import inspect_datasets
from harness.commands.output import print_line
from harness.commands.planning import warn_of_changed_code
from harness.commands.results import sync_and_read_results
from harness.commands.selection import TableSelection
from harness.config.expand import declared_cell_ids
from harness.config.expanded_table import ExpandedTable
from harness.config.own_rows import OWN_INFIX, own_table_folder, read_own_rows
from harness.config.sweep_file import read_sweep, sweep_file_path, sweep_folder, sweep_names
from harness.config.table_file import table_ids
from harness.core.atomic_write import write_atomically
from harness.core.paths import output_root
from harness.planning.plan import Plan
from harness.planning.progress import read_snapshots as board_lines
from harness.planning.site import Site, check_tables_writable
from harness.reporting.claims.claim import Claim
from harness.reporting.claims.claims_yaml import read_claims
from harness.reporting.claims.evidence import collect_evidence
from harness.reporting.claims.judge import count_table_judgements, judge_claim
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.figures.write import write_figure
from harness.reporting.layouts.figure_yaml import own_figure_ids, read_figure_layout
from harness.reporting.layouts.own_rows_layout import OwnRowsLayout, add_own_rows
from harness.reporting.layouts.prepared_datasets import PreparedDatasets
from harness.reporting.layouts.sweep_layout import build_sweep_layout
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.reporting.tables.build import build_table
from harness.reporting.tables.collect import collect_results
from harness.reporting.tables.markdown import render_markdown
from harness.reporting.tables.own_numbers import advise_on_comparison, describe_own_numbers
from harness.reporting.tables.rung_scores import add_rung_scores
from harness.reporting.tables.table import Table
from harness.reporting.tables.write import NOTES_SUFFIX, write_table
from harness.tracking.record import FINISHED_STATES
from harness.tracking.results import Results


@dataclass(frozen=True)
class ReportDestination:
    """The folder to which a report is written, and what its tables say about the origin of their numbers.

    origin: a sentence that says where the results come from; empty if they come from runs in HARNESS_HOME.
    moved_to: the folder to which the files will be moved, and which messages name; None if they stay.
    """

    folder: Path
    origin: str = ""
    moved_to: Path | None = None

    def format_paths(self, paths: Sequence[Path]) -> str:
        """List files; those that differ only in their endings are joined as in a shell: `table5b.{csv,md}`."""
        root = output_root()
        final = [self.moved_to / path.name if self.moved_to else path for path in paths]
        endings: dict[str, list[str]] = {}
        for path in final:
            stem, _, ending = path.name.partition(".")
            folder = path.parent.relative_to(root) if path.is_relative_to(root) else path.parent
            endings.setdefault(str(folder / stem), []).append(ending)
        return ", ".join(
            f"{stem}.{{{','.join(names)}}}" if len(names) > 1 else f"{stem}.{names[0]}"
            for stem, names in endings.items()
        )


# a function with the arguments of `render_report`
ReportRenderer = Callable[
    [
        TableSelection,
        Mapping[str, TableLayout],
        Sequence[ExpandedTable],
        str,
        Results,
        Mapping[str, float],
        PreparedDatasets,
        ReportDestination,
    ],
    None,
]


def report_folder(name: str) -> Path:
    return output_root() / "tables" / "built" / name


def render_report_from_home(
    selection: TableSelection,
    layouts: Mapping[str, TableLayout],
    expansions: Sequence[ExpandedTable],
    plan: Plan,
    profile: str,
    site: Site,
    render: ReportRenderer,
) -> PreparedDatasets:
    """Render tables and figures from the runs in HARNESS_HOME; return which datasets are prepared."""
    prepared = inspect_datasets(layouts, profile, site, plan)
    warn_of_changed_code(plan)
    render(
        selection,
        layouts,
        expansions,
        profile,
        sync_and_read_results(plan, site),
        _running_progress(plan, site),
        prepared,
        ReportDestination(report_folder(profile)),
    )
    return prepared


def check_report_folders(selection: TableSelection, folder: Path) -> None:
    """Raise ConfigError if a report cannot be written; `folder` is the one for tables and figures of the papers."""
    of_figures = {_figure_folder(figure, folder) for figure in selection.figures}
    for needed in {_table_folder(table, folder) for table in selection.tables} | of_figures:
        check_tables_writable(needed)


def _table_folder(table: str, papers_folder: Path) -> Path:
    """Return the folder of a table's files; sweeps and tables with own rows have their own."""
    if table in sweep_names():
        return sweep_folder(table) / papers_folder.name
    return own_table_folder(table) / papers_folder.name if read_own_rows(table) else papers_folder


def _figure_folder(figure: str, papers_folder: Path) -> Path:
    """Return the folder of a figure's files; a figure with own series lies beside its table."""
    if OWN_INFIX not in figure:
        return papers_folder
    return _table_folder(read_figure_layout(figure)[0].table_ids()[0], papers_folder)


def read_layouts(selection: TableSelection, expansions: Sequence[ExpandedTable]) -> dict[str, TableLayout]:
    """Return the layouts of the requested tables, and of the tables whose numbers the requested figures show.

    The layouts are read before a sweep, so that a mistake in a layout is reported before hours of training.
    """
    in_figures = (table for figure in selection.figures for table in read_figure_layout(figure)[0].table_ids())
    expanded = {expansion.table: expansion for expansion in expansions}
    return {
        table: _read_layout(table, expanded.get(table)) for table in dict.fromkeys((*selection.tables, *in_figures))
    }


def _read_layout(table: str, expansion: ExpandedTable | None) -> TableLayout:
    if expansion and expansion.is_sweep:
        return build_sweep_layout(*read_sweep(sweep_file_path(table)), expansion)
    if own := read_own_rows(table):
        return add_own_rows(_read_layout(own.table, None), table, own, expansion)
    return read_table_layout(table, declared_cell_ids(table) if table in table_ids() else ())


def render_report(
    selection: TableSelection,
    layouts: Mapping[str, TableLayout],
    expansions: Sequence[ExpandedTable],
    profile: str,
    results: Results,
    progress: Mapping[str, float],
    prepared: PreparedDatasets,
    destination: ReportDestination,
) -> None:
    """Write and print the tables and draw the figures.

    If all tables and figures were requested, write the HTML page too.
    """
    check_report_folders(selection, destination.folder)
    claims = read_claims()
    built = build_tables(layouts, expansions, profile, results, prepared)
    tables = compare_tables(built, claims, destination.origin)
    expanded = {expansion.table: expansion for expansion in expansions}
    # a figure is drawn when it is first needed: for the page of its own table, or after all tables are written
    draw = cache(partial(_draw_figure, tables, CurveReader(results, expansions), destination.folder))
    for table in selection.tables:
        folder = _table_folder(table, destination.folder)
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
    return write_figure(figure, tables, curves, _figure_folder(figure, papers_folder))


def _print_drawings(figures: Sequence[str], draw: Callable[[str], list[Path]], destination: ReportDestination) -> None:
    for written in filter(None, map(draw, figures)):
        print_line(f"drawn: {destination.format_paths(written)}")
    if empty := [figure for figure in figures if not draw(figure)]:
        print_line(f"not drawn, because they have no results yet: figures {', '.join(empty)}")


def _list_drawings(figures: Sequence[str], draw: Callable[[str], list[Path]]) -> list[tuple[str, str, Path]]:
    """Return name, caption and SVG file of those figures that have results."""
    return [(figure, read_figure_layout(figure)[0].caption, draw(figure)[0]) for figure in figures if draw(figure)]


def build_tables(
    layouts: Mapping[str, TableLayout],
    expansions: Sequence[ExpandedTable],
    profile: str,
    results: Results,
    prepared: PreparedDatasets,
) -> dict[str, Table]:
    """Return the tables by id, with the numbers of all runs that have finished so far."""
    expanded = {expansion.table: expansion for expansion in expansions}
    tables = {}
    for table, layout in layouts.items():
        expansion = expanded.get(table)
        scored = add_rung_scores(layout, expansion, results) if expansion else layout
        if expansion and isinstance(layout, OwnRowsLayout):
            expansion = without_unmeasured_cells(expansion, results)
            scored = layout.quoting_all_but(expansion.cells)
        collected = collect_results(expansion, results) if expansion else {}
        tables[table] = build_table(scored, expansion, collected, profile, prepared)
    return tables


def without_unmeasured_cells(expansion: ExpandedTable, results: Results) -> ExpandedTable:
    """Return a table with own rows without those cells of the paper for which we have no result; none is awaited."""
    collected = collect_results(expansion, results)
    measured = {cell for cell, seeds in collected.items() if any(seed.state in FINISHED_STATES for seed in seeds)}
    return expansion.with_cells(measured.union(expansion.own_cells))


def compare_tables(tables: Mapping[str, Table], claims: Sequence[Claim], origin: str) -> dict[str, Table]:
    """Return the tables with their comparison to the paper, and with the sentence on the origin of their numbers."""
    return {name: replace(_with_agreement(table, claims), origin=origin) for name, table in tables.items()}


def _with_agreement(table: Table, claims: Sequence[Claim]) -> Table:
    """Return a table with its comparison to the paper; if the table has no numbers yet, return it unchanged."""
    if not any(number.values for number in table.numbers.values()):
        return table
    from harness.reporting.tables.agreement import measure_rank_agreement  # noqa: PLC0415  # imports numpy

    return replace(
        table,
        agreements=tuple(measure_rank_agreement(table.numbers.values())),
        claim_counts=count_table_judgements(claims, table),
    )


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
        return {line.run.key: line.fraction_done for line in board_lines(left, site.runs) if line.status == "running"}
    except OSError:
        return {}
