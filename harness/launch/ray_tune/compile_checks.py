"""Check torch.compile on the cluster's GPUs before any run starts, and retry on another node after a failure."""

from __future__ import annotations

import secrets
from collections.abc import Collection
from dataclasses import replace
from typing import Any

import ray
from ray.exceptions import RayError, RayTaskError

from harness.core.errors import PROCESS_DIED, ConfigError, describe_error
from harness.core.files import write_json
from harness.core.paths import display_path
from harness.core.text import Say, pluralize
from harness.execution.compiled_runs import EAGER_REMEDY, MOST_EAGER_HOURS
from harness.launch.driver import TrialSetup, register_process
from harness.launch.native_output import list_relevant_lines, move_output_to_log, name_crash, redirect_output
from harness.launch.ray_cluster import NodeError, UnusableGpuError, avoid_nodes, find_own_node, list_nodes, locate_error
from harness.launch.ray_tune.node_health import count_retries
from harness.launch.ray_tune.watchdog import Watchdog
from harness.launch.slurm.submit import request_other_node
from harness.planning.gpus import ClusterGpus


def run_compile_checks(
    keys: list[str], setup: TrialSetup, gpus: ClusterGpus, say: Say, faulty: Collection[str] = ()
) -> dict[str, str]:
    """Compare compiled and eager code on the GPUs, unless cached; return the errors of configurations that cannot run.

    After a failed check, short work runs without compilation. Raises ConfigError if no configuration can run.
    """
    say(f"checking torch.compile for {pluralize(len(keys), 'configuration')}; this takes minutes the first time")
    gpu_nodes = {node for node, resources in list_nodes().items() if resources.get("GPU")}.difference(faulty)
    failed_nodes: list[str] = []
    notes = []
    left = keys
    for retries in reversed(range(1 + count_retries(len(gpu_nodes)))):
        answers = _ask_gpus_to_check(left, setup, gpus, say, [*faulty, *failed_nodes])
        notes += [answer for answer in answers.values() if isinstance(answer, str)]
        failures = {key: answer for key, answer in answers.items() if isinstance(answer, NodeError)}
        errors = {key: locate_error(*failure.args) for key, failure in failures.items()}
        left = list(failures)
        failed_nodes += [node for failure in failures.values() for node in failure.args[1]]
        if not (left and retries) or gpu_nodes.issubset(failed_nodes):
            break
        say(f"retrying the check: {errors[left[0]]}")

    unusable = [key for key in left if isinstance(failures[key], UnusableGpuError)]
    if unusable and left == keys:
        request_other_node()
        raise ConfigError(errors[unusable[0]])
    refused = {key: errors[key] for key in left if setup.context.compiled_hours.get(key, 0) > MOST_EAGER_HOURS}
    if len(refused) == len(keys):
        raise ConfigError(errors[keys[0]])
    notes += [f"not compiled (slower): {errors[key]}" for key in left if key not in refused]
    for note in dict.fromkeys(notes):
        say(note)
    return refused


def _ask_gpus_to_check(
    keys: list[str], setup: TrialSetup, gpus: ClusterGpus, say: Say, avoided: list[str]
) -> dict[str, Any]:
    """Run each check in its own process, so that a crash affects no other; return their notes or NodeErrors."""
    setup = replace(setup, context=replace(setup.context, device="cuda:0", threads=gpus.cores_per_gpu))
    options = {"num_cpus": gpus.cores_per_gpu, "num_gpus": 1, "label_selector": avoid_nodes(avoided)}
    check = ray.remote(max_retries=0, **options)(_check_on_gpu)  # Ray would retry on the same node
    names = {key: f"check-{secrets.token_hex(4)}" for key in keys}
    answers = dict.fromkeys(keys)
    with Watchdog(setup, say) as watchdog:
        running = {}
        for key, name in names.items():
            watchdog.watch_compile_check(name)
            running[check.remote(key, setup, name)] = key
        while running:
            (task,), _ = ray.wait(list(running))
            key = running.pop(task)
            answers[key] = _read_check(task, key, setup, names[key], watchdog.release(names[key]), say)
    return answers


def _check_on_gpu(key: str, setup: TrialSetup, name: str) -> str | NodeError | None:
    """Check a run, and keep the native output with it. Ray ends the process after a task with a GPU."""
    redirect_output(setup.context.runs_folder.run_folder(key), name, rank=0)
    register_process(setup, name, rank=0)
    write_json(setup.placement_file(name), {"nodes": [find_own_node()]})
    from harness.launch.ray_tune.trial import check_compiled_code  # noqa: PLC0415  # imports torch

    return check_compiled_code(key, setup.context)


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
    return failure(f"{problem}; {EAGER_REMEDY}", setup.read_nodes(name))
