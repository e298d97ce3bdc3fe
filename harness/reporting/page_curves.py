"""Collect the learning curves of the HTML page, as data from which its script draws the plots."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from harness.config.expanded_table import ExpandedTable
from harness.reporting.figures.learning_curves import CurveReader, SeedCurve
from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.marks import format_marks
from harness.reporting.tables.table import Table, visible_rows
from harness.tracking.results import Results

# the metrics that a plot offers, with the titles of their axes; it begins with the first one that its cells have
CURVE_TITLES = {
    "pretrain.knn_valid": "kNN accuracy (%)",
    "pretrain.online_top1": "Online accuracy (%)",
    "pretrain.loss": "Loss",
    "pretrain.spread": "Spread of the projections",
    "pretrain.effective_rank": "Effective rank",
}
MAX_CURVE_POINTS = 60  # longer curves are thinned out, because curves are a large part of the page's size


def collect_curves(tables: Sequence[Table], expansions: Sequence[ExpandedTable], results: Results) -> dict[str, Any]:
    """Return the learning curves of all cells that have any. Each run, and each list of epochs, is stored once.

    `cells` has the name of each cell with the marks of its runs, and the key of each seed's pretraining. `tables` lists
    the cells of each table in the order of its rows. `lines` maps a key and the title of a metric to a position in
    `epochs`, and the values at these epochs.
    """
    reader = CurveReader(results, expansions)
    expanded = {expansion.table for expansion in expansions}
    cells: dict[str, dict[str, Any]] = {}
    cells_by_table: dict[str, list[str]] = {}
    lines: dict[str, dict[str, tuple[int, str]]] = {}
    epoch_lists: dict[str, int] = {}
    all_titles = dict(CURVE_TITLES)
    for table in (table for table in tables if table.layout.table in expanded):
        table_id, names = table.layout.table, table.layout.cell_names()
        in_rows = (cell for row in visible_rows(table) for cell in cells_by_group(row).values() if cell in table.cells)
        for cell in dict.fromkeys(in_rows):
            keys: dict[int, str] = {}
            terms = {metric: f"Term of the loss: {name}" for metric, name in reader.loss_terms(table_id, cell).items()}
            all_titles |= terms
            for metric, title in (CURVE_TITLES | terms).items():
                curve = reader.curve(table_id, cell, metric)
                for seed, line in curve.lines.items():
                    key = keys[seed] = curve.run_keys[seed]
                    epochs, values = _format_line(line)
                    lines.setdefault(key, {})[title] = (epoch_lists.setdefault(epochs, len(epoch_lists)), values)
            if keys:
                seeds = reader.seed_results(table_id, cell)
                known = sum(one.seed in keys or one.state in ("done", "diverged") for one in seeds)
                marks = format_marks(reader.marks(table_id, cell), known)
                cells[f"{table_id}:{cell}"] = {"name": names[cell] + marks, "keys": keys}
                cells_by_table.setdefault(table_id, []).append(f"{table_id}:{cell}")
    titles = list(all_titles.values())
    return {"titles": titles, "tables": cells_by_table, "cells": cells, "lines": lines, "epochs": list(epoch_lists)}


def _format_line(line: SeedCurve) -> tuple[str, str]:
    """Return the epochs and the values of a curve as two texts, with four digits; the last point is always kept."""
    points = (*line[: -1 : math.ceil(len(line) / MAX_CURVE_POINTS)], line[-1])
    return " ".join(f"{epoch:.4g}" for epoch, _ in points), " ".join(f"{value:.4g}" for _, value in points)
