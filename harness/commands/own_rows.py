"""Turn `--encoder` and `--method` into tables with own rows, and tell the user how to get real numbers soon."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from harness.commands.arguments import RowChoice
from harness.commands.encoders import resolve_encoders
from harness.commands.output import print_line, print_warning
from harness.commands.selection import TableSelection, parse_table_names
from harness.config.encoder_descriptions import read_description
from harness.config.expand import expand_table_file, needs_feature_maps
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment_files import PAPER_PROFILE
from harness.config.method_cells import read_row_method
from harness.config.own_rows import OwnRows, name_method, save_own_rows
from harness.config.sweep_file import is_method_file, is_plain_line
from harness.config.table_file import read_table_file, table_ids
from harness.core.errors import ConfigError
from harness.core.redaction import escape_controls
from harness.reporting.layouts.figure_yaml import name_own_figure, read_figure_layout


def name_tables_with_rows(names: Sequence[str], choices: Sequence[RowChoice], profile: str) -> Sequence[str]:
    """Return the names of the requested tables and figures with a row for each choice; without any, return `names`.

    Encoders are imported if necessary. A table that cannot take an encoder or a method does without it, with a warning.
    Raises ConfigError if no table is left.
    """
    if not choices:
        return names
    for choice in choices:
        if choice.label is not None and not (choice.label.strip() and is_plain_line(choice.label)):
            raise ConfigError(f"--label of {choice.word}: must be one line of text without control characters")
    selection = parse_table_names(names)
    files = {_find_method_file(choice.word): choice.label for choice in choices if choice.is_method}
    words = [choice for choice in choices if not choice.is_method]
    refusals: list[ConfigError] = []
    for_methods = _select_suited_tables(selection, refusals, is_method=True) if files else []
    for_encoders = _select_suited_tables(selection, refusals, is_method=False) if words else []
    resolved = resolve_encoders([choice.word for choice in words if for_encoders], profile)
    encoders = [(resolved[choice.word], choice.label) for choice in words if for_encoders]
    titles = {encoder.name: encoder.title for encoder, _ in encoders}
    row_names = [*titles, *map(name_method, files)]
    if repeated := [name for name in row_names if row_names.count(name) > 1]:
        raise ConfigError(f"--method: two rows would be named {repeated[0]}", "rename the method's file")
    labels = {encoder.name: label for encoder, label in encoders if label}
    labels |= {name_method(path): label for path, label in files.items() if label}
    encoders_of = _fit_encoders(titles, for_encoders, refusals)
    methods_of = _fit_methods(list(files), for_methods, profile, refusals)
    saved = {}
    for table in dict.fromkeys((*for_methods, *for_encoders)):
        rows = OwnRows(table=table, encoders=encoders_of.get(table, {}), methods=methods_of.get(table, {}))
        if rows.labels:
            saved[table] = save_own_rows(rows, labels)
    if not saved:
        raise refusals[-1]
    for refusal in refusals:
        print_warning(str(refusal))
    figures = ((figure, _find_table_of_figure(figure)) for figure in selection.figures)
    return [
        *(f"table{saved[table]}" for table in selection.tables if table in saved),
        *(f"figure{name_own_figure(figure, saved[table])}" for figure, table in figures if table in saved),
    ]


def _find_method_file(word: str) -> str:
    if not (is_method_file(word) and is_plain_line(word)):
        raise ConfigError(f"--method {escape_controls(word)}: must be the path of a Python file, such as mine.py")
    return str(Path(word).expanduser().absolute())


def _find_table_of_figure(figure: str) -> str:
    """Return the table whose own rows a figure can show; empty if it can show none."""
    layout = read_figure_layout(figure)[0]
    return layout.table_ids()[0] if layout.own_series else ""


def _select_suited_tables(selection: TableSelection, refusals: list[ConfigError], *, is_method: bool) -> list[str]:
    """Return the requested tables, and those of the figures, that can have such rows; note which names cannot."""
    files = (read_table_file(table)[0] for table in table_ids())
    suited = [file.table for file in files if file.own_cells and (is_method or not file.own_needs_method)]
    of_figures = {figure: _find_table_of_figure(figure) for figure in selection.figures}
    others = [table for table in selection.tables if table not in suited]
    left_out = [_list_tables(others)] if others else []
    left_out += [f"figure {figure}" for figure, table in of_figures.items() if table not in suited]
    if left_out and not selection.everything:
        if is_method:
            subject = "the papers study the parts and settings of their own methods"
            problem = f"--method does not apply to {', '.join(left_out)}, where {subject}"
            reason = "choose among the tables"
        else:
            problem = f"--encoder adds no row to {', '.join(left_out)}"
            reason = "a trained encoder fits only into the paper's tables of evaluations:"
        refusals.append(ConfigError(problem, f"{reason} {', '.join(suited)}"))
    return [table for table in dict.fromkeys((*selection.tables, *of_figures.values())) if table in suited]


def _fit_encoders(
    titles: dict[str, str], tables: Sequence[str], refusals: list[ConfigError]
) -> dict[str, dict[str, str]]:
    """Return for each table the titles of the encoders that its evaluations can use, and note why others do not fit."""
    with_maps = {name: title for name, title in titles.items() if read_description(name).spec.has_feature_maps}
    dense = [table for table in tables if with_maps != titles and needs_feature_maps(table)]
    if dense:
        lacking = " and ".join(title for name, title in titles.items() if name not in with_maps)
        problem = f"no row for {lacking} in {_list_tables(dense)}: the dense tasks need the feature maps of a ResNet"
        refusals.append(ConfigError(problem, "name another table, such as 1a, 2a or 3"))
    return {table: with_maps if table in dense else titles for table in tables}


def _fit_methods(
    paths: Sequence[str], tables: Sequence[str], profile: str, refusals: list[ConfigError]
) -> dict[str, dict[str, str]]:
    """Return for each table the titles of the methods whose cells have valid settings, and note why others do not.

    A file that is no method raises ConfigError, because it would fit no table.
    """
    fitting: dict[str, dict[str, str]] = {table: {} for table in tables}
    for path in paths:
        misfits: dict[str, list[str]] = {}
        for table in tables:
            file, document = read_table_file(table)
            read_row_method(Path(path), file)
            row = {path: Path(path).stem}
            try:
                expand_table_file(file, document, profile, seeds=1, own=OwnRows(table=table, methods=row))
            except ConfigError as error:
                misfits.setdefault(str(error), []).append(table)
            else:
                fitting[table] |= row
        for reason, unsuited in misfits.items():
            refusals.append(ConfigError(f"{Path(path).name} does not fit {_list_tables(unsuited)}: {reason}"))
    return fitting


def _list_tables(tables: Sequence[str]) -> str:
    return f"table{'s' * (len(tables) > 1)} {', '.join(tables)}"


def keep_cheapest_cells(expansions: Sequence[ExpandedTable]) -> list[ExpandedTable]:
    """Return the tables without those cells of own rows that are too dear for a CPU, and tell the user of them."""
    kept = []
    for expansion in expansions:
        dear = {cell for cell, own in expansion.own_cells.items() if not own.is_cheapest}
        if dear:
            print_line(
                f"{expansion.name}: no GPU here, so {len(dear)} cells that train the whole encoder are left out; "
                "--cell '*' (CELL='*') includes them"
            )
        kept.append(expansion.with_cells(set(expansion.cells) - dear))
    return kept


def print_own_row_advice(expansions: Sequence[ExpandedTable]) -> None:
    """Print which command gives the numbers of own rows on real data."""
    has_methods = any(cell.method for expansion in expansions for cell in expansion.own_cells.values())
    subject, verb = ("a method", "plan") if has_methods else ("an encoder", "run")
    names = [
        expansion.name
        for expansion in expansions
        if expansion.own_cells and any(replicate.evaluation.data.stand_in for replicate in expansion.replicates)
    ]
    if names:
        print_line(
            f"stand-in data: the profile {expansions[0].profile} uses small generated stand-ins, whose numbers say "
            f"nothing about {subject}. On the real datasets that you have prepared: "
            f"`harness {verb} {' '.join(names)} --profile {PAPER_PROFILE}`"
        )
