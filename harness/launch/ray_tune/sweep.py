"""Launch the missing runs of a plan with Ray Tune.

`execute_plan` checks the nodes, chooses the resources of each run and checks the compiled code (compile_checks.py).
Then Tune (tuner.py) runs one trial for each run that the searcher (searcher.py) suggests.
"""

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.core.driver_shutdown import DriverShutdown
from harness.core.errors import ConfigError
from harness.core.text import Say, pluralize
from harness.execution.compiled_runs import group_by_compiled_code
from harness.launch.driver import (
    Outcome,
    TrialSetup,
    check_imported_encoders,
    driver_folder,
    make_run_context,
    refuse_weeks_on_cpus,
    write_specs,
)
from harness.launch.progress import Progress
from harness.launch.queue import RunQueue
from harness.launch.ray_cluster import (
    Node,
    check_resources_fit,
    connect_to_ray,
    count_places,
    describe_idle_gpus,
    describe_small_gpus,
    find_nodes_without_ffcv,
    inspect_nodes,
    list_nodes,
    name_hosts,
    package_versions,
)
from harness.launch.ray_tune.compile_checks import run_compile_checks
from harness.launch.ray_tune.searcher import PlanSearcher
from harness.launch.ray_tune.tuner import fit_tuner
from harness.launch.short_runs import FullRuns, adapt_context, describe_duration
from harness.launch.slurm.job_array import Claims, LeftToPeersError
from harness.launch.slurm.submit import is_in_job, is_job_short_of_nodes, request_other_node, request_requeue
from harness.planning.estimate import Estimate, price_on_machine
from harness.planning.gpus import (
    ClusterGpus,
    Resources,
    choose_resources,
    describe_gpus_per_run,
    describe_lack_of_memory,
    list_compile_checks,
    predict_resources,
    summarize_gpus,
)
from harness.planning.machines import index_by_device, list_gpu_models
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.planning.starvation import describe_few_cores, describe_little_host_memory, price_with_cores
from harness.tracking.records import TUNE_FOLDER


def execute_plan(
    plan: Plan,
    site: Site,
    say: Say,
    full_runs: FullRuns | None = None,
    begun: set[str] | None = None,
    on_result: Callable[[], None] | None = None,
    background: AbstractContextManager[object] | None = None,
) -> Outcome:
    """Launch every missing run of the plan; if this process dies, the progress of the runs is kept.

    With `full_runs`, the plan has short versions of the full runs. The key of each run is added to `begun` when it
    begins, and `on_result` is called periodically while there are new results. `background` is entered while the runs
    are executed. Its thread must not start sooner, because the working directory changes while Ray starts.

    Raises StoppedBySignal, which is a KeyboardInterrupt, if a signal asks the driver to end. In a SLURM job, raises
    LeftToPeersError as soon as other jobs need no help with the remaining runs.
    """
    check_imported_encoders(plan, site.store)
    with DriverShutdown() as shutdown, driver_folder(site) as folder, connect_to_ray(site.ray_address) as dashboard:
        nodes, faulty = _find_usable_nodes(site, folder, say)
        expects_ffcv = plan.decodes_jpegs and not site.is_local
        if expects_ffcv and (lacking := find_nodes_without_ffcv(list_nodes().keys() - set(faulty))):
            say(f"FFCV cannot be imported on {name_hosts(lacking)}, so images load more slowly than planned")
        claims = Claims(plan, folder)
        # the next line of a user's own script may need the table, so that command must not leave it to other jobs
        has_peers = is_in_job() and not full_runs and not os.environ.get("HARNESS_IS_ATTACHED")
        queue = RunQueue(plan, site.store, begun, claims if has_peers else None, is_smoke_test=bool(full_runs))
        if faulty and not full_runs:
            plan = _drop_runs_without_room(queue, site, list(nodes.values()))
        gpus, resources = _choose_resources(plan, site, list(nodes.values()), full_runs, say)
        write_specs(plan, site.store)
        checks = list_compile_checks(plan, resources)
        context = replace(make_run_context(plan, site), compiled_hours=checks)
        if full_runs:
            context = adapt_context(context, plan.missing)
        setup = TrialSetup(context, folder, package_versions(), has_dashboard=dashboard)
        if checks:
            refused = run_compile_checks(list(checks), setup, nodes, say)
            _fail_uncompiled_runs(refused, queue, resources, say)

        check_nodes = partial(_find_usable_nodes, site, folder, lambda _: None)
        searcher = PlanSearcher(queue, resources, setup, say, faulty, check_nodes)
        shutdown.let_runs_finish(searcher.close, say)
        with background or nullcontext(), closing(claims), Progress(queue, say, on_result), searcher.watchdog:
            fit_tuner(searcher, setup, plan, folder if full_runs else site.home / TUNE_FOLDER)
        if searcher.shared_fault:  # first, because a job that asks for another node is sent a signal
            raise searcher.shared_fault
        shutdown.raise_if_stopped()
        if searcher.has_left_to_peers:
            raise LeftToPeersError(f"this job ends: other jobs will finish {pluralize(len(queue.left), 'run')}")
        if queue.left:
            raise KeyboardInterrupt  # Tune returns without an error when it is interrupted
        return Outcome(queue.ended, queue.errors, gpus)


def _find_usable_nodes(site: Site, folder: Path, say: Say) -> tuple[dict[str, Node], list[str]]:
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
    return nodes, list(faults)


def _drop_runs_without_room(queue: RunQueue, site: Site, nodes: list[Node]) -> Plan:
    """Fail the runs that do not fit on these nodes, and return the plan of the other runs.

    If no run is left, return the whole plan, which `_choose_resources` then refuses.
    """
    plan = queue.plan
    if not _explain_lack_of_room(plan, site, nodes):
        return plan
    for run in plan.missing:
        if run.key in queue.left and (problem := _explain_lack_of_room(replace(plan, runs=(run,)), site, nodes)):
            queue.leave_out(run, f"without the faulty nodes, {problem}")
    if not queue.left:
        return plan
    return replace(plan, runs=tuple(run for run in plan.runs if run.key not in queue.ended))


def _fail_uncompiled_runs(errors: dict[str, str], queue: RunQueue, resources: dict[str, Resources], say: Say) -> None:
    """Fail the runs that compile the same code as a run in `errors`, whose check has failed."""
    compiled = [key for key in queue.left if resources[key].compiles is None]
    for keys in group_by_compiled_code(compiled, queue.plan.specs):
        error = next((errors[key] for key in keys if key in errors), None)
        if error is None:
            continue
        say(f"leaving out {pluralize(len(keys), 'run')}: {error}")
        for key in keys:
            if key in queue.left:  # it may have been skipped with another run
                queue.leave_out(queue.left[key], error)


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
        refuse_weeks_on_cpus(plan, gpus.count)
        resources = full_runs.choose_resources(site, gpus) if full_runs else choose_resources(plan, site, gpus)
        check_resources_fit(nodes, resources.values())
    except ConfigError:
        if is_job_short_of_nodes(len(list_nodes())):
            say("a node is missing; the job needs a new allocation")
            request_requeue()
        raise
    if idle := describe_idle_gpus(nodes, site.threads):
        say("; ".join(idle))
    if plan.speeds.machine.memory_gb and gpus.count:  # the profiles for CPUs need little
        if lack := describe_little_host_memory(nodes):
            say("; ".join(lack))
        if not (full_runs or site.threads):  # the plan has counted HARNESS_THREADS
            _warn_of_few_cores(plan, site, nodes, resources, say)
    if summary := describe_gpus_per_run(resources.values()):
        say(summary)
    if not full_runs and (warning := describe_lack_of_memory(plan, resources, gpus.memory_gb)):
        say(warning)
    if full_runs and gpus.count:
        say(describe_duration(plan.missing, resources, gpus.count))
    return gpus, resources


def _warn_of_few_cores(plan: Plan, site: Site, nodes: list[Node], resources: dict[str, Resources], say: Say) -> None:
    """Correct the time that was announced before the nodes were known, if their cores slow the runs down."""
    known = index_by_device()
    if machines := [known[model] for node in nodes for model in list_gpu_models(node) if model in known]:
        plan = price_on_machine(plan, machines[0], site)
    cores = summarize_gpus(nodes).cores_per_gpu
    if warning := describe_few_cores(plan, cores):
        busy_gpus = count_places(nodes, Resources(workers=1, cpus=cores, gpu=1.0))
        say(warning)
        say(f"time {Estimate(price_with_cores(plan, cores), busy_gpus, resources).describe_wall_time()}")
