"""Turn `--encoder` into tables with own rows, and tell the user how to get real numbers from them soon."""

from __future__ import annotations

from collections.abc import Sequence

from harness.commands.arguments import EncoderChoice
from harness.commands.encoders import resolve_encoder
from harness.commands.output import print_line, print_warning
from harness.commands.selection import parse_table_names
from harness.config.encoder_descriptions import read_description
from harness.config.expand import needs_feature_maps
from harness.config.expanded_table import ExpandedTable
from harness.config.own_rows import OwnRows, save_own_rows
from harness.config.sweep_file import is_plain_line
from harness.config.table_file import read_table_file, table_ids
from harness.core.errors import ConfigError

PAPER_PROFILE = "imagenet"


def name_tables_with_encoders(names: Sequence[str], choices: Sequence[EncoderChoice], profile: str) -> Sequence[str]:
    """Return the names of the requested tables with a row for each encoder; without encoders, return `names`.

    Encoders are imported if necessary. A table that cannot take them is left out with a warning. Raises ConfigError if
    no table is left.
    """
    if not choices:
        return names
    for choice in choices:
        if choice.label is not None and not (choice.label.strip() and is_plain_line(choice.label)):
            raise ConfigError(f"--label of {choice.word}: must be one line of text without control characters")
    tables = _tables_of_evaluations(names)
    encoders = [resolve_encoder(choice.word, profile) for choice in choices]
    labels = {encoder.name: choice.label for encoder, choice in zip(encoders, choices, strict=True) if choice.label}
    titles = {encoder.name: encoder.title for encoder in encoders}
    without_maps = {name for name in titles if not read_description(name).spec.has_feature_maps}
    dense = [table for table in tables if without_maps and needs_feature_maps(table)]
    if dense:
        lacking = " and ".join(title for name, title in titles.items() if name in without_maps)
        problem = f"no row for {lacking} in {_list_tables(dense)}: the dense tasks need the feature maps of a ResNet"
        if dense == tables and without_maps == titles.keys():
            raise ConfigError(problem, "name another table, such as 1a, 2a or 3")
        print_warning(problem)
    own_tables = []
    for table in tables:
        suited = {name: title for name, title in titles.items() if table not in dense or name not in without_maps}
        if suited:
            own_tables.append(f"table{save_own_rows(OwnRows(table=table, encoders=suited), labels)}")
    return own_tables


def _tables_of_evaluations(names: Sequence[str]) -> list[str]:
    """Return those of the requested tables that can have own rows, and say which of the named ones cannot."""
    selection = parse_table_names(names)
    suited = [table for table in table_ids() if read_table_file(table)[0].own_cells]
    tables = [table for table in selection.tables if table in suited]
    others = [table for table in selection.tables if table not in suited]
    left_out = [*([_list_tables(others)] if others else []), *(f"figure {figure}" for figure in selection.figures)]
    problem = f"--encoder adds no row to {', '.join(left_out)}"
    reason = f"a trained encoder fits only into the paper's tables of evaluations: {', '.join(suited)}"
    if not tables:
        raise ConfigError(problem, reason)
    if left_out and not selection.everything:
        print_warning(f"{problem}; {reason}")
    return tables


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
    """Print which command gives an encoder's numbers on real data, if the profile has only stand-ins."""
    names = [
        expansion.name
        for expansion in expansions
        if expansion.own_cells and any(replicate.evaluation.data.stand_in for replicate in expansion.replicates)
    ]
    if names:
        print_line(
            f"stand-in data: the profile {expansions[0].profile} uses small generated stand-ins, whose numbers say "
            "nothing about an encoder. On the real datasets that you have prepared: "
            f"`harness run {' '.join(names)} --profile {PAPER_PROFILE}`"
        )
