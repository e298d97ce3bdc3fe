"""Collect the runs behind all numbers of the HTML page, as data for its script."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote, urlsplit

from harness.config.expanded_table import ExpandedTable
from harness.reporting.table import Table
from harness.specs.run_key import to_json_value
from harness.tracking.records import Record
from harness.tracking.results import Results

HOST_PATTERN = re.compile(r"[A-Za-z0-9.:_-]+")
# settings that differ between the runs of a cell, and are therefore shown for each run
PER_RUN_SETTINGS = ("seed", "subject", "candidates")


def collect_provenance(
    tables: Sequence[Table], expansions: Sequence[ExpandedTable], results: Results, run_progress: Mapping[str, float]
) -> dict[str, Any]:
    """Return the runs, specs and values that the page shows when the user selects a number.

    `run_progress` maps the key of each run that is being executed to its progress, from 0 to 1.
    """
    replicates = [replicate for expansion in expansions for replicate in expansion.replicates]
    specs = {key: spec for replicate in replicates for key, spec in replicate.specs.items()}
    distinct: dict[str, int] = {}  # maps each spec, as JSON text, to its position in the list of specs
    runs = {}
    for key, spec in specs.items():
        shared = {name: value for name, value in to_json_value(spec).items() if name not in PER_RUN_SETTINGS}
        place = distinct.setdefault(json.dumps(shared, sort_keys=True), len(distinct))
        state = "needs no run" if getattr(spec, "initial_seed", None) is not None else "pending"
        facts = {"kind": spec.kind, "spec": place, "state": state, "share": run_progress.get(key)}
        facts["candidates"] = getattr(spec, "candidates", None)
        runs[key] = _without_empty_values(facts | _mlflow_facts(key, results) | _record_facts(key, results))
    cells: dict[str, list[dict[str, Any]]] = {}
    for replicate in replicates:
        seed_keys = {"seed": replicate.seed, "encoder": replicate.encoder_key, "evaluation": replicate.evaluation_key}
        cells.setdefault(f"{replicate.table}:{replicate.cell}", []).append(seed_keys)
    values = {
        f"{table.layout.table}:{cell}:{metric}": {str(seed): f"{value:.6g}" for seed, value in number.values.items()}
        for table in tables
        for (cell, metric), number in table.numbers.items()
        if number.values
    }
    return {"cells": cells, "runs": runs, "specs": [json.loads(text) for text in distinct], "values": values}


def _without_empty_values(facts: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in facts.items() if value not in (None, "", ())}


def _mlflow_facts(key: str, results: Results) -> dict[str, str]:
    """Return the id of the row in which MLflow shows a run, and its address if there is a server."""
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
        "hardware": describe_hardware(record),
        "cost": f"{cost[0]:.3g} {cost[1]}" if (cost := cost_in_hours(record)) else "",
        "error": record.error,
        "notes": record.notes,
    }


def describe_hardware(record: Record) -> str:
    device, world = record.environment.get("device", ""), record.environment.get("world", 1)
    if device == "cpu":
        device = f"CPU, threads: {record.environment.get('threads', 1)}"
    return f"{world} x {device}" if world != 1 else str(device)


def cost_in_hours(record: Record) -> tuple[float, str] | None:
    """Return the cost of a run in hours, summed over all workers, and the unit of these hours; None if unknown.

    An hour on half a GPU counts as half a GPU-hour.
    """
    if "worker_s" not in record.cost:
        return None
    unit = "hours on a CPU" if record.environment.get("device") == "cpu" else "GPU-hours"
    share = record.environment.get("gpu_share", 1.0)
    if not isinstance(share, int | float):  # a results file may contain any value for `gpu_share`
        return None
    return record.cost["worker_s"] * share / 3600, unit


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
