"""Say what MLflow should show of a cell and seed, and compare that with what it has; mlflow.py does the sending.

Each cell and seed is one MLflow run, here called a row, which joins a pretraining and its evaluation: their settings
are its parameters, their curves and scores its metrics, and their records its tags. In this file, `row` is what MLflow
should have, and `run` is what it has.

Only mlflow.py imports this file, after it has configured MLflow's client.
"""

from __future__ import annotations

import hashlib
import json
import math
import os
import re
import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass, replace

from mlflow.entities import Metric, Run

from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.core.files import (
    shared_path_exists,
)
from harness.specs.metrics import is_test_metric
from harness.tracking.inputs import OUTDATED
from harness.tracking.records import FINISHED_STATES, MetricLog, Record, parse_record
from harness.tracking.results import Copy, Results, list_scores

ROW_TAG = "harness.row"  # identifies a row, which people may rename
POINTS_TAG = "harness.points"  # how many points of its curves a row has received
RECORDS_TAG = "harness.records"  # JSON, in numbered parts
OUTDATED_TAG = "harness.outdated"  # the keys of those runs; only their home can compare them with the datasets
CHARTED_CURVES = ("pretrain.loss", "pretrain.spread")
CHARACTERS_PER_TAG = 5000  # every store accepts this many
CHARACTERS_PER_PARAMETER = 6000
STATUS_BY_STATE = {
    "pending": "SCHEDULED",
    "running": "RUNNING",
    "done": "FINISHED",
    "failed": "FAILED",
    "diverged": "FAILED",
    "stopped": "KILLED",
    "retired": "KILLED",
    "outdated": "KILLED",
}


@dataclass(frozen=True)
class Row:
    """One cell and seed as MLflow should show it; `logs` has the curves of its encoder and of its evaluation."""

    name: str
    status: str
    records: dict[str, Record]
    logs: dict[str, tuple[Record, MetricLog]]
    parameters: dict[str, str]
    scores: dict[str, Metric]
    tags: dict[str, str]

    @property
    def started_unix_ms(self) -> int:
        return round(1000 * min(record.started_unix_s for record in self.records.values()))

    @property
    def ended_unix_ms(self) -> int:
        return round(1000 * max(record.ended_unix_s or record.started_unix_s for record in self.records.values()))

    def list_copies(self, experiment_id: str, run_id: str) -> dict[str, Copy]:
        return {key: Copy(record, experiment_id, run_id) for key, record in self.records.items()}


def build_row(expansion: ExpandedTable, replicate: CellReplicate, results: Results) -> Row | None:
    """Return the row of a cell and seed; None if none of its runs has begun here, or if a record cannot be read."""
    records = {record.key: record for record in results.list_records(replicate.keys)}
    if results.runs is None or not results.has_begun(replicate) or not results.unreadable.isdisjoint(replicate.keys):
        return None
    name = name_row(replicate)
    state = _find_row_state(replicate, results)

    logs = {}
    if replicate.encoder_key in records:
        logs["encoder"] = records[replicate.encoder_key], results.runs.metric_log(replicate.encoder_key)
    if replicate.evaluation_key in records and replicate.evaluation_key != replicate.encoder_key:
        logs["evaluation"] = records[replicate.evaluation_key], results.runs.metric_log(replicate.evaluation_key)
    finished = results.finished(record.key for record, _ in logs.values())
    scores = _collect_scores(finished, expansion)

    settings = {**expansion.cell_settings[replicate.cell], "cell": replicate.cell, "seed": replicate.seed}
    settings |= {"encoder_key": replicate.encoder_key, "evaluation_key": replicate.evaluation_key}
    parameters = {setting: str(value)[:CHARACTERS_PER_PARAMETER] for setting, value in settings.items()}

    log_sizes = [_measure_log(log) for _, log in logs.values()]
    tags = {
        ROW_TAG: name,
        "state": state,
        "collapsed": str(any(record.flags.get("collapsed") for record in finished)),
        "error": " ".join(record.error for record in records.values() if record.error)[:CHARACTERS_PER_TAG],
        OUTDATED_TAG: " ".join(key for key in records if results.state(key) == OUTDATED),
        **_pack_records(records.values()),
        # changes with new points, and is sent last, so that it shows that everything else has arrived
        "harness.stamp": short_digest(repr((sorted(scores), log_sizes)).encode()),
    }
    return Row(name, STATUS_BY_STATE[state], records, logs, parameters, scores, tags)


def name_row(replicate: CellReplicate) -> str:
    return f"{replicate.cell}/seed{replicate.seed}"


def short_digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def _find_row_state(replicate: CellReplicate, results: Results) -> str:
    """Return the state of a cell's seed; unlike a table, a row tells retired and running from pending."""
    state = results.seed_state(replicate)
    if state != "pending":
        return state
    states = [results.state(key) for key in replicate.keys]
    if "retired" in states:
        return "retired"
    return "running" if "running" in states else "pending"


def _collect_scores(finished: Iterable[Record], expansion: ExpandedTable) -> dict[str, Metric]:
    scores = {}
    for record in finished:
        ended_unix_ms = round(1000 * (record.ended_unix_s or record.started_unix_s))
        for metric, value in list_scores(record).items():
            if is_test_metric(metric) and _hides_test_results(expansion):
                continue
            column = re.sub(r"^pretrain\.", "final.", _name_metric(metric))  # its curve has the name already
            scores[column] = Metric(column, value, ended_unix_ms, 0)
    return scores


def _name_metric(name: str) -> str:
    """Replace the characters that MLflow refuses, as in a custom method's `acc@1`."""
    return re.sub(r"[^\w./: -]", "_", name)


def _hides_test_results(expansion: ExpandedTable) -> bool:
    """Return whether test results are no metrics, because sorting a sweep by them would choose on the test split."""
    experiment = expansion.experiment
    return experiment.test == "none" or (experiment.test != "all" and bool(experiment.varied))


def _measure_log(log: MetricLog) -> int:
    if not shared_path_exists(log.path):
        return 0
    with log.path.open("rb") as file:  # NFS asks its server for the size only when a file is opened
        return os.fstat(file.fileno()).st_size


def _pack_records(records: Collection[Record]) -> dict[str, str]:
    """Return records as tags, which a search returns; their specs are left out, because the parameters have them."""
    content = json.dumps([asdict(replace(record, spec={})) for record in records], separators=(",", ":"))
    starts = range(0, len(content), CHARACTERS_PER_TAG)
    return {f"{RECORDS_TAG}.{part}": content[start : start + CHARACTERS_PER_TAG] for part, start in enumerate(starts)}


def unpack_records(run: Run) -> list[Record]:
    """Return the records in the tags of a row; raise ValueError if they are damaged."""
    parts: list[str] = []
    while part := run.data.tags.get(f"{RECORDS_TAG}.{len(parts)}"):
        parts.append(part)
    records, _ = json.JSONDecoder().raw_decode("".join(parts) or "[]")  # longer records may have left parts behind
    if not isinstance(records, list):
        raise ValueError("they are no list")
    return [parse_record(record) for record in records]


def read_curves(row: Row) -> tuple[dict[str, str], dict[str, list[Metric]]]:
    """Return the points of a row's curves by role, and parameters that change whenever earlier points become invalid.

    MLflow refuses to change a parameter, so a command with outdated points cannot add them to the present ones.
    """
    versions = {}
    metrics: dict[str, list[Metric]] = {role: [] for role in row.logs}
    for role, (record, log) in row.logs.items():
        points, drop_count = log.history()
        versions[f"{role}_attempt"] = f"{record.started_unix_s!r}/{drop_count}"
        for point in points:
            for name, value in point.metrics.items():
                metrics[role].append(Metric(_name_metric(name), value, point.time_unix_ms, point.step))
    return versions, metrics


# Comparing with what MLflow has


def list_unsent(run: Run, curves: Mapping[str, list[Metric]]) -> list[Metric]:
    """Return the points that a row may lack; to send all again would take ever longer in a long training."""
    unsent = []
    for role, metrics in curves.items():
        sent = run.data.tags.get(f"{POINTS_TAG}.{role}", "")
        unsent += metrics[int(sent) :] if sent.isdecimal() else metrics
    return unsent


def is_complete(run: Run, row: Row) -> bool:
    """Return whether MLflow has everything of a row."""
    return (
        run.info.status == row.status
        and row.tags.items() <= run.data.tags.items()
        and row.parameters.items() <= run.data.params.items()
        and all(_has_score(run, name, row) for name in row.scores)
    )


def is_only_copy(run: Run, replicate: CellReplicate, results: Results) -> bool:
    """Return whether a row is read from MLflow, and not replaced: the home lacks all of it, or a finished part."""
    if run.data.params.get("evaluation_key") != replicate.evaluation_key:
        return False
    if not results.has_begun(replicate):
        return True
    if run.data.tags.get("state") not in FINISHED_STATES or "retired" in map(results.state, replicate.keys):
        return False
    sent = _list_sent_runs(run).intersection(replicate.keys)
    return any(results.read_record(key) is None and key not in results.unreadable for key in sent)


def is_dropped(run: Run, expansion: ExpandedTable, results: Results) -> bool:
    """Return whether an experiment no longer has the cell of a row, and the home could send the row again."""
    keys = _list_sent_runs(run)
    if not keys or run.data.params.get("cell") in expansion.declared:
        return False
    return all(key.isalnum() and results.read_record(key) for key in keys)  # a key becomes part of a path


def _list_sent_runs(run: Run) -> set[str]:
    """Return the keys of a row's encoder and evaluation, as far as they had begun when it was sent."""
    parameters = run.data.params
    return {parameters.get(f"{role}_key", "") for role in ("encoder", "evaluation") if f"{role}_attempt" in parameters}


def can_be_completed(run: Run, row: Row, parameters: Mapping[str, str], curves: Mapping[str, list[Metric]]) -> bool:
    """Return whether a run has no wrong score or parameter, which MLflow could not take back."""
    scores = set(run.data.metrics)
    for metrics in curves.values():
        scores -= {metric.key for metric in metrics}
    has_right_scores = all(_has_score(run, name, row) for name in scores)
    return has_right_scores and run.data.params.items() <= parameters.items()


def _has_score(run: Run, name: str, row: Row) -> bool:
    if name not in run.data.metrics or name not in row.scores:
        return False
    stored = restore_infinity(run.data.metrics[name])
    recorded = restore_infinity(row.scores[name].value)
    return stored == recorded or (math.isnan(stored) and math.isnan(recorded))


def restore_infinity(value: float) -> float:
    """Undo that MLflow stores an infinite number as the largest finite one."""
    return math.copysign(math.inf, value) if abs(value) >= sys.float_info.max else value


# The page of an experiment


def describe_view(expansion: ExpandedTable) -> str:
    """Return an experiment's page as MLflow's button `Share` saves it.

    Its first column is the validation result, and its first charts plot this against each swept setting.
    """
    replicates = {replicate.cell: replicate for replicate in expansion.replicates}.values()  # one for each cell
    metrics = [replicate.validation_metric for replicate in replicates]
    if not _hides_test_results(expansion):
        metrics += [replicate.test_metric for replicate in replicates]
    metrics = [metric for metric in dict.fromkeys(metrics) if metric]
    if not metrics:
        metrics = ["pretrain.loss"]
    swept = expansion.experiment.varied

    columns = [f"metrics.`{metric}`" for metric in metrics]
    columns += [f"params.`{setting}`" for setting in swept]
    columns += ["tags.`state`", "tags.`collapsed`"]
    widths = {"attributes.`Run Name`": 280} | dict.fromkeys(columns, 200)
    charts: list[dict[str, object]] = []
    for setting in swept:
        axes = {"xaxis": {"type": "PARAM", "key": setting}, "yaxis": {"type": "METRIC", "key": metrics[0]}}
        charts.append({"uuid": setting, "type": "SCATTER", **axes})
    line = {"type": "LINE", "xAxisKey": "step", "lineSmoothness": 0}
    charts += [{"uuid": curve, "metricKey": curve, **line} for curve in CHARTED_CURVES]
    view = {
        "selectedColumns": columns,
        "columnOrder": list(widths),
        "columnWidths": widths,
        "runsHiddenMode": "SHOW_ALL",  # or the charts have only ten rows
        "compareRunSections": [{"uuid": "charts", "name": "Charts", "display": True, "columns": 1}],
        "compareRunCharts": [chart | {"metricSectionId": "charts"} for chart in charts],
    }
    return json.dumps(view)
