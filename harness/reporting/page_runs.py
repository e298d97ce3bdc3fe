"""Collect what the HTML page shows of single runs: their origin, whether they are learning, and their curves."""

import json
import math
import os
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

from harness.config.expansion.table_spec import TableSpec
from harness.core.formulas import split_scripts
from harness.reporting.figures.colours import METHOD_COLOURS, VALUE_COLOURS, choose_colour
from harness.reporting.formats.text_table import format_signs
from harness.reporting.table import Table
from harness.specs.base import Spec
from harness.specs.custom_method import TERM_PREFIX
from harness.specs.diagnosis import Diagnosis, list_values
from harness.specs.kinds import get_metric
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import to_json_value
from harness.tracking.inputs import OUTDATED
from harness.tracking.records import FINISHED_STATES, PICTURE_FILE, MetricPoint, Record
from harness.tracking.results import Results

HOST_PATTERN = re.compile(r"[A-Za-z0-9.:_-]+")
# settings that differ between the runs of a cell, and are therefore shown for each run
PER_RUN_SETTINGS = ("seed", "subject", "candidates")
# the metrics beside a diagnosis, with the formats of their values
_SHOWN_FORMATS = {"loss": ".4g", "spread": ".2f", "effective_rank": ".1f", "knn_valid": ".1f"}
SHOWN_METRICS = {name: (get_metric(f"pretrain.{name}").title, form) for name, form in _SHOWN_FORMATS.items()}
# the metrics that a plot offers; the first available metric is the default
_PLOTTED_METRICS = ("pretrain.knn_valid", "pretrain.loss", "pretrain.spread", "pretrain.effective_rank")
CURVE_TITLES = {name: get_metric(name).title for name in _PLOTTED_METRICS}
MAX_CURVE_POINTS = 60  # longer curves are thinned out, because curves are a large part of the page's size


# The runs behind each number


def collect_provenance(
    tables: Sequence[Table], table_specs: Sequence[TableSpec], results: Results, run_progress: Mapping[str, float]
) -> dict[str, Any]:
    """Return the runs, specs and values that the page shows when the user selects a number.

    `run_progress` maps the key of each active run to its progress, from 0 to 1.
    """
    specs: dict[str, Spec] = {}
    cells: dict[str, list[dict[str, Any]]] = {}
    for table_spec in table_specs:
        for cell_seed in table_spec.cell_seeds:
            specs |= cell_seed.specs
            seed = {"seed": cell_seed.seed, "encoder": cell_seed.encoder_key, "evaluation": cell_seed.evaluation_key}
            cells.setdefault(f"{table_spec.table_id}:{cell_seed.cell_id}", []).append(seed)

    distinct: dict[str, int] = {}  # maps each spec, as JSON text, to its position in the list of specs
    runs = {}
    for key, spec in specs.items():
        shared = {name: value for name, value in to_json_value(spec).items() if name not in PER_RUN_SETTINGS}
        facts = {
            "kind": spec.kind,
            "spec": distinct.setdefault(json.dumps(shared, sort_keys=True), len(distinct)),
            "state": "pending" if getattr(spec, "initial_seed", None) is None else "needs no run",
            "share": run_progress.get(key),
            "candidates": getattr(spec, "candidates", None),
        }
        facts |= _mlflow_facts(key, results)
        facts |= _record_facts(key, results)
        runs[key] = {name: value for name, value in facts.items() if value not in (None, "", ())}

    values = {}
    for table in tables:
        for (cell_id, metric), number in table.numbers.items():
            if number.values:
                by_seed = {str(seed): f"{value:.6g}" for seed, value in number.values.items()}
                values[f"{table.layout.table}:{cell_id}:{metric}"] = by_seed
    return {"cells": cells, "runs": runs, "specs": [json.loads(text) for text in distinct], "values": values}


def _mlflow_facts(key: str, results: Results) -> dict[str, str]:
    """Return a run's MLflow run id, and its URL if there is a server."""
    copy = results.copies.get(key)
    if copy is None:
        return {}
    server = server_address(results.uri).rstrip("/")
    link = f"{server}/#/experiments/{copy.experiment_id}/runs/{copy.run_id}" if server else ""
    return {"mlflow": copy.run_id, "link": link}


def _record_facts(key: str, results: Results) -> dict[str, Any]:
    """Return what the record of a run says about its state, its code, its hardware and its cost."""
    record = results.record(key)
    if record is None:
        return {}
    return {
        "state": results.state(key),
        "commit": ", ".join(dict.fromkeys(origin.commit for origin in record.code_versions)),
        "chosen": record.selection.get("chosen"),
        "hardware": _describe_hardware(record),
        "cost": _describe_cost(record),
        "error": record.error,
        "notes": record.notes,
    }


def _describe_hardware(record: Record) -> str:
    device = record.environment.get("device", "")
    if device == "cpu":
        device = f"CPU, threads: {record.environment.get('threads', 1)}"
    workers = record.environment.get("world", 1)
    return str(device) if workers == 1 else f"{workers} x {device}"


def _describe_cost(record: Record) -> str:
    """Format the total worker hours of a run, weighted by each worker's share of a GPU; empty if unknown."""
    share = record.environment.get("gpu_share", 1.0)
    if "worker_s" not in record.cost:
        return ""
    hours = record.cost["worker_s"] * share / 3600
    unit = "hours on a CPU" if record.environment.get("device") == "cpu" else "GPU-hours"
    return f"{hours:.3g} {unit}"


def server_address(uri: str) -> str:
    """Return the address of the MLflow server for a browser, without user and password.

    Return an empty text if the results are not on a server.
    """
    try:
        parts = urlsplit(uri)
        port = f":{parts.port}" if parts.port else ""
    except ValueError:
        return ""
    if parts.scheme not in ("http", "https") or not HOST_PATTERN.fullmatch(parts.hostname or ""):
        return ""
    host = f"[{parts.hostname}]" if ":" in str(parts.hostname) else parts.hostname
    return f"{parts.scheme}://{host}{port}{quote(parts.path, safe='/%')}"


# Whether a pretraining run is learning


@dataclass(frozen=True)
class LearningSummary:
    """The diagnosis of a pretraining run; `changes` has the first and last value of each metric, by heading."""

    diagnosis: Diagnosis
    changes: dict[str, str]
    picture: Path | None


def summarize_learning(key: str, results: Results) -> LearningSummary | None:
    """Diagnose a pretraining run; return None if it has logged nothing yet, has failed or is outdated."""
    diagnosis = results.diagnose(key)
    if diagnosis is None:
        return None

    reports = [point.metrics for point in results.curve(key) if not point.is_brief]
    changes = {}
    for metric, (heading, number_format) in SHOWN_METRICS.items():
        values = list_values(reports, metric)
        if values:
            changes[heading] = format(values[0], number_format)
        if len(values) > 1:
            changes[heading] += f" → {values[-1]:{number_format}}"

    picture = None
    folder = results.folder(key)
    if folder and os.access(folder / PICTURE_FILE, os.R_OK):
        picture = folder / PICTURE_FILE
    return LearningSummary(diagnosis, changes, picture)


def summarize_custom_pretrainings(
    tables: Sequence[Table], table_specs: Sequence[TableSpec], results: Results
) -> list[tuple[str, int, LearningSummary]]:
    """Return the cell name, seed and summary of each pretraining run in custom sweeps and custom rows."""
    names = {table.layout.table: table.layout.cell_names() for table in tables}
    labels: dict[str, tuple[str, int]] = {}
    for table_spec in table_specs:
        for cell in table_spec.cells:
            name = names.get(table_spec.table_id, {}).get(cell.id, cell.id)
            for cell_seed in cell.seeds:
                if cell_seed.pretraining and cell.labels.custom:
                    labels.setdefault(cell_seed.encoder_key, (name, cell_seed.pretraining.seed))
    summaries = []
    for key, (name, seed) in labels.items():
        if summary := summarize_learning(key, results):
            summaries.append((name, seed, summary))
    return summaries


# Learning curves


def collect_curves(tables: Sequence[Table], table_specs: Sequence[TableSpec], results: Results) -> dict[str, Any]:
    """Return the learning curves for the page's script. Each run, and each list of epochs, is stored once.

    `lines` maps a key and the title of a metric to a position in `epochs`, and the values at these epochs. `cells` has
    the name, colour and run keys of each cell, and `tables` the cells of each table in the order of its rows.
    """
    pretrainings: dict[str, PretrainSpec] = {}
    for table_spec in table_specs:
        pretrainings |= {
            cell_seed.encoder_key: cell_seed.pretraining for cell_seed in table_spec.cell_seeds if cell_seed.pretraining
        }

    titles = list(CURVE_TITLES.values())
    lines: dict[str, dict[str, tuple[int, str]]] = {}
    epoch_lists: dict[str, int] = {}
    for key, spec in pretrainings.items():
        if results.state(key) in ("pending", OUTDATED):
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

    cells: dict[str, dict[str, Any]] = {}
    cells_by_table = {}
    tables_by_id = {table.layout.table: table for table in tables}
    for table_spec in table_specs:
        if table_spec.table_id not in tables_by_id:
            continue
        if described := _describe_cells(tables_by_id[table_spec.table_id], table_spec, results, lines):
            cells |= described
            cells_by_table[table_spec.table_id] = list(described)
    return {"titles": titles, "tables": cells_by_table, "cells": cells, "lines": lines, "epochs": list(epoch_lists)}


def _split_by_metric(reports: Sequence[MetricPoint], spec: PretrainSpec) -> dict[str, list[tuple[float, float]]]:
    """Return the epochs and finite values of each metric that the page offers, by its title."""
    images = spec.images
    term_prefix = f"pretrain.{TERM_PREFIX}"
    values_by_title: dict[str, dict[float, float]] = {}
    for report in reports:
        epoch = report.step * spec.schedule.batch_size / images
        for metric, value in report.metrics.items():
            title = CURVE_TITLES.get(metric)
            if metric.startswith(term_prefix):
                title = f"Loss term: {metric.removeprefix(term_prefix)}"
            if title and math.isfinite(value):
                values_by_title.setdefault(title, {})[epoch] = value
    return {title: sorted(values.items()) for title, values in values_by_title.items()}


def _describe_cells(
    table: Table, table_spec: TableSpec, results: Results, with_curves: Collection[str]
) -> dict[str, dict[str, Any]]:
    """Return the entries of a plot's legend, for the cells of a table that have curves."""
    names = table.layout.cell_names()
    colours = _choose_colours(table_spec, names)
    described = {}
    for cell in table.shown_cells:
        if cell.spec is None:
            continue
        keys = {seed.seed: seed.encoder_key for seed in cell.spec.seeds if seed.encoder_key in with_curves}
        if not keys:
            continue
        known = sum(seed.seed in keys or results.seed_state(seed) in FINISHED_STATES for seed in cell.spec.seeds)
        described[f"{table_spec.table_id}:{cell.id}"] = {
            "name": split_scripts(names[cell.id] + format_signs(cell.marks, known)),
            "colour": colours[cell.id],
            "keys": keys,
        }
    return described


def _choose_colours(table_spec: TableSpec, names: Mapping[str, str]) -> dict[str, str]:
    """Give each combination of swept values a colour, and every other cell the colour of its method.

    Methods with the same values share a colour, and the page's script gives them different dashes.
    """
    swept = {cell.id: repr(cell.declared.combination) for cell in table_spec.all_cells if cell.declared.combination}
    colours = {cell_id: _choose_method_colour(name) for cell_id, name in names.items() if cell_id not in swept}
    free = [colour for colour in VALUE_COLOURS if colour not in colours.values()]
    by_values = dict(zip(dict.fromkeys(swept.values()), cycle(free or VALUE_COLOURS)))
    return colours | {cell_id: by_values[values] for cell_id, values in swept.items()}


def _choose_method_colour(name: str) -> str:
    """Return the colour of a cell's method, which the papers' tables may name after a setting: `256, SimCLR`."""
    for label in name.split(", "):
        if label.partition(" (")[0] in METHOD_COLOURS:
            return choose_colour(label)
    return choose_colour(name)
