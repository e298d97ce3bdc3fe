"""Read and check tables/table<ID>.yaml."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import fields, is_dataclass, replace
from typing import Any, get_type_hints

from harness.config.declarations import paper_order, project_root, read_as
from harness.config.yaml_document import Document, read_yaml
from harness.core.from_dict import unknown
from harness.reporting.layouts.protocol_tables import described_cells
from harness.reporting.layouts.table_layout import ALONE, Layout, Row, cells_of
from harness.specs.metrics import METRICS
from harness.specs.pretraining import Pretrain


def layout_ids() -> list[str]:
    """Return the ids of all tables that can be printed, in the paper's order."""
    folder = project_root() / "tables"
    return sorted((path.stem.removeprefix("table") for path in folder.glob("table*.yaml")), key=paper_order)


def read_layout(table: str, cells: tuple[str, ...]) -> Layout:
    """Read and check the layout of a table.

    The rows must show three kinds of cells completely, and no others: the cells in `cells`, which have runs; the cells
    whose numbers the paper quotes from other work; and the cells that `described_cells` returns.
    """
    document = read_yaml(project_root() / "tables" / f"table{table}.yaml")
    layout = read_as(Layout, document)
    if layout.table != table:
        raise document.error("table", f"is '{layout.table}' in the file of table {table}")
    layout = replace(
        layout,
        rows=tuple(_rows(layout, document)),
        quoted=tuple(cell for told in layout.quoted for cell in _of_groups(layout, told).values()),
    )
    _check_rows(layout, document, cells)
    _check_metrics(layout, document)
    _check_columns(layout, document)
    return layout


def _rows(layout: Layout, document: Document) -> Iterator[Row]:
    """Yield the rows; each pattern such as `{group}_4096` is replaced by the cells of all groups."""
    for number, row in enumerate(layout.rows):
        where, name = f"rows[{number}]", "cells" if layout.groups else "cell"
        for key in row:
            _known(key, [name, *layout.columns], "column", document, where)
        told = row.get(name)
        if told is None:
            raise document.error(where, f"names no {name.removesuffix('s')}")
        if not layout.groups:
            yield row
            continue
        cells = told if isinstance(told, dict) else _of_groups(layout, str(told))
        if ALONE in cells:
            raise document.error(
                where, f"cells: '{told}' needs a {{group}}, which stands for {', '.join(layout.groups)}"
            )
        for group in cells:
            _known(group, layout.groups, "group", document, f"{where}.cells")
        yield {**row, "cells": cells}


def _of_groups(layout: Layout, cells: str) -> dict[str, str]:
    """Replace a pattern such as `{group}_4096` by the cells of all groups.

    A name without `{group}` stands for a single cell.
    """
    if "{group}" not in cells:
        return {ALONE: cells}
    return {group: cells.replace("{group}", group) for group in layout.groups}


def _check_rows(layout: Layout, document: Document, declared: tuple[str, ...]) -> None:
    for cell in layout.quoted:
        if cell in declared:
            problem = f"'{cell}' has runs: experiments/tables/table{layout.table}.yaml declares them"
            raise document.error("quoted", problem)
    cells = (*declared, *layout.quoted, *described_cells(layout.table))
    shown = [(number, cell) for number, row in enumerate(layout.rows) for cell in cells_of(row).values()]
    for number, cell in shown:
        _known(cell, cells, "cell", document, f"rows[{number}]")
    once = {cell for _, cell in shown}
    if missing := [cell for cell in cells if cell not in once]:
        raise document.error("rows", f"has no row for {', '.join(missing)}")
    if len(once) != len(shown):
        raise document.error("rows", "shows a cell twice")
    for cell in layout.paper:
        _known(cell, cells, "cell", document, f"paper.{cell}")


def _check_metrics(layout: Layout, document: Document) -> None:
    groups = {cell: group for row in layout.rows for group, cell in cells_of(row).items()}
    for group in layout.groups or (ALONE,):
        own = bool(layout.groups) and bool(layout.groups[group].metrics)
        key = f"groups.{group}.metrics" if own else "metrics"
        if not layout.metrics_of(group):
            raise document.error(f"groups.{group}" if layout.groups else "metrics", "names no metric")
        for metric in layout.metrics_of(group):
            _known(metric, METRICS, "metric", document, key)
    for cell, numbers in layout.paper.items():
        for metric in numbers:
            _known(metric, METRICS, "metric", document, f"paper.{cell}")
            if metric not in layout.metrics_of(groups[cell]):
                raise document.error(f"paper.{cell}", f"'{metric}' has no column in this table")


def _check_columns(layout: Layout, document: Document) -> None:
    within = () if layout.bold.within is None else (layout.bold.within,)
    for key, names in (("merged", layout.merged), ("settings", layout.settings), ("bold.within", within)):
        for name in names:
            _known(name, layout.columns, "column", document, key)
    for name, setting in layout.settings.items():
        if not _is_field(Pretrain, setting.partition("[")[0]):
            raise document.error(f"settings.{name}", f"'{setting}' is not a pretraining setting")


def _is_field(cls: Any, dotted: str) -> bool:
    name, _, rest = dotted.partition(".")
    if not is_dataclass(cls) or name not in (one.name for one in fields(cls)):
        return False
    return not rest or _is_field(get_type_hints(cls)[name], rest)


def _known(name: str, known: Collection[str], what: str, document: Document, key: str) -> None:
    if name not in known:
        raise document.error(key, unknown(name, known, what))
