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

    After a failed check, short work runs without compilation. Raises ConfigError if no GPU can be used at all.
    """
    say(f"checking torch.compile for {pluralize(len(keys), 'configuration')}; this takes minutes the first time")
    gpu_nodes = {node for node, resources in list_nodes().items() if resources.get("GPU")}
    avoided = {key: list(faulty) for key in keys}  # a configuration's failure says little about the node
    answers: dict[str, Any] = {}
    left = keys
    for retries in reversed(range(1 + count_retries(len(gpu_nodes.difference(faulty))))):
        answers |= _ask_gpus_to_check({key: avoided[key] for key in left}, setup, gpus, say)
        failed = [key for key in left if isinstance(answers[key], NodeError)]
        for key in failed:
            avoided[key] += answers[key].args[1]
        left = [key for key in failed if gpu_nodes.difference(avoided[key])]
        if not (left and retries):
            break
        say(f"retrying the check: {locate_error(*answers[left[0]].args)}")

    errors = {key: locate_error(*answer.args) for key, answer in answers.items() if isinstance(answer, NodeError)}
    unusable = [key for key in errors if isinstance(answers[key], UnusableGpuError)]
    if unusable and len(errors) == len(keys):
        request_other_node()
        raise ConfigError(errors[unusable[0]])
    refused = {key: errors[key] for key in errors if setup.context.compiled_hours.get(key, 0) > MOST_EAGER_HOURS}
    notes = [answer for answer in answers.values() if isinstance(answer, str)]
    notes += [f"not compiled (slower): {errors[key]}" for key in errors if key not in refused]
    for note in dict.fromkeys(notes):
        say(note)
    return refused


def _ask_gpus_to_check(avoided: dict[str, list[str]], setup: TrialSetup, gpus: ClusterGpus, say: Say) -> dict[str, Any]:
    """Check each key on a node that it need not avoid; return their notes or NodeErrors.

    Each check has its own process, so that a crash affects no other.
    """
    setup = replace(setup, context=replace(setup.context, device="cuda:0", threads=gpus.cores_per_gpu))
    options = {"num_cpus": gpus.cores_per_gpu, "num_gpus": 1}
    check = ray.remote(max_retries=0, **options)(_check_on_gpu)  # Ray would retry on the same node
    names = {key: f"check-{secrets.token_hex(4)}" for key in avoided}
    answers = dict.fromkeys(avoided)
    with Watchdog(setup, say) as watchdog:
        running = {}
        for key, name in names.items():
            watchdog.watch_compile_check(name)
            placed = check.options(label_selector=avoid_nodes(avoided[key]))
            running[placed.remote(key, setup, name)] = key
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
