"""Read and check tables/table<ID>.yaml."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import fields, is_dataclass, replace
from typing import Any, get_type_hints

from harness.config.experiment import table_sort_key
from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.from_dict import unknown_name_message
from harness.core.paths import definitions_root
from harness.reporting.layouts.protocol_tables import protocol_cells
from harness.reporting.layouts.table_layout import NO_GROUP, Row, TableLayout, cells_by_group
from harness.specs.metrics import METRICS
from harness.specs.pretraining import PretrainSpec


def table_layout_ids() -> list[str]:
    """Return the ids of all tables that can be printed, in the paper's order."""
    folder = definitions_root() / "tables"
    return sorted((path.stem.removeprefix("table") for path in folder.glob("table*.yaml")), key=table_sort_key)


def read_table_layout(table: str, cells: tuple[str, ...]) -> TableLayout:
    """Read and check the layout of a table.

    The rows must show three kinds of cells completely, and no others: the cells in `cells`, which have runs; the cells
    whose numbers the paper quotes from other work; and the cells that `protocol_cells` returns.
    """
    document = read_yaml(definitions_root() / "tables" / f"table{table}.yaml")
    layout = document_to_dataclass(TableLayout, document)
    if layout.table != table:
        raise document.error("table", f"is '{layout.table}' in the file of table {table}")
    layout = replace(
        layout,
        name=f"table{table}",
        title=layout.title or f"Table {table}",
        paper_table=table,
        rows=tuple(_expand_rows(layout, document)),
        quoted=tuple(cell for pattern in layout.quoted for cell in _expand_group_pattern(layout, pattern).values()),
    )
    _check_rows(layout, document, cells)
    _check_metrics(layout, document)
    _check_columns(layout, document)
    return layout


def _expand_rows(layout: TableLayout, document: YamlDocument) -> Iterator[Row]:
    """Yield the rows; each pattern such as `{group}_4096` is replaced by the cells of all groups."""
    for number, row in enumerate(layout.rows):
        where = f"rows[{number}]"
        name = "cells" if layout.groups else "cell"
        for key in row:
            _check_known(key, [name, *layout.columns], "column", document, where)
        declared = row.get(name)
        if declared is None:
            raise document.error(where, f"names no {name.removesuffix('s')}")
        if not layout.groups:
            yield row
            continue
        cells = declared if isinstance(declared, dict) else _expand_group_pattern(layout, str(declared))
        if NO_GROUP in cells:
            raise document.error(
                where, f"cells: '{declared}' needs a {{group}}, which stands for {', '.join(layout.groups)}"
            )
        for group in cells:
            _check_known(group, layout.groups, "group", document, f"{where}.cells")
        yield {**row, "cells": cells}


def _expand_group_pattern(layout: TableLayout, cells: str) -> dict[str, str]:
    """Replace a pattern such as `{group}_4096` by the cells of all groups.

    A name without `{group}` stands for a single cell.
    """
    if "{group}" not in cells:
        return {NO_GROUP: cells}
    return {group: cells.replace("{group}", group) for group in layout.groups}


def _check_rows(layout: TableLayout, document: YamlDocument, declared: tuple[str, ...]) -> None:
    for cell in layout.quoted:
        if cell in declared:
            problem = f"'{cell}' has runs: experiments/tables/table{layout.table}.yaml declares them"
            raise document.error("quoted", problem)
    cells = (*declared, *layout.quoted, *protocol_cells(layout.table))
    shown = [(number, cell) for number, row in enumerate(layout.rows) for cell in cells_by_group(row).values()]
    for number, cell in shown:
        _check_known(cell, cells, "cell", document, f"rows[{number}]")
    once = {cell for _, cell in shown}
    if missing := [cell for cell in cells if cell not in once]:
        raise document.error("rows", f"has no row for {', '.join(missing)}")
    if len(once) != len(shown):
        raise document.error("rows", "shows a cell twice")
    for cell in layout.paper:
        _check_known(cell, cells, "cell", document, f"paper.{cell}")


def _check_metrics(layout: TableLayout, document: YamlDocument) -> None:
    groups = {cell: group for row in layout.rows for group, cell in cells_by_group(row).items()}
    for group in layout.groups or (NO_GROUP,):
        own = bool(layout.groups) and bool(layout.groups[group].metrics)
        key = f"groups.{group}.metrics" if own else "metrics"
        if not layout.group_metrics(group):
            raise document.error(f"groups.{group}" if layout.groups else "metrics", "names no metric")
        for metric in layout.group_metrics(group):
            _check_known(metric, METRICS, "metric", document, key)
    for cell, numbers in layout.paper.items():
        for metric in numbers:
            _check_known(metric, METRICS, "metric", document, f"paper.{cell}")
            if metric not in layout.group_metrics(groups[cell]):
                raise document.error(f"paper.{cell}", f"'{metric}' has no column in this table")


def _check_columns(layout: TableLayout, document: YamlDocument) -> None:
    within = () if layout.bold.within is None else (layout.bold.within,)
    for key, names in (("merged", layout.merged), ("settings", layout.settings), ("bold.within", within)):
        for name in names:
            _check_known(name, layout.columns, "column", document, key)
    for name in (*layout.split.beside_paper, *layout.split.alone):
        _check_known(name, [*layout.groups, *layout.metrics], "group or metric", document, "split")
    for name, setting in layout.settings.items():
        if not _is_field(PretrainSpec, setting.partition("[")[0]):
            raise document.error(f"settings.{name}", f"'{setting}' is not a pretraining setting")


def _is_field(cls: Any, dotted: str) -> bool:
    name, _, rest = dotted.partition(".")
    if not is_dataclass(cls) or name not in (field.name for field in fields(cls)):
        return False
    return not rest or _is_field(get_type_hints(cls)[name], rest)


def _check_known(name: str, known: Collection[str], what: str, document: YamlDocument, key: str) -> None:
    if name not in known:
        raise document.error(key, unknown_name_message(name, known, what))
