"""Launch the missing runs of a plan with Ray Tune.

Each run is a trial. A `Searcher` suggests the runs in plan order, as soon as their dependencies have ended. Ray places
the trials on nodes, and ASHA stops the poor trials of a search. A failed run is retried as a new trial, because Tune's
own retries cannot avoid the node on which the run failed.
"""

from __future__ import annotations

import json
import math
import secrets
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

import ray
from ray import tune
from ray.exceptions import RayError, RayTaskError
from ray.tune.schedulers import FIFOScheduler
from ray.tune.search import Searcher
from ray.util.placement_group import PlacementGroup, remove_placement_group

from harness.core.driver_shutdown import DriverShutdown
from harness.core.errors import PROCESS_DIED, ConfigError, describe_error
from harness.core.files import write_json
from harness.core.paths import display_path
from harness.core.text import Say, pluralize
from harness.launch.driver import (
    Outcome,
    TrialSetup,
    check_imported_encoders,
    driver_folder,
    make_run_context,
    register_process,
    write_specs,
)
from harness.launch.native_output import (
    list_relevant_lines,
    move_output_to_log,
    name_crash,
    redirect_output,
    restore_output,
)
from harness.launch.progress import Progress, label_run
from harness.launch.queue import RunQueue
from harness.launch.ray_cluster import (
    NODE_LABEL,
    Node,
    NodeError,
    UnusableGpuError,
    avoid_nodes,
    check_resources_fit,
    connect_to_ray,
    count_places,
    describe_idle_gpus,
    describe_small_gpus,
    find_own_node,
    inspect_nodes,
    list_nodes,
    name_hosts,
    package_versions,
)
from harness.launch.ray_tune.early_stopping import ASHA_TENTHS, TrialRanking
from harness.launch.ray_tune.node_health import FAULTY_AFTER_RUNS, SHARED_AFTER_RUNS, NodeHealth, SimilarFailures
from harness.launch.ray_tune.results import list_callbacks, make_config, name_experiment, replay_run
from harness.launch.ray_tune.watchdog import Watchdog
from harness.launch.short_runs import FullRuns, adapt_context, describe_duration
from harness.launch.slurm.job_array import Claims, LeftToPeersError
from harness.launch.slurm.submit import is_in_job, is_job_short_of_nodes, request_other_node, request_requeue
from harness.planning.gpus import (
    ClusterGpus,
    Resources,
    choose_resources,
    describe_gpus_per_run,
    describe_lack_of_memory,
    describe_resources,
    list_compile_checks,
    predict_resources,
    summarize_gpus,
)
from harness.planning.plan import Plan, PlannedRun
from harness.planning.site import Site
from harness.tracking.records import FINISHED_STATES, TUNE_FOLDER

RETRIES = 2  # the minimum after an exception or a lost process; the count resets with each percent of progress
SMOKE_TEST_RETRIES = 1  # in total; needed because a smoke test deliberately kills one run
NODE_POLL_INTERVAL_S = 5.0


def execute_plan(
    plan: Plan,
    site: Site,
    say: Say,
    full_runs: FullRuns | None = None,
    begun: set[str] | None = None,
    on_result: Callable[[], None] | None = None,
) -> Outcome:
    """Launch every missing run of the plan; if this process dies, the progress of the runs is kept.

    With `full_runs`, the plan has short versions of the full runs. The key of each run is added to `begun` when it
    begins, and `on_result` is called periodically while there are new results.

    Raises StoppedBySignal, which is a KeyboardInterrupt, if a signal asks the driver to end. In a SLURM job, raises
    LeftToPeersError as soon as other jobs hold all remaining runs.
    """
    check_imported_encoders(plan, site.runs)
    with DriverShutdown() as shutdown, driver_folder(site) as folder, connect_to_ray(site.ray_address) as dashboard:
        nodes, faulty = _find_usable_nodes(site, folder, say)
        claims = Claims(plan, folder)
        has_peers = is_in_job() and not full_runs
        queue = RunQueue(plan, site.runs, begun, claims if has_peers else None, is_smoke_test=bool(full_runs))
        if faulty and not full_runs:
            plan = _drop_runs_without_room(queue, site, nodes)
        gpus, resources = _choose_resources(plan, site, nodes, full_runs, say)
        write_specs(plan, site.runs)
        checks = list_compile_checks(plan, resources)
        context = replace(make_run_context(plan, site), compiled_hours=checks)
        if full_runs:
            context = adapt_context(context, plan.missing)
        setup = TrialSetup(context, folder, package_versions(), has_dashboard=dashboard)
        if checks:
            _check_compiled_code(list(checks), setup, gpus, say, faulty)

        check_nodes = partial(_find_usable_nodes, site, folder, lambda _: None)
        searcher = PlanSearcher(queue, resources, setup, say, faulty, check_nodes)
        shutdown.let_runs_finish(searcher.close, say)
        with closing(claims), Progress(queue, say, on_result), searcher.watchdog:
            _fit_tuner(searcher, setup, plan, folder if full_runs else site.home / TUNE_FOLDER)
        if searcher.shared_fault:  # first, because a job that asks for another node is sent a signal
            raise searcher.shared_fault
        shutdown.raise_if_stopped()
        if searcher.has_left_to_peers:
            raise LeftToPeersError(f"this job ends: other jobs will finish {pluralize(len(queue.left), 'run')}")
        if queue.left:
            raise KeyboardInterrupt  # Tune returns without an error when it is interrupted
        return Outcome(queue.ended, queue.errors, gpus)


def _find_usable_nodes(site: Site, folder: Path, say: Say) -> tuple[list[Node], list[str]]:
    """Return the resources of the usable nodes and the ids of the faulty nodes; raise ConfigError if none is left."""
    nodes, faults = inspect_nodes(site.is_local, [] if site.is_local else [str(folder), str(site.data)])
    # runs must not fall back to the CPUs of a head node
    needed = "GPU" if any(node.get("GPU") for node in list_nodes().values()) else "CPU"
    if faults and not any(node.get(needed) for node in nodes.values()):
        *others, last = faults.values()
        for fault in others:
            say(f"a node is faulty: {fault.problem}")
        request_other_node()
        raise last
    for fault in faults.values():
        say(f"avoiding a faulty node: {fault.problem}")
    if warning := describe_small_gpus(nodes):
        say(warning)
    return list(nodes.values()), list(faults)


def _drop_runs_without_room(queue: RunQueue, site: Site, nodes: list[Node]) -> Plan:
    """Fail the runs that do not fit on these nodes, and return the plan of the other runs.

    If no run is left, return the whole plan, which `_choose_resources` then refuses.
    """
    plan = queue.plan
    if not _explain_lack_of_room(plan, site, nodes):
        return plan
    for run in plan.missing:
        if run.key in queue.left and (problem := _explain_lack_of_room(replace(plan, runs=(run,)), site, nodes)):
            queue.errors[run.key] = f"without the faulty nodes, {problem}"
            queue.end(run, "failed")  # its record stays as it is, because another job may have room
    if not queue.left:
        return plan
    return replace(plan, runs=tuple(run for run in plan.runs if run.key not in queue.ended))


def _explain_lack_of_room(plan: Plan, site: Site, nodes: list[Node]) -> str | None:
    try:
        check_resources_fit(nodes, predict_resources(plan, site, summarize_gpus(nodes)).values())
    except ConfigError as error:
        return error.problem
    return None


def _choose_resources(
    plan: Plan, site: Site, nodes: list[Node], full_runs: FullRuns | None, say: Say
) -> tuple[ClusterGpus, dict[str, Resources]]:
    """Return the cluster's GPUs and each run's resources; check that the runs fit, and print a summary."""
    gpus = summarize_gpus(nodes)
    try:
        resources = full_runs.choose_resources(site, gpus) if full_runs else choose_resources(plan, site, gpus)
        check_resources_fit(nodes, resources.values())
    except ConfigError:
        if is_job_short_of_nodes(len(list_nodes())):
            say("a node is missing; the job needs a new allocation")
            request_requeue()
        raise
    if idle := describe_idle_gpus(nodes, site.threads):
        say("; ".join(idle))
    if summary := describe_gpus_per_run(resources.values()):
        say(summary)
    if not full_runs and (warning := describe_lack_of_memory(plan, resources, gpus.memory_gb)):
        say(warning)
    if full_runs and gpus.count:
        say(describe_duration(plan.missing, resources, gpus.count))
    return gpus, resources


def _check_compiled_code(
    keys: list[str], setup: TrialSetup, gpus: ClusterGpus, say: Say, faulty: Collection[str] = ()
) -> None:
    """Compare compiled and eager code on the GPUs, unless cached; raise UserError if the check cannot run."""
    say(f"checking torch.compile for {pluralize(len(keys), 'configuration')}; this takes minutes the first time")
    gpu_nodes = {node for node, resources in list_nodes().items() if resources.get("GPU")}.difference(faulty)
    failed_nodes: list[str] = []
    retries = _count_retries(len(gpu_nodes))
    while True:
        answers = _ask_gpus_to_check(keys, setup, gpus, say, [*faulty, *failed_nodes])
        failures = [answer for answer in answers if isinstance(answer, NodeError)]
        if not failures:
            break
        failure = next((one for one in failures if isinstance(one, UnusableGpuError)), failures[0])
        reason, nodes = failure.args
        failed_nodes += nodes
        if not retries or gpu_nodes.issubset(failed_nodes):
            if isinstance(failure, UnusableGpuError):
                request_other_node()
            raise ConfigError(_locate_error(reason, nodes))
        retries -= 1
        say(f"retrying the check: {_locate_error(reason, nodes)}")
    for note in dict.fromkeys(chain.from_iterable(answers)):
        say(note)


def _ask_gpus_to_check(
    keys: list[str], setup: TrialSetup, gpus: ClusterGpus, say: Say, avoided: list[str]
) -> list[Any]:
    """Divide the checks among the GPUs, and return the notes or the NodeError of each."""
    setup = replace(setup, context=replace(setup.context, device="cuda:0", threads=gpus.cores_per_gpu))
    options = {"num_cpus": gpus.cores_per_gpu, "num_gpus": 1, "label_selector": avoid_nodes(avoided)}
    check = ray.remote(max_retries=0, **options)(_check_on_gpu)  # Ray would retry on the same node
    count = min(len(keys), gpus.count)
    names = [f"check-{secrets.token_hex(4)}" for _ in range(count)]
    answers = {}
    with Watchdog(setup, say) as watchdog:
        firsts = {}  # the place of each task's first key
        for first, name in enumerate(names):
            watchdog.watch_compile_check(name, len(keys[first::count]))
            firsts[check.remote(keys[first::count], setup, name)] = first
        while firsts:
            (task,), _ = ray.wait(list(firsts))
            first = firsts.pop(task)
            hang = watchdog.release(names[first])
            answers[first] = _read_check(task, keys[first], setup, names[first], hang, say)
    return [answers[first] for first in range(count)]


def _check_on_gpu(keys: list[str], setup: TrialSetup, name: str) -> list[str] | NodeError:
    """Check these runs, and keep the native output with the first. Ray ends the process after a task with a GPU."""
    redirect_output(setup.context.runs_folder.run_folder(keys[0]), name, rank=0)
    register_process(setup, name, rank=0)
    write_json(setup.placement_file(name), {"nodes": [find_own_node()]})
    from harness.launch.ray_tune.trial import check_compiled_code  # noqa: PLC0415  # imports torch

    return check_compiled_code(keys, setup.context)


def _read_check(task: Any, key: str, setup: TrialSetup, name: str, hang: str, say: Say) -> Any:
    """Return the answer of a check. If its process has crashed or hung, print its last lines and return a NodeError."""
    log = setup.context.runs_folder.log_file(key)
    outputs = move_output_to_log(log, name)
    try:
        return ray.get(task)
    except RayTaskError as error:
        reason = describe_error(error.cause)
    except RayError:
        reason = hang or name_crash(PROCESS_DIED, outputs)
    for line in list_relevant_lines(outputs):
        say(f"  {line}")
    problem = f"could not check the compiled code: {reason} (log: {display_path(log)})"
    failure = UnusableGpuError if hang else NodeError
    return failure(f"{problem}; HARNESS_COMPILE=0 disables compilation", setup.read_nodes(name))


def _count_retries(node_count: int) -> int:
    """Return enough retries to fail once on each of half the nodes, which may be faulty, and once more by chance."""
    return max(RETRIES, node_count // 2 + 1)


def _locate_error(error: str, nodes: Collection[str]) -> str:
    return f"on {name_hosts(nodes)}: {error}" if nodes else error


def _fit_tuner(searcher: PlanSearcher, setup: TrialSetup, plan: Plan, storage: Path) -> None:
    """Run all trials, and leave Tune's results in a new folder in `storage`."""
    trainable = partial(_run_or_replay, setup=setup, run=_run_trial)
    own_node = find_own_node()
    tuner = tune.Tuner(
        tune.with_resources(trainable, lambda config: request_resources(config["run"], own_node)),
        tune_config=tune.TuneConfig(
            search_alg=searcher,
            scheduler=EarlyStopping(searcher),
            num_samples=-1,  # the searcher says when there are no more runs
            reuse_actors=True,  # a new process needs many seconds to import torch and to compile the loader
            trial_name_creator=lambda trial: trial.config["run"]["name"],
            trial_dirname_creator=lambda trial: f"{trial.config['run']['name']}_{trial.trial_id}",
        ),
        run_config=tune.RunConfig(
            name=name_experiment(plan),
            storage_path=str(storage),
            callbacks=list_callbacks(plan),
            verbose=0,
        ),
    )
    tuner.fit()


def _run_or_replay(config: dict[str, Any], setup: TrialSetup, run: Callable[..., None]) -> None:
    if config["run"]["resources"]:
        run(config["run"], setup)
    else:
        replay_run(config["run"], setup.context.runs_folder)


def _run_trial(config: dict[str, Any], setup: TrialSetup) -> None:
    trial_id = tune.get_context().get_trial_id()
    with restore_output():
        if config["resources"]["workers"] == 1:
            redirect_output(setup.context.runs_folder.run_folder(config["key"]), trial_id, rank=0)
            register_process(setup, trial_id, rank=0)
        else:  # this process does not wait for resources either: Ray Train gives up after a minute
            register_process(setup, trial_id, rank=None)
        from harness.launch.ray_tune.trial import run_trial  # noqa: PLC0415  # imports torch, which the driver does not need

        run_trial(config, setup)


def request_resources(config: dict[str, Any], own_node: str) -> tune.PlacementGroupFactory:
    """Return what Tune reserves for a trial.

    Ray Train reserves its own workers. A multi-worker trial stays on the driver's node, as Ray's guide advises, so
    that Ray Train's controller survives the loss of any other node. So does a replay, which has no resources.
    """
    resources = Resources(**config["resources"]) if config["resources"] else None
    if resources and resources.workers == 1:
        bundle = {"CPU": resources.cpus, "GPU": resources.gpu}
        selector = avoid_nodes(config["avoided_nodes"])
    else:
        bundle = {"memory": 2**20}
        selector = {NODE_LABEL: own_node}
    return tune.PlacementGroupFactory([bundle], bundle_label_selector=[selector] if selector else None)


@dataclass
class _Trial:
    """A trial that Tune has not completed, with the state, the error and the nodes that it has last reported."""

    run: PlannedRun
    companions: list[PlannedRun]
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
    `shared_fault`, and no more runs start.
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
        self._trials: dict[str, _Trial] = {}
        self._companions: dict[str, PlannedRun] = {}  # the runs that were part of another run's trial, by key
        self._replay_id: str | None = None  # the trial that is reporting the results of one of these runs
        self._is_closed = False
        self.has_left_to_peers = False
        self.shared_fault: ConfigError | None = None
        self._check_nodes = check_nodes
        self._similar_failures = SimilarFailures()
        self._failed_in_a_row = 0  # the runs that have failed here, and nowhere else, since the last success
        self._nodes: dict[str, Node] = {}
        self._faulty = set(faulty)  # the nodes that failed the check at start-up, which are not in `_nodes`
        self._health = NodeHealth()
        self._ranking = TrialRanking(queue.plan, queue.runs)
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
        while self._companions and not self._is_closed:
            key, run = self._companions.popitem()
            if self._queue.ended[key] in FINISHED_STATES:
                self._replay_id = trial_id
                return make_config(run, {"rivals": "", "resources": None})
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
                avoided = self._faulty | (self._nodes.keys() - nodes.keys())
                placement = {"avoided_nodes": sorted(avoided), "one_node": self._has_own_node(resources, nodes)}
                self._trials[trial_id] = _Trial(
                    run, group[1:], resources, self._queue.find_checkpoint(run.key), avoided
                )
                self.watchdog.watch_trial(trial_id, label_run(run), group, resources)
                self._companions.pop(run.key, None)
                self._companions |= {companion.key: companion for companion in group[1:]}
                return make_config(run, _describe_trial(self._trials[trial_id]) | placement)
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
        cpus = sum(workers * one.cpus for workers, one in wanted)
        gpus = round(sum(workers * one.gpu for workers, one in wanted), 4)  # Ray counts in ten-thousandths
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
        too_wide = {one for one in needed if count_places(nodes.values(), one) < one.workers}
        for resources in too_wide - self._too_wide:
            outcome = "the job needs a new allocation" if request_requeue() else "such runs wait for a new node"
            self._say(f"the cluster has no room for {describe_resources(resources)}; {outcome}")
        self._too_wide = too_wide

    def on_trial_result(self, trial_id: str, result: dict[str, Any]) -> None:
        if trial_id == self._replay_id:
            return
        trial = self._trials[trial_id]
        trial.state = result["state"]
        trial.error = result.get("error") or PROCESS_DIED
        trial.nodes = result.get("nodes", trial.nodes)

    def on_trial_complete(self, trial_id: str, result: dict[str, Any] | None = None, error: bool = False) -> None:
        """End the run of a trial, or put it back."""
        if trial_id == self._replay_id:
            self._replay_id = None
            return
        trial = self._trials.pop(trial_id)
        outputs = move_output_to_log(self._queue.runs.log_file(trial.run.key), trial_id)
        may_have_timed_out = self.watchdog.may_have_timed_out(trial_id)
        hang = self.watchdog.release(trial_id)
        if hang:
            trial.error = f"the run hung: {hang}"
        if error:
            self._release_workers(trial_id)
        if error and (hang or may_have_timed_out):
            self._blame_all_nodes(trial_id, trial)
        if trial.state in FINISHED_STATES:
            self._note_success(trial)
            self._queue.end(trial.run, trial.state)
        elif error:
            self._retry_or_fail(trial, outputs)
        elif trial.state == "failed":  # the trial did not raise, because a retry would not help
            self._queue.fail(trial.run, trial.error)
        else:
            self._queue.put_back(trial.run)
        for companion in trial.companions:
            self._queue.put_back(companion)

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

    def _retry_or_fail(self, trial: _Trial, outputs: Mapping[int, str]) -> None:
        error = _locate_error(name_crash(trial.error, outputs), trial.nodes)
        # In a smoke test, every attempt checkpoints its first step, and a faulty node should be reported, not avoided.
        retries = SMOKE_TEST_RETRIES
        step = 0
        if not self._setup.context.smoke_test:
            suitable = [node for node in self._nodes.values() if count_places([node], trial.resources)]
            retries = _count_retries(len(suitable))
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
        log = display_path(self._queue.runs.log_file(trial.run.key))
        gives_up = self._count_failures(trial.run, step) > retries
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

    def _release_workers(self, trial_id: str) -> None:
        """Free the CPUs and GPUs of Ray Train; without a dashboard, Ray keeps them after its controller has died."""
        with suppress(OSError, ValueError):  # the run has one worker, or its workers have not started
            group_id = bytes.fromhex(json.loads(self._setup.placement_file(trial_id).read_bytes())["group"])
            remove_placement_group(PlacementGroup(ray.PlacementGroupID(group_id)))

    def stop_poor_trials(self, rivals: str) -> None:
        """Ask the runs that ASHA rejects in a group of trials to stop permanently."""
        for key in self._ranking.find_poor_trials(rivals):
            with suppress(OSError):  # at worst, the run trains for longer
                self._setup.stop_file(key).touch()


def _describe_trial(trial: _Trial) -> dict[str, Any]:
    return {
        "rivals": trial.run.rivals,
        "resources": asdict(trial.resources),
        "companions": [companion.key for companion in trial.companions],
    }


class EarlyStopping(FIFOScheduler):
    """Lets ASHA compare the trials of a search whenever one of them starts or reaches the point of comparison.

    A trial that ASHA rejects is asked to stop itself. If Tune killed the trial, its workers would keep their GPUs.
    """

    def __init__(self, searcher: PlanSearcher) -> None:
        super().__init__()
        self._searcher = searcher

    def on_trial_add(self, tune_controller: Any, trial: Any) -> None:
        if rivals := trial.config["run"]["rivals"]:  # an earlier command may have ended before a rejected run stopped
            self._searcher.stop_poor_trials(rivals)

    def on_trial_result(self, tune_controller: Any, trial: Any, result: dict[str, Any]) -> str:
        rivals = trial.config["run"]["rivals"]
        if rivals and result.get("tenths") == ASHA_TENTHS:
            self._searcher.stop_poor_trials(rivals)
        return str(self.CONTINUE)

    def choose_trial_to_run(self, tune_controller: Any) -> None:
        """Choose none, so that Tune starts all trials in their order.

        FIFOScheduler would give a finished trial's process to a trial whose process is starting, and kill the latter.
        """
