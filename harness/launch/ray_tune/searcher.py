"""Decide which run Ray Tune starts next, and what happens when its trial ends.

Each run is a trial. A `Searcher` suggests the runs in plan order, as soon as their dependencies have ended. Ray places
the trials on nodes, and ASHA stops the poor trials of a search. A failed run is retried as a new trial, because Tune's
own retries cannot avoid the node on which the run failed.
"""

import math
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from ray.tune.schedulers import FIFOScheduler
from ray.tune.search import Searcher

from harness.core.errors import PROCESS_DIED, ConfigError
from harness.core.paths import display_path
from harness.core.text import Say
from harness.launch.driver import TrialRequest, TrialSetup
from harness.launch.native_output import list_relevant_lines, move_output_to_log, name_crash
from harness.launch.progress import label_run
from harness.launch.queue import RunQueue
from harness.launch.ray_cluster import Node, count_places, list_nodes, locate_error, name_hosts
from harness.launch.ray_train.placement_groups import PlacementGroups
from harness.launch.ray_tune.nccl_check import find_working_nodes
from harness.launch.ray_tune.node_health import (
    FAULTY_AFTER_RUNS,
    SHARED_AFTER_RUNS,
    NodeHealth,
    SimilarFailures,
    count_retries,
)
from harness.launch.ray_tune.results import make_config, name_trial
from harness.launch.ray_tune.watchdog import Watchdog
from harness.launch.slurm.submit import request_other_node, request_requeue
from harness.planning.gpus import Resources, describe_resources
from harness.planning.plan import PlannedRun, is_stopped
from harness.tracking.early_stopping import ASHA_METRIC, ASHA_TENTHS
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results

SMOKE_TEST_RETRIES = 1  # in total; needed because a smoke test deliberately kills one run
NODE_POLL_INTERVAL_S = 5.0


@dataclass
class _Trial:
    """A trial that Tune has not completed, with the state, the error and the nodes that it has last reported."""

    run: PlannedRun
    others: list[PlannedRun]  # the runs that are trained together with `run`
    resources: Resources
    first_step: int  # the step of the checkpoint from which the trial started
    avoided_nodes: set[str]
    state: str = "waiting"
    error: str = PROCESS_DIED
    nodes: list[str] = field(default_factory=list)

    def count_workers_on(self, nodes: Collection[str]) -> int:
        """Return the number of workers on these nodes, or an upper bound until the trial has reported its nodes."""
        if len(self.nodes) == self.resources.workers:
            return sum(node in nodes for node in self.nodes)
        return 0 if self.avoided_nodes.issuperset(nodes) else self.resources.workers


@dataclass(frozen=True)
class _Failure:
    """A failed attempt: the step of the run's last checkpoint afterwards, and the nodes on which it failed."""

    step: int
    nodes: list[str]


class PlanSearcher(Searcher):
    """Gives Tune the runs of a queue, as many at a time as the cluster has CPUs and GPUs; Ray decides where they run.

    Ready runs start in order, because small runs would otherwise take every GPU that a multi-GPU run is waiting for.
    The exception is a retry that waits for another node: later runs may use the nodes that the retry avoids.

    `check_nodes` repeats the start-up check, and raises ConfigError if no node passes it. That error becomes
    `shared_fault`, and no more runs start. The same happens if NCCL works on no node.
    """

    def __init__(
        self,
        queue: RunQueue,
        resources: dict[str, Resources],
        setup: TrialSetup,
        say: Say,
        faulty: Collection[str] = (),
        check_nodes: Callable[[], object] = lambda: None,
    ) -> None:
        super().__init__()
        self._queue = queue
        self._resources = resources
        self._setup = setup
        self._say = say
        self.watchdog = Watchdog(setup, say)
        self._placement_groups = PlacementGroups(setup)
        self._trials: dict[str, _Trial] = {}
        self._to_replay: dict[str, PlannedRun] = {}  # the runs that were part of another run's trial, by key
        self._replay_id: str | None = None  # the trial that is reporting the results of one of these runs
        self._is_closed = False
        self.has_finished = False  # whether all trials have ended, and no more will start
        self.has_left_to_peers = False
        self.shared_fault: ConfigError | None = None
        self._check_nodes = check_nodes
        self._similar_failures = SimilarFailures()
        # by the number of workers, the nodes on which runs have hung since NCCL was last tested
        self._hung_nodes = defaultdict[int, set[str]](set)
        self._failed_in_a_row = 0  # the runs that have failed here, and nowhere else, since the last success
        self._nodes: dict[str, Node] = {}
        self._faulty = set(faulty)  # the nodes that failed the check at start-up, which are not in `_nodes`
        self._health = NodeHealth()
        self._failures = defaultdict[str, list[_Failure]](list)  # by run key
        self._nodes_polled_at = -math.inf
        self._too_wide: set[Resources] = set()  # requests that do not fit on the remaining nodes

    def __getstate__(self) -> None:
        """Give Tune nothing to save, because the next command finds the state of every run in its record."""

    def save(self, checkpoint_path: str) -> None:
        """Save nothing, for the same reason."""

    def close(self) -> None:
        """Start no more runs, and ask the active runs to stop."""
        self._is_closed = True
        self._setup.stop_file().touch()

    def suggest(self, trial_id: str) -> dict[str, Any] | str | None:
        """Return the config of the next trial, None if no run can start yet, or FINISHED."""
        if not self._is_closed:
            self._poll_nodes()
            if config := self._take_next_run(trial_id):
                return config
            if self._queue.is_left_to_peers():
                self.has_left_to_peers = self._is_closed = True
        if self._trials or self._replay_id or (self._queue.left and not self._is_closed):
            return None
        # Replays come last and one by one, so that they share one process and displace none that has imported torch.
        while self._to_replay and not self._is_closed:
            key, run = self._to_replay.popitem()
            if self._queue.ended[key] in FINISHED_STATES:
                self._replay_id = trial_id
                return make_config(run, request=None)
        self.has_finished = True
        return str(Searcher.FINISHED)

    def _take_next_run(self, trial_id: str) -> dict[str, Any] | None:
        """Take the first ready run that fits on nodes not reserved for an earlier run, and return its config."""
        reserved: set[str] = set()
        for run in self._queue.list_ready():
            resources = self._resources[run.key]
            if resources in self._too_wide:
                continue
            chosen = self._health.choose_nodes(run.key, resources, self._nodes)
            closed = reserved | self._find_awaited_nodes(resources)
            nodes = {node: own for node, own in chosen.items() if node not in closed}
            if not self._has_room(resources, nodes):
                reserved.update(chosen, self._health.list_faulty())
                if reserved.issuperset(self._nodes):
                    break
            elif group := self._queue.take(run):
                others = group[1:]
                avoided = self._faulty | (self._nodes.keys() - nodes.keys())
                request = TrialRequest(
                    name=name_trial(run),
                    key=run.key,
                    updates=int(run.spec.updates),
                    has_rivals=run.has_rivals,
                    resources=resources,
                    companions=[other.key for other in others],
                    avoided_nodes=sorted(avoided),
                    one_node=self._has_own_node(resources, nodes),
                )
                self._trials[trial_id] = _Trial(run, others, resources, self._queue.find_checkpoint(run.key), avoided)
                self.watchdog.watch_trial(trial_id, label_run(run), group, resources)
                if resources.workers > 1:
                    self._placement_groups.add_trial(trial_id)
                self._to_replay.pop(run.key, None)
                self._to_replay |= {other.key: other for other in others}
                return make_config(run, request)
        return None

    def _list_trials(self) -> list[_Trial]:
        """Return the trials that the remaining nodes can hold."""
        return [trial for trial in self._trials.values() if trial.resources not in self._too_wide]

    def _find_awaited_nodes(self, resources: Resources) -> set[str]:
        """Return the nodes on which Ray is still looking for room for a trial with more workers.

        `_has_room` only compares totals, so it can be too optimistic: a run may need a whole node, and other jobs may
        be using the cluster.
        """
        awaited: set[str] = set()
        for trial in self._list_trials():
            if trial.state != "running" and trial.resources.workers > resources.workers:
                awaited |= self._nodes.keys() - trial.avoided_nodes
        return awaited

    def _has_room(self, resources: Resources, nodes: Mapping[str, Node]) -> bool:
        """Return whether these nodes together have the CPUs and GPUs for one more run."""
        if count_places(nodes.values(), resources) < resources.workers:
            return False
        wanted = [(resources.workers, resources)]
        wanted += [(trial.count_workers_on(nodes), trial.resources) for trial in self._list_trials()]
        cpus = sum(workers * request.cpus for workers, request in wanted)
        gpus = round(sum(workers * request.gpu for workers, request in wanted), 4)  # Ray counts in ten-thousandths
        total_cpus = sum(node.get("CPU", 0) for node in nodes.values())
        total_gpus = sum(node.get("GPU", 0) for node in nodes.values())
        return cpus <= total_cpus and gpus <= total_gpus

    def _has_own_node(self, resources: Resources, nodes: Mapping[str, Node]) -> bool:
        """Return whether a run should wait for a single node; False if runs of the same size fill all such slots."""
        places = sum(count_places([node], resources) // resources.workers for node in nodes.values())
        peers = [trial for trial in self._trials.values() if trial.resources.workers == resources.workers]
        return sum(trial.count_workers_on(nodes) > 0 for trial in peers) < places

    def _poll_nodes(self) -> None:
        """Detect nodes that have left or joined. A run that no longer fits waits, without blocking other runs."""
        if time.monotonic() - self._nodes_polled_at < NODE_POLL_INTERVAL_S:
            return
        self._nodes_polled_at = time.monotonic()
        nodes = {node: own for node, own in list_nodes().items() if node not in self._faulty}
        gone = len(self._nodes.keys() - nodes.keys())
        new = len(nodes.keys() - self._nodes.keys())
        if not gone and not new:
            return
        if self._nodes:
            self._say(f"Ray nodes changed: {gone} lost, {new} joined, {len(nodes)} in use")
        self._nodes = dict(nodes)
        needed = {self._resources[key] for key in self._queue.left}
        too_wide = {request for request in needed if count_places(nodes.values(), request) < request.workers}
        for resources in too_wide - self._too_wide:
            outcome = "the job needs a new allocation" if request_requeue() else "such runs wait for a new node"
            self._say(f"the cluster has no room for {describe_resources(resources)}; {outcome}")
        self._too_wide = too_wide

    def on_trial_result(self, trial_id: str, result: dict[str, Any]) -> None:
        if trial_id == self._replay_id:
            return
        trial = self._trials[trial_id]
        if trial.resources.workers > 1 and trial.state == "waiting" and result["state"] == "running":
            self._placement_groups.remove_abandoned()  # this trial's own group is known now
        trial.state = result["state"]
        trial.error = result.get("error") or PROCESS_DIED
        trial.nodes = result.get("nodes", trial.nodes)
        # also at later measurements, because the trials before this one may be slower, and in another job
        if trial.run.has_rivals and ASHA_METRIC in result and result["tenths"] >= ASHA_TENTHS:
            self._stop_poor_trials()

    def _stop_poor_trials(self) -> None:
        """Ask the trials that their search stops to end. If Tune killed them, their workers would keep their GPUs."""
        results = Results(self._queue.store)
        for trial in self._trials.values():
            with suppress(OSError):  # at worst, the run trains for longer
                if is_stopped(trial.run.key, trial.run.rival_groups, results):
                    self._setup.stop_file(trial.run.key).touch()

    def on_trial_complete(self, trial_id: str, result: dict[str, Any] | None = None, error: bool = False) -> None:
        """End the run of a trial, or put it back."""
        if trial_id == self._replay_id:
            self._replay_id = None
            return
        trial = self._trials.pop(trial_id)
        with suppress(OSError):  # usually there is no such file; the queue finds out whether the run stays stopped
            self._setup.stop_file(trial.run.key).unlink()
        outputs = move_output_to_log(self._queue.store.log_file(trial.run.key), trial_id)
        may_have_timed_out = self.watchdog.may_have_timed_out(trial_id)
        hang = self.watchdog.release(trial_id)
        if hang:
            trial.error = f"the run hung: {hang}"
        if trial.resources.workers > 1:
            self._placement_groups.end_trial(trial_id)
        if error and (hang or may_have_timed_out):
            self._blame_all_nodes(trial_id, trial)
        if error and (hang or may_have_timed_out or "NCCL" in trial.error):
            self._look_for_nccl_fault(trial)
        if trial.state in FINISHED_STATES:
            self._note_success(trial)
            self._queue.end(trial.run, trial.state)
        elif error:
            self._retry_or_fail(trial, outputs)
        elif trial.state == "failed":  # the trial did not raise, because a retry would not help
            self._queue.fail(trial.run, trial.error)
        else:
            self._queue.put_back(trial.run)
        for other in trial.others:
            self._queue.put_back(other)

    def _note_success(self, trial: _Trial) -> None:
        self._failed_in_a_row = 0
        known = self._health.list_faulty()
        self._health.note_success(trial.run.key, trial.nodes)
        if new := set(self._health.list_faulty()).difference(known):
            self._say(f"avoiding {name_hosts(new)}: runs that failed there succeeded on other nodes")

    def _blame_all_nodes(self, trial_id: str, trial: _Trial) -> None:
        """Count a hang against all nodes of a run, because the rank that dies first is one that has only waited."""
        with suppress(OSError):  # shared storage can fail temporarily
            trial.nodes = self._setup.read_nodes(trial_id) or trial.nodes

    def _look_for_nccl_fault(self, trial: _Trial) -> None:
        """Test NCCL once runs have hung on every node before any has progressed, and stop if it works nowhere."""
        resources = trial.resources
        if self._is_closed or resources.workers == 1 or not resources.gpu:
            return
        places = {node: count_places([own], resources) for node, own in self._nodes.items()}
        gpus = {node: count for node, count in places.items() if count}
        hung = self._hung_nodes[resources.workers]
        hung.update(trial.nodes)
        large = [node for node, count in gpus.items() if count >= resources.workers]  # others may never get such a run
        if not hung.issuperset(large or gpus) or self._queue.shows_life(besides=trial.run):
            return
        hung.clear()
        self._say("runs have failed before their first step wherever they fit; testing NCCL, which takes a few minutes")
        try:
            self._health.note_working(find_working_nodes(gpus, resources.workers))
        except ConfigError as fault:
            if not self._queue.shows_life(besides=trial.run):  # a retry may have started meanwhile
                self._stop_without_nccl(fault)
                return
        self._say("the test does not show a fault of all nodes, so the runs are retried")

    def _stop_without_nccl(self, fault: ConfigError) -> None:
        self.shared_fault = fault
        self.close()
        self.watchdog.kill_all("NCCL works on no node")  # ranks that hang never look for the stop file
        request_other_node()  # only for a job of an array, whose single node would end one job after another

    def _retry_or_fail(self, trial: _Trial, outputs: Mapping[int, str]) -> None:
        error = locate_error(name_crash(trial.error, outputs), trial.nodes)
        # In a smoke test, every attempt checkpoints its first step, and a faulty node should be reported, not avoided.
        retries = SMOKE_TEST_RETRIES
        step = 0
        if not self._setup.context.smoke_test:
            suitable = [node for node in self._nodes.values() if count_places([node], trial.resources)]
            retries = count_retries(len(suitable))
            step = self._queue.find_checkpoint(trial.run.key)
            if self._to_percent(trial.run, step) > self._to_percent(trial.run, trial.first_step):
                self._health.note_progress(trial.run.key)
            else:
                self._health.note_failure(trial.run.key, trial.nodes)
        self._queue.log_failure(trial.run, error)
        self._look_for_shared_fault(trial)
        if self.shared_fault:
            self._queue.put_back(trial.run)
            return
        self._failures[trial.run.key].append(_Failure(step, trial.nodes))
        log = display_path(self._queue.store.log_file(trial.run.key))
        failures = self._count_failures(trial.run, step)
        if failures == retries:
            self._health.note_last_attempt(trial.run.key)
        gives_up = failures > retries
        self._say(f"{'giving up on' if gives_up else 'retrying'} {label_run(trial.run)}: {error} (log: {log})")
        for line in list_relevant_lines(outputs):
            self._say(f"  {line}")
        if gives_up:
            self._fail_or_leave_node(trial.run, error)
        else:
            self._queue.put_back(trial.run)

    def _look_for_shared_fault(self, trial: _Trial) -> None:
        """Check the nodes again if the first runs fail alike, instead of letting every run use up its retries."""
        self._queue.look_for_progress()
        if self.shared_fault or self._queue.has_progressed:
            return
        hosts = [name_hosts([node]) for node in set(trial.nodes)]
        if not self._similar_failures.add(trial.run.key, trial.error, hosts):
            return
        try:
            self._check_nodes()
        except ConfigError as error:
            self._say(f"stopping: {SHARED_AFTER_RUNS} runs failed in the same way, and no node passes its check now")
            self.shared_fault = error
            self.close()

    def _fail_or_leave_node(self, run: PlannedRun, error: str) -> None:
        """Fail a run, unless this job's only node seems faulty and the job can move to another node."""
        if run.key not in self._queue.failed_elsewhere:
            self._failed_in_a_row += 1
        if self._failed_in_a_row >= FAULTY_AFTER_RUNS and request_other_node():
            self._say(f"{self._failed_in_a_row} runs in a row failed, so this job needs another node; {error}")
            self._queue.put_back(run)
            self.close()
        else:
            self._queue.fail(run, error)

    def _count_failures(self, run: PlannedRun, step: int) -> int:
        """Return how many attempts have failed since a run, which is now at `step`, last made progress.

        Progress is a new whole percent, because even an attempt that is bound to crash saves its first step. Any new
        checkpoint is enough if the node has left the cluster since the failure, as a preempted node does.
        """
        count = 0
        for failure in self._failures[run.key]:
            if any(node not in self._nodes for node in failure.nodes):
                count += failure.step == step
            else:
                count += self._to_percent(run, failure.step) == self._to_percent(run, step)
        return count

    def _to_percent(self, run: PlannedRun, step: int) -> int:
        total = run.spec.training_spec(self._queue.plan.specs).updates
        return int(100 * step / total) if total else 0


class InOrder(FIFOScheduler):
    """Lets Tune start the trials in the order in which the searcher suggests them."""

    def choose_trial_to_run(self, tune_controller: Any) -> None:
        """Choose none, so that Tune starts all trials in their order.

        FIFOScheduler would give a finished trial's process to a trial whose process is starting, and kill the latter.
        """
