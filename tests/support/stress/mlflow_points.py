"""Check that MLflow has each point of the metric logs exactly once, and each result."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

from mlflow.tracking import MlflowClient

from harness.tracking.records import RunsFolder

Points = Counter[tuple[str, str, int, int, str]]  # key, metric, step, time, value


@dataclass(frozen=True)
class PointDifference:
    """The metric values that MLflow lacks, and those that it has twice or in a second MLflow run with the same key."""

    points: int
    lost: Points
    doubled: Points


def compare_with_mlflow(runs: RunsFolder, uri: str) -> PointDifference:
    """Compare the runs in a folder with the active MLflow runs at a tracking URI, where each must be in one row."""
    told = Counter(_spooled_points(runs))
    held = Counter(_mlflow_points(uri))
    return PointDifference(told.total(), told - held, held - told)


def _spooled_points(runs: RunsFolder) -> Iterator[tuple[str, str, int, int, str]]:
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        for point in runs.metric_log(key).read():
            for name, value in point.metrics.items():
                yield key, name, point.step, point.time_unix_ms, repr(value)
        record = runs.read(key)
        assert record is not None
        ended = round((record.ended_unix_s or record.started_unix_s) * 1000)
        for name, value in (record.validation_score | record.results).items():
            yield key, name.replace("pretrain.", "final."), 0, ended, repr(float(value))


def _mlflow_points(uri: str) -> Iterator[tuple[str, str, int, int, str]]:
    client = MlflowClient(uri)
    experiments = [experiment.experiment_id for experiment in client.search_experiments()]
    for run in client.search_runs(experiments, max_results=50_000):
        for name in run.data.metrics:
            role = "encoder_key" if name.startswith(("pretrain.", "final.")) else "evaluation_key"
            for metric in client.get_metric_history(run.info.run_id, name):
                yield run.data.params[role], name, metric.step, metric.timestamp, repr(metric.value)
