"""Predict when a sweep ends from the speed at which it advances, but not before this speed is known."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from harness.launch.progress import RunSnapshot
from harness.tracking.record import FINISHED_STATES

# The speed counts as known MIN_WATCHED_S after the first progress, if MIN_FRACTION of the work has been done since. A
# sweep of days needs hours for that, so LONG_WATCHED_S is always enough.
MIN_WATCHED_S, MIN_FRACTION, LONG_WATCHED_S = 20.0, 0.05, 900.0


class RemainingTime:
    """Watches the work that a sweep has done, in planned device-hours, which say more than the number of runs."""

    def __init__(self, snapshots: Sequence[RunSnapshot]) -> None:
        self._hours_before = sum(map(_hours_done, snapshots))
        self._first: tuple[float, float] | None = None  # the elapsed seconds and the work at the first progress
        self._recent: deque[tuple[float, float]] = deque()

    def predict_s(self, snapshots: Sequence[RunSnapshot], elapsed_s: float) -> float | None:
        """Take note of the progress, and return the seconds that are left; None if it is too early to say.

        The speed is that of the later half of the time since the first progress, so that the time in which processes
        start and compile does not count. If all that is left are running evaluations, they know their own ends better,
        because they time each of their phases. Until the sweep's speed is known, they also predict those that wait.
        """
        unfinished = [snapshot for snapshot in snapshots if snapshot.status not in (*FINISHED_STATES, "failed")]
        by_evaluations_s = _predict_by_evaluations_s(unfinished)
        if by_evaluations_s is not None and all(snapshot.status == "running" for snapshot in unfinished):
            return by_evaluations_s
        by_sweep_s = self._predict_by_sweep_s(snapshots, elapsed_s)
        return by_evaluations_s if by_sweep_s is None else by_sweep_s

    def _predict_by_sweep_s(self, snapshots: Sequence[RunSnapshot], elapsed_s: float) -> float | None:
        done = sum(map(_hours_done, snapshots))
        if self._first is None and done <= self._hours_before:
            return None
        first_s, first_done = self._first = self._first or (elapsed_s, done)
        self._recent.append((elapsed_s, done))
        while len(self._recent) > 2 and self._recent[1][0] <= (first_s + elapsed_s) / 2:
            self._recent.popleft()
        rest = sum(map(_hours_left, snapshots))
        watched_s, watched_hours = elapsed_s - first_s, done - first_done
        needed_s = MIN_WATCHED_S if watched_hours >= MIN_FRACTION * (watched_hours + rest) else LONG_WATCHED_S
        since_s, done_then = self._recent[0]
        if watched_s < needed_s or done <= done_then:
            return None
        return rest * (elapsed_s - since_s) / (done - done_then)


def _predict_by_evaluations_s(unfinished: Sequence[RunSnapshot]) -> float | None:
    """Return the seconds that are left if the runs that wait advance as fast as the running evaluations.

    The result is None unless every running run knows its end, and every waiting run is of the kind of a running one.
    """
    running = [snapshot for snapshot in unfinished if snapshot.status == "running"]
    own_s = [one.progress.left_s for one in running if one.progress and one.progress.left_s is not None]
    if not running or len(own_s) < len(running):
        return None
    if len(running) == len(unfinished):
        return max(own_s)
    hours_a_second = sum(_hours_left(one) / seconds for one, seconds in zip(running, own_s, strict=True) if seconds)
    if not hours_a_second or {one.run.spec.kind for one in unfinished} != {one.run.spec.kind for one in running}:
        return None
    return max(*own_s, sum(map(_hours_left, unfinished)) / hours_a_second)


def _hours_left(snapshot: RunSnapshot) -> float:
    return (1 - snapshot.fraction_done) * snapshot.run.cost.device_hours


def _hours_done(snapshot: RunSnapshot) -> float:
    return snapshot.fraction_done * snapshot.run.cost.device_hours
