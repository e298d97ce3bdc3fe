"""Check that MLflow has each point of the metric logs exactly once, and each result."""

import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

from mlflow.tracking import MlflowClient

from harness.specs.metric_names import shown_name
from harness.tracking.records import RunsFolder
from tests.support.mlflow_page import list_shown_runs

Place = tuple[str, str, int]  # key, metric, step
Point = tuple[str, str, int, int, str]  # key, metric, step, time, and the float as a text, so that NaN equals NaN


@dataclass(frozen=True)
class PointDifference:
    """The steps for which MLflow lacks a value, and those for which it has several, or one that no run reported."""

    points: int
    lost: Counter[Place]
    doubled: Counter[Place]


def compare_with_mlflow(runs: RunsFolder, uri: str) -> PointDifference:
    """Compare the runs in a folder with the rows that MLflow's saved views show, where each must be in one row.

    A run that has resumed from a checkpoint has reported some steps twice, and MLflow must have one of the two.
    Every point is required, so the runs must be too short for thinning: at most 5,000 steps, or only reports.
    """
    valid: Counter[Place] = Counter()
    reported: set[Point] = set()
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        scores = list(_list_scores(runs, key))
        valid.update(score[:3] for score in scores)
        for point in runs.metric_log(key).read():
            valid.update((key, shown_name(name), point.step) for name in point.metrics)
        reported.update(scores, _list_reported_points(runs, key))
    points = list(_mlflow_points(uri))
    held = Counter(point[:3] for point in points)
    allowed = valid | Counter({point[:3] for point in reported})
    invented = Counter(point[:3] for point in points if point not in reported)
    return PointDifference(valid.total(), valid - held, (held - allowed) | invented)


def _list_reported_points(runs: RunsFolder, key: str) -> Iterator[Point]:
    """Yield the points in all lines of a run's log, also in those that were marked as invalid later."""
    path = runs.metric_log(key).path
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    for line in map(json.loads, lines):
        for name, value in line.get("metrics", {}).items():
            yield key, shown_name(name), line["step"], line["time_unix_ms"], repr(float(value))


def _list_scores(runs: RunsFolder, key: str) -> Iterator[Point]:
    record = runs.read(key)
    assert record is not None
    ended = round((record.ended_unix_s or record.started_unix_s) * 1000)
    for name, value in (record.validation_score | record.results).items():
        yield key, shown_name(name).replace("pretrain.", "final."), 0, ended, repr(float(value))


def _mlflow_points(uri: str) -> Iterator[Point]:
    client = MlflowClient(uri)
    for experiment in client.search_experiments():
        for run in list_shown_runs(client, experiment.experiment_id):
            for name in run.data.metrics:
                if name.startswith("system/"):  # they are in another log
                    continue
                role = "encoder_key" if name.startswith(("pretrain.", "final.")) else "evaluation_key"
                for metric in client.get_metric_history(run.info.run_id, name):
                    yield run.data.params[role], name, metric.step, metric.timestamp, repr(metric.value)
