"""Collect the learning curves of the HTML page, as data from which its script draws the plots."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Any

from harness.config.expanded_table import ExpandedTable
from harness.reporting.colours import METHOD_COLOURS, choose_colour
from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.marks import count_marks
from harness.reporting.seed_results import collect_results
from harness.reporting.table import Table
from harness.reporting.text_table import format_signs
from harness.specs.custom_method import TERM_PREFIX
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from harness.tracking.inputs import OUTDATED
from harness.tracking.metric_log import MetricPoint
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
    """Return the learning curves for the page's script. Each run, and each list of epochs, is stored once.

    `lines` maps a key and the title of a metric to a position in `epochs`, and the values at these epochs. `cells` has
    the name, colour and pretrainings of each cell, and `tables` the cells of each table in the order of its rows.
    """
    pretrainings = {}
    for expansion in expansions:
        pretrainings |= {one.encoder_key: one.pretraining for one in expansion.replicates if one.pretraining}

    titles = list(CURVE_TITLES.values())
    lines: dict[str, dict[str, tuple[int, str]]] = {}
    epoch_lists: dict[str, int] = {}
    stored = results.find(pretrainings)
    for key, spec in pretrainings.items():
        if key not in stored or stored[key].state == OUTDATED:
            continue
        for title, points in _split_by_metric(results.curve(key), spec).items():
            stride = math.ceil(len(points) / MAX_CURVE_POINTS)
            kept = [*points[:-1:stride], points[-1]]
            epochs = " ".join(f"{epoch:.4g}" for epoch, _ in kept)
            values = " ".join(f"{value:.4g}" for _, value in kept)
            place = epoch_lists.setdefault(epochs, len(epoch_lists))
            lines.setdefault(key, {})[title] = (place, values)
            if title not in titles:
                titles.append(title)

    cells = {}
    cells_by_table = {}
    tables_by_id = {table.layout.table: table for table in tables}
    for expansion in expansions:
        if expansion.table not in tables_by_id:
            continue
        if described := _describe_cells(tables_by_id[expansion.table], expansion, results, lines):
            cells |= described
            cells_by_table[expansion.table] = list(described)
    return {"titles": titles, "tables": cells_by_table, "cells": cells, "lines": lines, "epochs": list(epoch_lists)}


def _split_by_metric(reports: Sequence[MetricPoint], spec: PretrainSpec) -> dict[str, list[tuple[float, float]]]:
    """Return the epochs and finite values of each metric that the page offers, by its title."""
    images = DATASETS[spec.data.dataset].images(spec.data.split)
    term_prefix = f"pretrain.{TERM_PREFIX}"
    values_by_title: dict[str, dict[float, float]] = {}
    for report in reports:
        epoch = report.step * spec.schedule.update_batch / images
        for metric, value in report.metrics.items():
            title = CURVE_TITLES.get(metric)
            if metric.startswith(term_prefix):
                title = f"Term of the loss: {metric.removeprefix(term_prefix)}"
            if title and math.isfinite(value):
                values_by_title.setdefault(title, {})[epoch] = value
    return {title: sorted(values.items()) for title, values in values_by_title.items()}


def _describe_cells(
    table: Table, expansion: ExpandedTable, results: Results, with_curves: Collection[str]
) -> dict[str, dict[str, Any]]:
    """Return the entries of a plot's legend, for the cells of a table that have curves."""
    names = table.layout.cell_names()
    collected = collect_results(expansion, results)
    described = {}
    for row in table.rows:
        for cell in cells_by_group(row).values():
            seeds = collected.get(cell, [])
            keys = {one.seed: one.encoder_key for one in seeds if one.encoder_key in with_curves}
            if not keys:
                continue
            known = sum(one.seed in keys or one.state in ("done", "diverged") for one in seeds)
            described[f"{expansion.table}:{cell}"] = {
                "name": names[cell] + format_signs(count_marks(seeds, ()), known),
                "colour": _choose_cell_colour(names[cell]),
                "keys": keys,
            }
    return described


def _choose_cell_colour(name: str) -> str:
    """Return the colour of a cell's method, which the papers' tables may name after a setting: `256, SimCLR`."""
    for label in name.split(", "):
        if label.partition(" (")[0] in METHOD_COLOURS:
            return choose_colour(label)
    return choose_colour(name)
