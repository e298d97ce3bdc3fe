"""Check that MLflow has each point of the metric logs exactly once, and one run for each key."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

from mlflow.tracking import MlflowClient

from harness.tracking.metric_log import MetricLog
from harness.tracking.mlflow_tags import COST_PREFIX, KEY_TAG, RESULT_PREFIX
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import EXPERIMENT_NAME

Points = Counter[tuple[str, str, int, int, str]]  # key, metric, step, time, value


@dataclass(frozen=True)
class PointDifference:
    """The metric values that MLflow lacks, and those that it has twice or in a second MLflow run with the same key."""

    points: int
    lost: Points
    doubled: Points


def compare_with_mlflow(runs: RunsFolder, uri: str) -> PointDifference:
    """Compare the runs in a folder with the active MLflow runs at a tracking URI."""
    told, held = Counter(_spooled_points(runs)), Counter(_mlflow_points(uri))
    return PointDifference(told.total(), told - held, held - told)


def _spooled_points(runs: RunsFolder) -> Iterator[tuple[str, str, int, int, str]]:
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        for point in MetricLog(runs.attempt_folder(key) / "spool.jsonl").read():
            for name, value in point.metrics.items():
                yield key, name, point.step, point.time_unix_ms, repr(value)
        record = runs.read(key)
        assert record is not None
        ended = round((record.ended_unix_s or record.started_unix_s) * 1000)
        for prefix, numbers in (
            (RESULT_PREFIX, {**record.validation_score, **record.results}),
            (COST_PREFIX, record.cost),
        ):
            for name, value in numbers.items():
                yield key, f"{prefix}{name}", 0, ended, repr(float(value))


def _mlflow_points(uri: str) -> Iterator[tuple[str, str, int, int, str]]:
    client = MlflowClient(uri)
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
    assert experiment is not None
    for run in client.search_runs([experiment.experiment_id], max_results=50_000):
        for name in run.data.metrics:
            for metric in client.get_metric_history(run.info.run_id, name):
                yield run.data.tags[KEY_TAG], name, metric.step, metric.timestamp, repr(metric.value)
