"""Decide with Ray Tune's ASHA which trials of a search stop early.

The accuracies come from the runs' metric logs, in the order in which they were logged. A resumed search therefore
compares the same accuracies in the same order as an uninterrupted search.
"""

from contextlib import suppress
from types import SimpleNamespace

from ray.tune.schedulers import ASHAScheduler

from harness.planning.plan import Plan, PlannedRun, read_status
from harness.tracking.records import MetricPoint, RecordError, RunsFolder

# ASHA compares training runs by this accuracy after ASHA_TENTHS tenths of their steps, and keeps the best third.
# The accuracy initially drops in the runs that end up best, so comparing earlier is misleading (docs/sweeps.md).
ASHA_METRIC = "pretrain.knn_valid"
ASHA_TENTHS = 4
ASHA_REDUCTION = 3


class TrialRanking:
    """Compares the trials of a plan within their groups (`rivals`), so that different methods are never compared."""

    def __init__(self, plan: Plan, store: RunsFolder) -> None:
        self._trials = [run for run in plan.runs if run.rivals and run.spec.is_pretraining]
        self._store = store
        self._points: dict[str, MetricPoint] = {}  # by run key; a cache, because logs are long

    def find_poor_trials(self, rivals: str) -> list[str]:
        """Return the keys of the runs in a group that ASHA rejects, including runs that have already ended."""
        asha = ASHAScheduler(
            time_attr="tenths",
            metric=ASHA_METRIC,
            mode="max",
            max_t=10,
            grace_period=ASHA_TENTHS,
            reduction_factor=ASHA_REDUCTION,
        )
        poor = []
        points = self._collect_points(rivals)
        for key in sorted(points, key=lambda key: points[key].time_unix_ms):
            trial = SimpleNamespace(trial_id=key)  # Tune has no trial for a run of an earlier command
            asha.on_trial_add(None, trial)
            if asha.on_trial_result(None, trial, {"tenths": ASHA_TENTHS, **points[key].metrics}) == asha.STOP:
                poor.append(key)
        return poor

    def _collect_points(self, rivals: str) -> dict[str, MetricPoint]:
        """Return the compared report of each run in a group that has come this far, by run key."""
        group = [run for run in self._trials if run.rivals == rivals]
        for run in group:
            with suppress(OSError, RecordError):  # the next comparison reads the log again
                if run.key not in self._points and (point := self._read_point(run)):
                    self._points[run.key] = point
        return {run.key: self._points[run.key] for run in group if run.key in self._points}

    def _read_point(self, run: PlannedRun) -> MetricPoint | None:
        starts_again = read_status(self._store, run.key, run.spec) in ("missing", "outdated") and not run.only_rescores
        if starts_again:  # the log is still from before the run was retired or its inputs changed
            return None
        # a run that resumes from an earlier checkpoint logs the accuracy again, but keeps its place in the order
        for point in self._store.metric_log(run.key).read_first_reports():
            if ASHA_METRIC in point.metrics and 10 * point.step // int(run.spec.updates) == ASHA_TENTHS:
                return point
        return None
