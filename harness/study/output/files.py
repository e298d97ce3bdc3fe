"""Write the files of a study's tables, figures and findings, and the lines that tell the user about them.

A table has an id, such as `5b` or `mine.best`, and a name (`layout.name`) that is the stem of its files:

    tables/built/laptop/table5b.{csv,md,tex}             a table of the papers
    tables/built/laptop/supporting/table5b.notes.md
    .harness/experiments/mine/mine.{csv,md,tex}          the saved experiment `mine`
    .harness/experiments/mine/mine.best.{csv,md,tex}     its final table, in the same folder
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import is_before_training
from harness.config.experiment.definition import FINAL_SUFFIX, Experiment, name_owner
from harness.config.saving import experiment_folder, read_same_runs
from harness.core.formulas import to_plain_text
from harness.core.paths import display_path
from harness.core.text import escape_controls, join_words, mask_address, pluralize, print_notice
from harness.planning.site import check_tables_writable
from harness.reporting.findings import Judgement, judge_findings, render_findings_markdown, write_findings
from harness.reporting.formats.markdown import render_for_terminal
from harness.reporting.formats.notes import compare_collapses
from harness.reporting.formats.table_files import (
    DETAILS_SUFFIX,
    FORMATS,
    NOTES_SUFFIX,
    SUPPORTING_FOLDER,
    list_table_files,
    locate_file,
    write_table,
)
from harness.reporting.page import Page, write_page
from harness.reporting.table import Table
from harness.study.datasets import join_commands
from harness.study.further_seeds import mention_further_seeds
from harness.study.output.tables import BuiltTables, list_shown_specs, narrow_to_selected_cells
from harness.study.output.warnings import read_other_warnings, warn_of_findings, warn_of_table, write_warnings
from harness.study.report import Report, find_folders, report_folder
from harness.study.resolved import ResolvedStudy

if TYPE_CHECKING:  # matplotlib is slow to import
    from harness.reporting.figures.drawing import FigureFile


_MOST_NAMES = 4


def write_report(built: BuiltTables, progress: Mapping[str, float]) -> Report:
    """Write the tables and figures, plus an HTML page for each custom experiment and for the target `all`.

    `progress` maps the key of each active run to its progress, from 0 to 1.
    """
    return _ReportWriter(built, progress).write()


class _ReportWriter:
    """Writes the files of one report, and collects a line about each in `report`.

    A table without any result is only printed, so that a wrong results directory overwrites nothing.

    Attributes:
        built: has every table. `report.tables` are those that the user has requested, and not only a figure needs.
        table_specs: the cells and runs of each table that has runs, by table id.
        empty: the ids of the tables without any result.
        folders: where each table goes, by table id. Tables that are empty or not saved have no folder.
        printed: the requested tables as the terminal shows them: with `--cell`, only the selected cells.
        figures: the files of the papers' figures that have been drawn, by figure id.

    """

    def __init__(self, built: BuiltTables, progress: Mapping[str, float]) -> None:
        self.built = built
        self.study = built.study
        self.progress = progress
        self.table_specs = list_shown_specs(self.study, built.results)
        self.empty = {
            table_id for table_id, table in built.tables.items() if _is_empty(table, table_id in self.table_specs)
        }
        all_folders = find_folders(self.study)
        self.folders = {table_id: folder for table_id, folder in all_folders.items() if table_id not in self.empty}
        self.printed = narrow_to_selected_cells(self.study, built.requested)
        self.figures: dict[str, FigureFile] = {}
        self.report = Report(built.requested)

    def write(self) -> Report:
        """Write all files. For three or more tables, a short summary takes the place of the collected lines."""
        for folder in set(self.folders.values()):
            check_tables_writable(folder)
        is_summarized = self.built.are_several(self.printed)
        if is_summarized and self.folders:
            print_notice("writing the tables and drawing the figures")

        # write the tables first, in case drawing a figure fails
        table_files = {}
        for table_id in (*self._list_relabelled_trials(), *self.report.tables):
            if table_id in self.folders:
                table_files[table_id] = write_table(self.built.tables[table_id], self.folders[table_id])
        deletions = _delete_former_tables(self.study, self.folders)
        self._draw_papers_figures()

        for table_id in (*self._list_relabelled_trials(), *self.report.tables):
            if table_id in self.printed:
                self._print_table(table_id)
            if table_id in table_files:
                self._add_files_of_table(table_id, table_files[table_id])
        self._add_figures()
        judgements = judge_findings(self.built.of_findings) if self.built.of_findings else []
        self._add_findings(judgements)
        if self.study.request.everything:
            self._add_page_of_all(judgements)

        self.report.lines = [
            *self.built.describe_export(),
            *(self._summarize() if is_summarized else self.report.lines),
            *deletions,
            *mention_further_seeds(self.study, self.built.results),
            *self._explain_missing_files(),
        ]
        return self.report

    def _list_relabelled_trials(self) -> list[str]:
        """Return NAME for `report NAME.best --replace`. It is not printed, but its files show the same labels."""
        if not self.study.replaces:
            return []
        return [name for name in self.study.only_finals if name not in self.report.tables]

    def _is_custom(self, table_id: str) -> bool:
        return not self.study.experiments[table_id].is_packaged

    # Tables

    def _print_table(self, table_id: str) -> None:
        """Add the advice and warnings, then the table, then a summary of what it shows."""
        table = self.printed[table_id]
        lines = self.report.lines
        lines.append("")
        if self._is_custom(table_id):
            lines += _advise_on_scale(self.built.tables[table_id], self.table_specs[table_id])
        self.report.add_warnings(warn_of_table(table))
        lines += _advise_on_missing_data([table])
        if lines[-1]:
            lines.append("")
        lines += render_for_terminal(table)
        lines += map(to_plain_text, [*table.conclusions, *compare_collapses(table)])

    def _add_files_of_table(self, table_id: str, paths: Sequence[Path]) -> None:
        """Add all files of a table, but print only its page, its notes and, as the last line, the table itself."""
        folder = self.folders[table_id]
        stem = self.built.tables[table_id].layout.name
        if self._is_custom(table_id):
            _add_custom_page(self.report, self._build_page([table_id]), folder)
        notes = locate_file(folder, stem, NOTES_SUFFIX)
        main = [locate_file(folder, stem, suffix) for suffix in FORMATS]
        self.report.files += [path for path in paths if path not in (notes, *main)]
        self.report.add_files("notes", [notes])
        self.report.add_files("written", main)

    # Figures, findings and pages

    def _draw_papers_figures(self) -> None:
        """Write each figure that has results next to the first of its tables that is written."""
        built = self.built
        for figure in self.study.figures:
            folders = [self.folders[table_id] for table_id in figure.table_ids() if table_id in self.folders]
            if not folders:
                continue
            from harness.reporting.figures import drawing, paper_figure  # noqa: PLC0415  # imports matplotlib

            if picture := paper_figure.draw_paper_figure(figure, built.tables, self.study.table_specs, built.results):
                self.figures[figure.figure] = drawing.write_drawing(picture, folders[0])
            else:
                drawing.delete_drawing(f"figure{figure.figure}", folders[0])

    def _add_figures(self) -> None:
        for files in self.figures.values():
            self.report.add_files("figure", files.paths)
        if skipped := [figure.figure for figure in self.study.figures if figure.figure not in self.figures]:
            self.report.lines.append(f"figures skipped (no results yet): {', '.join(skipped)}")

    def _add_findings(self, judgements: Sequence[Judgement]) -> None:
        profile = self.study.profile
        of_findings = narrow_to_selected_cells(self.study, self.built.of_findings)
        self.report.add_warnings(warn_of_findings(judgements, of_findings, self.printed))
        if judgements:
            self.report.lines += ["", *render_findings_markdown(judgements, profile).split("\n")]
        if any(judgement.seeds for judgement in judgements):
            self.report.add_files("written", write_findings(judgements, profile, report_folder(self.study.variant)))

    def _add_page_of_all(self, judgements: Sequence[Judgement]) -> None:
        """Write one page with all tables of the papers, if any of their runs has a result."""
        table_ids = [table_id for table_id in self.report.tables if not self._is_custom(table_id)]
        if any(table_id in self.folders and table_id in self.table_specs for table_id in table_ids):
            page = replace(self._build_page(table_ids), judgements=tuple(judgements))
            if self.study.request.states_seeds:
                page = replace(page, seeds=max(len(table_spec.seeds) for table_spec in page.table_specs))
            self.report.add_files("page", [write_page(page, report_folder(self.study.variant), "index")])

    def _build_page(self, table_ids: Sequence[str]) -> Page:
        figure_ids = [figure.figure for figure in self.study.figures if figure.table_ids()[0] in table_ids]
        tables = tuple(self.built.tables[table_id] for table_id in table_ids)
        return Page(
            profile=self.study.profile if any(table.profile for table in tables) else "",
            tables=tables,
            table_specs=tuple(self.table_specs[table_id] for table_id in table_ids if table_id in self.table_specs),
            results=self.built.results,
            figures=tuple(self.figures[figure_id] for figure_id in figure_ids if figure_id in self.figures),
            run_progress=self.progress,
        )

    # The last lines

    def _summarize(self) -> list[str]:
        """Write the warnings to a file, and return what is missing and what was written, in place of the tables."""
        tables = {table_id: table for table_id, table in self.printed.items() if table_id not in self.empty}
        lines = []
        for table_id, table in tables.items():
            if table_id not in self.folders:  # no file has its numbers
                lines += render_for_terminal(table)
        lines += _count_missing_results(tables.values())
        lines += _advise_on_missing_data(self.report.tables.values())
        if not self.report.files:
            return lines

        if any(table_id in self.table_specs for table_id in tables):  # otherwise the results directory may be wrong
            checked = [] if self.study.patterns else [table.layout.name for table in self.report.tables.values()]
            folder = report_folder(self.study.variant)
            lines += write_warnings(self.report.warnings, folder, read_other_warnings(folder, checked))
        if pages := [display_path(file) for file in self.report.files if file.suffix == ".html"]:
            lines.append(f"page: {_abbreviate(pages)}")
        folders = [display_path(self.folders[table_id]) for table_id in tables if table_id in self.folders]
        written = pluralize(len(folders), "table")
        if self.figures:
            written += f" and {pluralize(len(self.figures), 'figure')}"
        return [*lines, f"written: {written} in {_abbreviate(list(dict.fromkeys(folders)))}"]

    def _explain_missing_files(self) -> Iterator[str]:
        """Say why the tables that are empty, or not saved, were not written."""
        study = self.study
        stems = {table_id: study.layouts[table_id].name for table_id in study.tables if table_id in self.empty}
        if stems:
            where = mask_address(study.source.address) if study.source else display_path(study.site.home)
            names = _abbreviate(list(stems.values()))
            yield f"no file was written for {names}: {where} has no result for any trained row"
            folders = find_folders(study)
            files = [locate_file(folders[table_id], stems[table_id], "md") for table_id in stems if table_id in folders]
            if older := [display_path(file) for file in files if file.exists()]:
                yield f"left from an earlier report: {_abbreviate(older)}"
        for experiment in study.request.experiments:
            if experiment.id not in self.folders and experiment.id not in self.empty:
                yield _explain_unsaved(experiment)


def _explain_unsaved(experiment: Experiment) -> str:
    if read_same_runs(experiment):
        return f"the files of {experiment.name} lack these table options; --replace saves them and writes the files"
    remedy = "to save it, give the same targets and options to `harness report --replace`"
    return f"{experiment.name} is not saved, so it has no files; {remedy}"


def _is_empty(table: Table, has_runs: bool) -> bool:
    """Return whether a table lacks any result. Many experiments share the untrained encoder, so it does not count."""
    if not has_runs:
        return all(number.ours is None for number in table.numbers.values())
    trained = [number for number in table.expected_numbers if not is_before_training(number.cell_id)]
    # an outdated result counts, because the old file has a stale number and must be replaced
    return not any(number.has_outcome or number.status == "outdated" for number in trained)


def _count_missing_results(tables: Iterable[Table]) -> list[str]:
    counts = []
    for table in tables:
        expected = table.expected_numbers
        if missing := sum(number.status not in ("complete", "diverged", "stopped") for number in expected):
            counts.append(f"{table.layout.name} ({missing} of {len(expected)})")
    return [f"missing results: {', '.join(counts)}"] if counts else []


def _advise_on_missing_data(tables: Iterable[Table]) -> list[str]:
    commands = {command for table in tables for number in table.numbers.values() for command in number.commands}
    return [f"to prepare the missing data, run {join_commands(commands)}"] if commands else []


def _advise_on_scale(table: Table, table_spec: TableSpec) -> Iterator[str]:
    """Suggest training BYOL as a baseline if a custom method is not comparable with the published numbers."""
    layout = table.layout
    of_methods = [cell.declared.custom for cell in table_spec.all_cells if cell.declared.method]
    if table.scale_note and any(custom and custom.byol_cell_id in layout.quoted for custom in of_methods):
        yield f"{layout.name} is not comparable with the paper; add --method byol to train BYOL with the same setup"


def _add_custom_page(report: Report, page: Page, folder: Path) -> None:
    """Write the figure and the page of a custom experiment, and add their files."""
    from harness.reporting.figures import drawing, sweeps  # noqa: PLC0415  # imports matplotlib

    (table,) = page.tables
    if picture := sweeps.draw_sweep_figure(table):
        files = drawing.write_drawing(picture, folder)
        page = replace(page, figures=(files, *page.figures))
        report.add_files("figure", files.paths)
    else:
        drawing.delete_drawing(table.layout.name, folder, has_table=True)
    name = "index" if folder.name == table.layout.name else table.layout.name
    report.add_files("page", [write_page(page, folder, name)])


def _delete_former_tables(resolved: ResolvedStudy, folders: Mapping[str, Path]) -> list[str]:
    """Delete an experiment's tables under a former name, and a final table whose best trials are no longer known.

    Returns a line about each.
    """
    lines = []
    for experiment in resolved.request.experiments:
        folder = experiment_folder(experiment.name)
        if folders.get(experiment.id) != folder:  # it has no files, or shares a folder with other tables
            continue
        current = {other.name for other in resolved.experiments.values() if name_owner(other.name) == experiment.name}
        details = (folder / SUPPORTING_FOLDER).glob(f"*.{DETAILS_SUFFIX}")
        for stem in {file.name.removesuffix(f".{DETAILS_SUFFIX}") for file in details} - current:
            from harness.reporting.figures.drawing import delete_drawing  # noqa: PLC0415  # imports matplotlib

            delete_drawing(stem, folder, has_table=True)
            for file in (*list_table_files(folder, stem), folder / f"{stem}.html"):
                file.unlink(missing_ok=True)
            is_final = stem == experiment.name + FINAL_SUFFIX
            reason = "its best rows are no longer selected" if is_final else "they have its former name"
            lines.append(f"deleted the files {escape_controls(stem)}.* of {experiment.name} ({reason})")
    return lines


def _abbreviate(names: Sequence[str]) -> str:
    return join_words(names) if len(names) <= _MOST_NAMES else f"{names[0]} and {len(names) - 1} more"
