"""Check torch.compile on the cluster's GPUs before any run starts, and retry on another node after a failure."""

from __future__ import annotations

import secrets
from collections.abc import Collection
from dataclasses import replace
from itertools import chain
from typing import Any

import ray
from ray.exceptions import RayError, RayTaskError

from harness.core.errors import PROCESS_DIED, ConfigError, describe_error
from harness.core.files import write_json
from harness.core.paths import display_path
from harness.core.text import Say, pluralize
from harness.launch.driver import TrialSetup, register_process
from harness.launch.native_output import list_relevant_lines, move_output_to_log, name_crash, redirect_output
from harness.launch.ray_cluster import NodeError, UnusableGpuError, avoid_nodes, find_own_node, list_nodes, locate_error
from harness.launch.ray_tune.node_health import count_retries
from harness.launch.ray_tune.watchdog import Watchdog
from harness.launch.slurm.submit import request_other_node
from harness.planning.gpus import ClusterGpus


def run_compile_checks(
    keys: list[str], setup: TrialSetup, gpus: ClusterGpus, say: Say, faulty: Collection[str] = ()
) -> None:
    """Compare compiled and eager code on the GPUs, unless cached; raise UserError if the check cannot run."""
    say(f"checking torch.compile for {pluralize(len(keys), 'configuration')}; this takes minutes the first time")
    gpu_nodes = {node for node, resources in list_nodes().items() if resources.get("GPU")}.difference(faulty)
    failed_nodes: list[str] = []
    retries = count_retries(len(gpu_nodes))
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
            raise ConfigError(locate_error(reason, nodes))
        retries -= 1
        say(f"retrying the check: {locate_error(reason, nodes)}")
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
