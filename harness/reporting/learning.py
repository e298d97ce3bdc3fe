"""Collect for each pretraining whether it is learning, the numbers that show it, and its picture."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from harness.config.expanded_table import ExpandedTable
from harness.reporting.table import Table
from harness.specs.diagnosis import Diagnosis, diagnose_pretraining, list_values
from harness.tracking.records import PICTURE_FILE
from harness.tracking.results import Results

# the metrics beside a diagnosis, with their headings and the formats of their values
SHOWN_METRICS = {
    "loss": ("Loss", ".4g"),
    "spread": ("Spread", ".2f"),
    "effective_rank": ("Effective rank", ".1f"),
    "knn_valid": ("kNN accuracy (%)", ".1f"),
}


@dataclass(frozen=True)
class LearningSummary:
    """The diagnosis of a pretraining; `changes` has the first and the last value of each metric, by its heading."""

    diagnosis: Diagnosis
    changes: dict[str, str]
    picture: Path | None


def summarize_learning(key: str, results: Results) -> LearningSummary | None:
    """Return how a pretraining is doing; None if it has not reported yet, has failed or no longer counts."""
    state = results.state(key)
    if state not in ("running", "done", "diverged"):
        return None
    reports = [point.metrics for point in results.curve(key) if not point.is_brief]
    if (diagnosis := diagnose_pretraining(reports, state)) is None:
        return None
    record, folder = results.record(key), results.folder(key)
    if record and state == "done" and "collapsed" in record.flags:  # a results file may lack some of the reports
        diagnosis = replace(diagnosis, state="collapsed" if record.flags["collapsed"] else "learning")
    changes = {
        heading: f"{values[0]:{form}} → {values[-1]:{form}}" if len(values) > 1 else f"{values[0]:{form}}"
        for metric, (heading, form) in SHOWN_METRICS.items()
        if (values := list_values(reports, metric))
    }
    picture = folder / PICTURE_FILE if folder and os.access(folder / PICTURE_FILE, os.R_OK) else None
    return LearningSummary(diagnosis, changes, picture)


def summarize_custom_pretrainings(
    tables: Sequence[Table], expansions: Sequence[ExpandedTable], results: Results
) -> list[tuple[str, int, LearningSummary]]:
    """Return the name of the cell, the seed and the summary of each pretraining of custom sweeps and custom rows."""
    names = {table.layout.table: table.layout.cell_names() for table in tables}
    labels: dict[str, tuple[str, int]] = {}
    for expansion in expansions:
        for replicate in expansion.replicates:
            if replicate.pretraining and replicate.cell in expansion.row_names:
                name = names.get(expansion.table, {}).get(replicate.cell, replicate.cell)
                labels.setdefault(replicate.encoder_key, (name, replicate.pretraining.seed))
    return [(*label, summary) for key, label in labels.items() if (summary := summarize_learning(key, results))]
