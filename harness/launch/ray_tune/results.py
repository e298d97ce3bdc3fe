"""Make the runs of a command look like any other Ray Tune experiment, for `ExperimentAnalysis` and TensorBoard.

The harness never reads what Tune writes. Trials report training curves and validation scores, but no test score,
because sorting trials by it would select on the test split.
"""

import re
import secrets
import sys
import time
from collections.abc import Iterable, Mapping
from dataclasses import asdict
from types import ModuleType
from typing import Any, cast

from ray import tune
from ray.tune.logger import JsonLoggerCallback, TBXLoggerCallback

from harness.config.settings.names import EVALUATION_PREFIX
from harness.launch.driver import TrialRequest
from harness.planning.gpus import Resources
from harness.planning.plan import Plan, PlannedRun
from harness.specs.base import find_encoder_key
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.metric_names import shown_name
from harness.specs.metrics import is_test_metric
from harness.tracking.records import MetricPoint, Record, RunsFolder
from harness.tracking.results import list_scores

BASELINE_PREFIX = "untrained."
MAX_NAME_CHARACTERS = 100  # a name is part of a folder's name


def name_experiment(plan: Plan) -> str:
    """Return a name that is new, even if several jobs start the same command in the same second."""
    missing = {run.key for run in plan.missing}
    # the plan that repeats a search's best trials also contains the finished search
    names = [table.name for table in plan.table_specs if not missing.isdisjoint(table.runs())]
    subject = names[0] if len(names) == 1 else "tables"
    prefix = _to_name(f"{subject}_{plan.profile}")
    return f"{prefix}_{time.strftime('%Y-%m-%d_%H-%M-%S')}_{secrets.token_hex(3)}"


def _to_name(text: str) -> str:
    return re.sub(r"[^\w.=+-]", "_", text, flags=re.ASCII)[-MAX_NAME_CHARACTERS:]


def name_trial(run: PlannedRun) -> str:
    return _to_name(f"{run.cells[0]}_seed{run.seed}_{run.kind}")


def make_config(run: PlannedRun, request: TrialRequest | None) -> dict[str, Any]:
    """Return a trial's config: the swept settings, the cell, the seed and the request, which a replay does not have."""
    swept = dict(run.swept)
    if run.spec.is_pretraining:  # it serves all values of the evaluation's settings
        swept = {name: value for name, value in swept.items() if not name.startswith(EVALUATION_PREFIX)}
    replay = {"name": name_trial(run), "key": run.key, "updates": int(run.spec.updates)}
    needed = asdict(request) if request else replay | {"resources": None}
    return swept | {"cell": run.cells[0], "seed": run.seed, "kind": run.kind, "run": needed}


def read_request(config: Mapping[str, Any]) -> TrialRequest | None:
    """Return the request that `make_config` has put in a trial's config; None for a replay."""
    run = config["run"]
    if run["resources"] is None:
        return None
    return TrialRequest(**run | {"resources": Resources(**run["resources"])})


def report_curve(points: Iterable[MetricPoint], reported: int, updates: int) -> int:
    """Forward the reports after step `reported` to Tune, and return the last reported step."""
    for point in points:
        if point.step > reported and not point.is_brief:
            tenths = 10 * point.step // updates if updates else 0
            metrics = {shown_name(name): value for name, value in point.metrics.items()}
            tune.report({"state": "running", "update": point.step, "tenths": tenths, **metrics})
            reported = point.step
    return reported


def describe_end(record: Record) -> dict[str, Any]:
    """Return the last report of a trial: the state of its run, and the validation scores of an evaluation."""
    scores = {} if record.kind == "pretrain" else list_scores(record)
    validation = {shown_name(name): value for name, value in scores.items() if not is_test_metric(name)}
    return {"state": record.state, "error": record.error, **validation}


def replay_run(key: str, updates: int, store: RunsFolder) -> None:
    """Report the curve and the scores of a run that was trained together with another run, in that run's trial."""
    report_curve(store.metric_log(key).read(), -1, updates)
    if record := store.read(key):
        tune.report(describe_end(record))


def list_callbacks(plan: Plan) -> list[tune.Callback]:
    """Return the callbacks that write two files for each trial; each sees the changes that the earlier ones make."""
    baselines = set()
    for run in plan.missing:
        encoder = plan.specs.get(find_encoder_key(run.spec) or run.key)
        if isinstance(encoder, UntrainedEncoderSpec):
            baselines.add(run.key)
    return [_RenameBaselineMetrics(baselines), _TensorBoardLogger(), _JsonLogger()]


def _select_metrics(result: Mapping[str, Any]) -> dict[str, float]:
    """Return the metrics of the run, such as `pretrain.loss`; no other entry of a result has a dot in its name."""
    return {name: value for name, value in result.items() if "." in name}


class _RenameBaselineMetrics(tune.Callback):
    """Adds a prefix to the metrics of untrained encoders, so that none of them can be the best trial."""

    def __init__(self, keys: set[str]) -> None:
        self._keys = keys

    def on_trial_result(self, iteration: int, trials: Any, trial: Any, result: dict[str, Any], **info: Any) -> None:
        if trial.config["run"]["key"] in self._keys:
            for name in _select_metrics(result):
                result[BASELINE_PREFIX + name] = result.pop(name)


class _TensorBoardLogger(TBXLoggerCallback):
    """Plots only the run's metrics, and against its steps instead of the number of reports."""

    def __init__(self) -> None:
        """Hide torch from tensorboardX, whose optional import of it would delay the first trial by seconds."""
        sys.modules.setdefault("torch", cast("ModuleType", None))  # None makes an import fail
        try:
            super().__init__()
        finally:
            if sys.modules["torch"] is None:
                del sys.modules["torch"]

    def log_trial_result(self, iteration: int, trial: Any, result: dict[str, Any]) -> None:
        if metrics := _select_metrics(result):
            step = result.get("update", trial.last_result.get("update", 0))
            super().log_trial_result(iteration, trial, {"training_iteration": step, **metrics})

    def log_trial_end(self, trial: Any, failed: bool = False) -> None:
        """List only trials with a validation score under HParams, which takes its columns from an arbitrary trial."""
        scores = [name for name in trial.last_result if ".valid." in name and not name.startswith(BASELINE_PREFIX)]
        settings = {name: _to_hparam(value) for name, value in trial.config.items() if name != "run"}
        trial.evaluated_params = settings if scores else {}
        super().log_trial_end(trial, failed)


def _to_hparam(value: object) -> float | str:
    """Return a setting as a number or a text, because TensorBoard would show a list or None as an empty cell."""
    return value if isinstance(value, int | float) else str(value)


class _JsonLogger(JsonLoggerCallback):
    """Repeats the last point of the curve in a trial's last result, which `ExperimentAnalysis` tabulates.

    Earlier points are left out, or a logistic regression would show its chosen λ with the accuracy of another λ.
    """

    def __init__(self) -> None:
        super().__init__()
        self._last_points: dict[str, dict[str, float]] = {}  # by trial id

    def log_trial_result(self, iteration: int, trial: Any, result: dict[str, Any]) -> None:
        if "update" in result:
            self._last_points[trial.trial_id] = {"update": result["update"], **_select_metrics(result)}
        elif result["state"] not in ("waiting", "running"):
            result.update(self._last_points.pop(trial.trial_id, {}) | result)
        super().log_trial_result(iteration, trial, result)

    def update_config(self, trial: Any, config: dict[str, Any]) -> None:
        """Write no params.json and params.pkl, because every result has the config."""
