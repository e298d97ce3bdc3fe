"""Decide which run starts next, under Ray Tune or in this process."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from harness.launch.capacity import ClusterCapacity, NodeResources, WorkerSlot
from harness.launch.gpus import Resources, describe_resources
from harness.launch.plan import PlannedRun, RunStatus
from harness.launch.slurm import request_requeue
from harness.specs.base import find_encoder_key
from harness.tracking.record import FINISHED_STATES

if TYPE_CHECKING:  # it imports Ray, without which `--debug` works
    from harness.launch.retries import RetryCounter

FINISHED = "FINISHED"  # Ray Tune's word for the answer that there are no more runs
RUNNING_ELSEWHERE = "elsewhere"  # the result of an attempt if another driver is working on the run
STOPPED = "stopped"  # the result of an attempt that was asked to stop
STATUS_POLL_INTERVAL_S = 2.0
RUNS_PER_POLL = 20  # how many runs of other drivers are read from shared storage at a time
NODE_POLL_INTERVAL_S = 5.0
# the possible states of an unfinished run on which no process works
IDLE_STATUSES: tuple[RunStatus, ...] = ("interrupted", "outdated", "missing")


class Scheduler:
    """Suggests each missing run of a plan once all runs on which it depends have ended.

    As in Ray Tune, a trial is one attempt to execute a run.

    Runs start in the order of the plan. A run is suggested when the cluster has enough free resources for it, and when
    all runs that were suggested earlier and need different resources have started. If small runs could overtake a large
    run, they would take every fraction of a GPU that becomes free, and the large run would never get a whole GPU.

    If a run needs more than any node has, later runs start before it, until a suitable node joins the cluster.

    If several linear evaluations use the same features, only the first one is suggested, and the others are trained
    together with it if possible.
    """

    def __init__(
        self,
        missing: tuple[PlannedRun, ...],
        finished: set[str],
        read_status: Callable[[PlannedRun], RunStatus],
        demands: Mapping[str, Resources],
        usable_nodes: Callable[[], Mapping[str, NodeResources]],
        retries: RetryCounter | None,
        say: Callable[[str], None],
    ) -> None:
        """Prepare to start the runs in `missing`; `read_status` reads the state of a run from disk.

        The attribute `begun` contains the keys of all runs that were suggested so far. `on_result` is called when
        a run has given a number while others remain. A caller without `retries` reports an error as the state `failed`.

        `demands` maps the key of each run to the resources that the run needs. `usable_nodes` returns the nodes that
        are alive. When the driver starts, the nodes that are alive must be large enough for every run.
        """
        self._read_status, self._usable_nodes, self._retries, self._say = read_status, usable_nodes, retries, say
        self._demands, self._capacity = demands, ClusterCapacity(usable_nodes())
        self._unplaceable: set[Resources] = set()
        self._nodes_polled_at = time.monotonic()
        self._features = {run.key: run.spec.shared_features for run in missing}
        self._companions: dict[str, list[PlannedRun]] = {}
        self._slots: dict[str, tuple[WorkerSlot, ...]] = {}
        self._pending: dict[str, PlannedRun] = {}
        self._pending_polled_at = 0.0
        self._watched_runs: list[tuple[PlannedRun, tuple[RunStatus, ...]]] = []
        self._watched_polled_at = 0.0
        self._waiting = list(missing)
        self._finished = set(finished)
        self._running: dict[str, PlannedRun] = {}
        self._closed = False
        self.begun: set[str] = set()
        self.on_result: Callable[[], None] = lambda: None
        self.failed: list[PlannedRun] = []
        self.skipped: list[PlannedRun] = []

    def __getstate__(self) -> None:
        """Save nothing, because `on_result` holds a thread. Tune pickles its arguments, but nobody loads them."""

    def close(self) -> None:
        """Suggest no more runs."""
        self._closed = True

    @property
    def is_complete(self) -> bool:
        """Return whether no run is waiting, running, or being executed by another driver."""
        return not (self._waiting or self._running or self._watched_runs)

    def suggest(self, trial_id: str) -> dict[str, Any] | str | None:
        """Return the next run; None if no run can start yet.

        Return FINISHED if there are no more runs, or if the scheduler is closed.
        """
        if self._closed:
            return None if self._running else FINISHED
        self._poll_nodes()
        self._poll_watched_runs()
        any_ready = False
        for run in (waiting for waiting in self._waiting if self._finished.issuperset(waiting.spec.needs)):
            any_ready = True
            if self._demands[run.key] not in self._unplaceable:
                return self._submit(trial_id, run)
        if self._running or self._watched_runs or any_ready:
            return None
        self.skipped += self._waiting  # these runs cannot start, because a run on which they depend has failed
        self._waiting = []
        return FINISHED

    def _submit(self, trial_id: str, run: PlannedRun) -> dict[str, Any] | None:
        demand = self._demands[run.key]
        slots = self._capacity.reserve(demand) if self._other_demands_have_started(demand) else None
        if slots is None:
            return None
        self._waiting.remove(run)
        self._slots[trial_id] = slots
        self._running[trial_id] = self._pending[trial_id] = run
        features = self._features[run.key]
        companions = [
            other for other in self._waiting if features is not None and self._features[other.key] == features
        ]
        self._companions[trial_id] = companions
        self._waiting = [other for other in self._waiting if other not in companions]
        self.begun |= {member.key for member in (run, *companions)}
        return {
            "key": run.key,
            "demand": asdict(demand),
            "one_node": len({slot.node for slot in slots}) == 1,
            "companions": [other.key for other in companions],
        }

    def on_trial_start(self, trial_id: str) -> None:
        """Count a run with one worker as started, because the process of its trial now holds all its resources."""
        run = self._pending.get(trial_id)
        if run is not None and self._demands[run.key].workers == 1:
            del self._pending[trial_id]

    def _other_demands_have_started(self, demand: Resources) -> bool:
        """Return whether all suggested runs that need other resources than this run have started."""
        if all(self._demands[run.key] == demand for run in self._pending.values()):
            return True
        if time.monotonic() - self._pending_polled_at >= STATUS_POLL_INTERVAL_S:
            self._pending_polled_at = time.monotonic()
            started = ("running", *FINISHED_STATES)
            self._pending = {
                trial: run for trial, run in self._pending.items() if self._read_status(run) not in started
            }
        return all(self._demands[run.key] == demand for run in self._pending.values())

    def _poll_nodes(self) -> None:
        """Find out which nodes are alive; runs for which no node is large enough wait for a new node."""
        if time.monotonic() - self._nodes_polled_at < NODE_POLL_INTERVAL_S:
            return
        self._nodes_polled_at = time.monotonic()
        nodes = self._usable_nodes()
        gone, new = self._capacity.update_nodes(nodes)
        if not gone and not new:
            return
        self._say(f"Ray's nodes: {gone} gone, {new} new, {len(nodes)} living")
        watched = (run for run, _ in self._watched_runs)
        outstanding = {self._demands[run.key] for run in (*self._waiting, *self._running.values(), *watched)}
        unplaceable = {demand for demand in set(self._demands.values()) if not self._capacity.fits(demand)}
        for demand in (unplaceable - self._unplaceable) & outstanding:
            is_requeued = request_requeue()
            outcome = "the job needs other nodes" if is_requeued else "such runs wait for a new node"
            self._say(f"no living node has room for a run with {describe_resources(demand)}; {outcome}")
        self._unplaceable = unplaceable

    def on_trial_complete(self, trial_id: str, result: dict[str, Any] | None = None, error: bool = False) -> None:
        run = self._running.pop(trial_id)
        self._pending.pop(trial_id, None)
        self._capacity.release(self._slots.pop(trial_id))
        state = None if error or result is None else result.get("state")
        if state is None:  # the attempt failed; the run can be tried again once the lease of the attempt has expired
            self._watched_runs.append((run, (*IDLE_STATUSES, "failed")))
            self._watched_polled_at = 0.0
        elif state in (RUNNING_ELSEWHERE, STOPPED):
            self._watched_runs.append((run, IDLE_STATUSES))
        else:
            self._finish(run, str(state))
        for companion in self._companions.pop(trial_id):
            # a run that failed under an earlier driver is tried again
            self._poll_run(companion, retry_on=(*IDLE_STATUSES, "failed"))

    def _finish(self, run: PlannedRun, state: str) -> None:
        if state not in FINISHED_STATES:
            self.failed.append(run)
            return
        # a diverged run counts as finished too, because an evaluation can choose the best of the remaining candidates
        self._finished.add(run.key)
        if state == "diverged":  # after a diverged pretraining, there is no encoder to evaluate
            self._waiting = [other for other in self._waiting if find_encoder_key(other.spec) != run.key]
        if not self.is_complete and self._gives_number(run):
            self.on_result()

    def _gives_number(self, run: PlannedRun) -> bool:
        """Return whether a table may show the result of a run that has just finished, without a further run."""
        if run.spec.is_candidate:
            return False
        return run.spec.is_scored or not any(run.key in other.spec.needs for other in self._waiting)

    def _poll_watched_runs(self) -> None:
        """Check the runs on which other drivers work: record those that have ended, and continue abandoned ones."""
        if not self._watched_runs or time.monotonic() - self._watched_polled_at < STATUS_POLL_INTERVAL_S:
            return
        self._watched_polled_at = time.monotonic()
        due, self._watched_runs = self._watched_runs[:RUNS_PER_POLL], self._watched_runs[RUNS_PER_POLL:]
        for run, retry_on in due:
            self._poll_run(run, retry_on)

    def _poll_run(self, run: PlannedRun, retry_on: tuple[RunStatus, ...]) -> None:
        """Check a run that another driver may execute; queue it if its state is in `retry_on` and retries are left."""
        state = self._read_status(run)
        if state == "running":
            self._watched_runs.append((run, retry_on))
        elif state not in retry_on:
            self._finish(run, state)
        elif self._retries and self._retries.is_exhausted(run.key):
            self._retries.give_up(run.key)
            self._finish(run, "failed")
        else:
            self._waiting.insert(0, run)
