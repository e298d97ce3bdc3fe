"""Pass runs to Ray Tune; a run is passed on when all runs on which it depends have ended."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from ray.tune import PlacementGroupFactory
from ray.tune.schedulers import FIFOScheduler
from ray.tune.search import Searcher

from harness.planning.plan import PlannedRun, RunStatus
from harness.scheduling.capacity import ClusterCapacity, NodeResources, WorkerSlot
from harness.scheduling.demand import ResourceDemand, describe_demand
from harness.scheduling.nodes import node_label_selector
from harness.scheduling.retries import RetryCounter
from harness.specs.base import subject_key
from harness.tracking.record import FINISHED_STATES

if TYPE_CHECKING:  # the processes of runs import this module too, and need nothing about searches
    from harness.scheduling.early_stopping import EarlyStopper

RUNNING_ELSEWHERE = "elsewhere"  # the result of an attempt if another sweep is working on the run
STOPPED = "stopped"  # the result of an attempt that was asked to stop
STATUS_POLL_INTERVAL_S = 2.0
RUNS_PER_POLL = 20  # how many runs of other sweeps are read from shared storage at a time
NODE_POLL_INTERVAL_S = 5.0
# the possible states of an unfinished run on which no process works
IDLE_STATUSES: tuple[RunStatus, ...] = ("interrupted", "missing")
COORDINATOR_BUNDLE = {"memory": 2.0**20}  # a process that only starts the workers of a run reserves no CPU


class Scheduler(Searcher):
    """Suggests each missing run of a plan to Ray Tune once all runs on which it depends have ended.

    Tune treats this class as a search algorithm, but all runs are known in advance, so nothing is searched. What Tune
    calls a trial is one attempt to execute a run.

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
        look: Callable[[PlannedRun], RunStatus],
        demands: Mapping[str, ResourceDemand],
        living: Callable[[], Mapping[str, NodeResources]],
        attempts: RetryCounter,
        say: Callable[[str], None],
        unneeded: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Prepare to start the runs in `missing`; `look` reads the state of a run from disk.

        The attribute `begun` contains the keys of all runs that were passed to Tune so far.

        `demands` maps the key of each run to the resources that the run needs. `living` returns the nodes that are
        alive. When the sweep starts, the nodes that are alive must be large enough for every run. `unneeded` is called
        with the key of a run or encoder as soon as all runs in `missing` that depend on it have finished.

        The searches in the attribute `searches` pause and stop their trainings. The attribute `dropped` contains the
        keys of the trainings that they have stopped, and of their evaluations.
        """
        super().__init__(metric=None, mode=None)
        self._look, self._living, self._attempts, self._say = look, living, attempts, say
        self._demands, self._capacity = demands, ClusterCapacity(living())
        self._unplaceable: set[ResourceDemand] = set()
        self._followed = time.monotonic()
        self._unneeded, self._dependents = unneeded, Counter(key for run in missing for key in run.spec.needs)
        self._features = {run.key: run.spec.features for run in missing}
        self._along: dict[str, list[PlannedRun]] = {}
        self._slots: dict[str, tuple[WorkerSlot, ...]] = {}
        self._unbegun: dict[str, PlannedRun] = {}
        self._watched = 0.0
        self._elsewhere: list[tuple[PlannedRun, tuple[RunStatus, ...]]] = []
        self._looked = 0.0
        self._waiting = list(missing)
        self._finished = set(finished)
        self._running: dict[str, PlannedRun] = {}
        self._closed = False
        self.begun: set[str] = set()
        self.searches: Sequence[EarlyStopper] = ()
        self.dropped: set[str] = set()
        self.failed: list[PlannedRun] = []
        self.skipped: list[PlannedRun] = []

    def close(self) -> None:
        """Suggest no more runs to Ray Tune."""
        self._closed = True

    @property
    def complete(self) -> bool:
        """Return whether no run is waiting, running, or being executed by another sweep."""
        return not (self._waiting or self._running or self._elsewhere)

    def suggest(self, trial_id: str) -> dict[str, Any] | str | None:
        """Return the next run; None if no run can start yet.

        Return FINISHED if there are no more runs, or if the scheduler is closed.
        """
        if self._closed:
            return None if self._running else Searcher.FINISHED
        self._follow_nodes()
        self._look_elsewhere()
        self._drop_stopped()
        ready = False
        for run in (one for one in self._waiting if self._finished.issuperset(one.spec.needs)):
            ready = True
            held = any(search.holds(run.key) for search in self.searches)
            if not held and self._demands[run.key] not in self._unplaceable:
                return self._begin(trial_id, run)
        if self._running or self._elsewhere or ready:
            return None
        self.skipped += self._waiting  # these runs cannot start, because a run on which they depend has failed
        self._waiting = []
        return Searcher.FINISHED

    def _drop_stopped(self) -> None:
        """Do not continue the trainings that searches have stopped, and do not evaluate them."""
        for search in self.searches:
            search.count_time(time.monotonic())
            for run in [one for one in self._waiting if search.has_stopped(one.key)]:
                self._waiting.remove(run)
                self.dropped |= {run.key, *self._drop_evaluations(run.key)}

    def _begin(self, trial_id: str, run: PlannedRun) -> dict[str, Any] | None:
        demand = self._demands[run.key]
        slots = self._capacity.take(demand) if self._all_else_begun(demand) else None
        if slots is None:
            return None
        self._waiting.remove(run)
        self._slots[trial_id] = slots
        self._running[trial_id] = self._unbegun[trial_id] = run
        seen = self._features[run.key]
        along = [other for other in self._waiting if seen is not None and self._features[other.key] == seen]
        self._along[trial_id] = along
        self._waiting = [other for other in self._waiting if other not in along]
        self.begun |= {one.key for one in (run, *along)}
        rungs = [search.begin(run.key) for search in self.searches]
        return {
            "key": run.key,
            "demand": asdict(demand),
            "one_node": len({slot.node for slot in slots}) == 1,
            "companions": [other.key for other in along],
            "rung_update": next((update for update in rungs if update is not None), None),
        }

    def trial_started(self, trial_id: str) -> None:
        """Count a run with one worker as started, because the process of its trial now holds all its resources."""
        run = self._unbegun.get(trial_id)
        if run is not None and self._demands[run.key].workers == 1:
            del self._unbegun[trial_id]

    def _all_else_begun(self, demand: ResourceDemand) -> bool:
        """Return whether all suggested runs that need other resources than this run have started."""
        if all(self._demands[run.key] == demand for run in self._unbegun.values()):
            return True
        if time.monotonic() - self._watched >= STATUS_POLL_INTERVAL_S:
            self._watched = time.monotonic()
            begun = ("running", *FINISHED_STATES)
            self._unbegun = {trial: run for trial, run in self._unbegun.items() if self._look(run) not in begun}
        return all(self._demands[run.key] == demand for run in self._unbegun.values())

    def _follow_nodes(self) -> None:
        """Find out which nodes are alive; runs for which no node is large enough wait for a new node."""
        if time.monotonic() - self._followed < NODE_POLL_INTERVAL_S:
            return
        self._followed = time.monotonic()
        living = self._living()
        gone, new = self._capacity.follow(living)
        if not gone and not new:
            return
        self._say(f"Ray's nodes: {gone} gone, {new} new, {len(living)} living")
        elsewhere = (run for run, _ in self._elsewhere)
        wanting = {self._demands[run.key] for run in (*self._waiting, *self._running.values(), *elsewhere)}
        unplaceable = {demand for demand in set(self._demands.values()) if not self._capacity.fits(demand)}
        for demand in (unplaceable - self._unplaceable) & wanting:
            self._say(
                f"no living node has room for a run with {describe_demand(demand)}; such runs wait for a new node"
            )
        self._unplaceable = unplaceable

    def on_trial_complete(self, trial_id: str, result: dict[str, Any] | None = None, error: bool = False) -> None:
        run = self._running.pop(trial_id)
        self._unbegun.pop(trial_id, None)
        self._capacity.give(self._slots.pop(trial_id))
        state = None if error or result is None else result.get("state")
        if state is None:  # the attempt failed; the run can be tried again once the lease of the attempt has expired
            self._elsewhere.append((run, (*IDLE_STATUSES, "failed")))
            self._looked = 0.0
        elif state == STOPPED and self.searches:  # a training that has passed its rung continues at once
            self._look_at(run, IDLE_STATUSES)
        elif state in (RUNNING_ELSEWHERE, STOPPED):
            self._elsewhere.append((run, IDLE_STATUSES))
        else:
            self._ended(run, str(state))
        for other in self._along.pop(trial_id):
            # a run that failed in an earlier sweep is tried again
            self._look_at(other, again=(*IDLE_STATUSES, "failed"))

    def _ended(self, run: PlannedRun, state: str) -> None:
        for search in self.searches:
            search.returned(run.key, ended=True)
        if state not in FINISHED_STATES:
            self.failed.append(run)
            return
        # a diverged run counts as finished too, because an evaluation can choose the best of the remaining candidates
        self._finished.add(run.key)
        for key in run.spec.needs:
            self._dependents[key] -= 1
            if not self._dependents[key]:
                self._unneeded(key)
        if state == "diverged":  # after a diverged pretraining, there is no encoder to evaluate
            self._drop_evaluations(run.key)

    def _drop_evaluations(self, key: str) -> set[str]:
        """Do not start the runs that evaluate the encoder of a run; return their keys."""
        dropped = {other.key for other in self._waiting if subject_key(other.spec) == key}
        self._waiting = [other for other in self._waiting if other.key not in dropped]
        return dropped

    def _look_elsewhere(self) -> None:
        """Check the runs on which other sweeps work: record those that have ended, and continue abandoned ones."""
        if not self._elsewhere or time.monotonic() - self._looked < STATUS_POLL_INTERVAL_S:
            return
        self._looked = time.monotonic()
        elsewhere, self._elsewhere = self._elsewhere[:RUNS_PER_POLL], self._elsewhere[RUNS_PER_POLL:]
        for run, again in elsewhere:
            self._look_at(run, again)

    def _look_at(self, run: PlannedRun, again: tuple[RunStatus, ...]) -> None:
        """Check a run that another sweep may execute; queue it if its state is in `again` and retries are left."""
        state = self._look(run)
        if state == "running":
            self._elsewhere.append((run, again))
        elif state not in again:
            self._ended(run, state)
        elif self._attempts.spent(run.key):
            self._attempts.give_up(run.key)
            self._ended(run, "failed")
        else:
            for search in self.searches:
                search.returned(run.key, ended=False)
            self._waiting.insert(0, run)

    def save(self, checkpoint_path: str) -> None:
        """Do nothing, because a new sweep reads the state of all runs from their records."""

    def restore(self, checkpoint_path: str) -> None:
        """Do nothing, because `save` stores nothing."""


class InOrderTrialScheduler(FIFOScheduler):
    """Starts trials in the order in which they were suggested.

    When a trial finishes, Tune's own FIFO scheduler gives its process to the oldest trial that has not begun. Tune then
    ends the new process that it was starting for this oldest trial. The same happens with every following trial. A
    large sweep would therefore start a process for every run, and end most of them while they still import torch.
    """

    def choose_trial_to_run(self, tune_controller: Any) -> None:
        """Return None, so that Tune starts the new trials itself, in the processes of finished trials if possible."""


def trial_resources(config: dict[str, Any], stop: str = "") -> PlacementGroupFactory:
    """Return the resources that Tune reserves for a trial of the sweep with the stop file `stop`."""
    demand = ResourceDemand(**config["demand"])
    bundle = COORDINATOR_BUNDLE if demand.workers > 1 else {"CPU": demand.cpus, "GPU": demand.gpu}
    selector = node_label_selector(stop)
    return PlacementGroupFactory([bundle], bundle_label_selector=[selector] if selector else None)
