"""Check torch.compile on the cluster's GPUs before any run starts, and retry on another node after a failure."""

import secrets
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import ray
from ray.exceptions import RayError, RayTaskError

from harness.core.errors import PROCESS_DIED, ConfigError, describe_error
from harness.core.files import write_json
from harness.core.paths import display_path
from harness.core.text import Say, join_words, pluralize
from harness.execution.compiled_runs import EAGER_REMEDY, MOST_EAGER_HOURS
from harness.launch.driver import TrialSetup, register_process
from harness.launch.native_output import list_relevant_lines, move_output_to_log, name_crash, redirect_output
from harness.launch.ray_cluster import (
    NODE_LABEL,
    Node,
    NodeError,
    UnusableGpuError,
    find_own_node,
    list_nodes,
    locate_error,
)
from harness.launch.ray_tune.node_health import count_retries
from harness.launch.ray_tune.watchdog import POLL_INTERVAL_S, Watchdog
from harness.launch.slurm.submit import request_other_node
from harness.planning.gpus import summarize_gpus
from harness.planning.machines import list_gpu_models

ANY_MODEL = ""  # for a node that declares its GPU memory to Ray, and is therefore not inspected


def run_compile_checks(keys: list[str], setup: TrialSetup, nodes: Mapping[str, Node], say: Say) -> dict[str, str]:
    """Compare compiled and eager code on each GPU model, unless cached; return the errors of what can run on none.

    `nodes` are the usable nodes. After a failed check, short work runs without compilation, and long work moves to the
    other models. Raises ConfigError if no GPU can be used at all.
    """
    gpu_nodes = {node: own for node, own in nodes.items() if own.get("GPU")}
    models = sorted({model for own in gpu_nodes.values() for model in _list_models(own)})
    subject = pluralize(len(keys), "configuration")
    if len(models) > 1:
        subject += f" on each of {join_words(models)}"
    say(f"checking torch.compile for {subject}; this takes minutes the first time")
    answers = [_check_model(keys, model, gpu_nodes, setup, say) for model in models]

    failures = {}
    for key in keys:
        failures[key] = [answer[key] for answer in answers if isinstance(answer[key], NodeError)]
    failed_everywhere = [key for key in keys if len(failures[key]) == len(models)]
    if failed_everywhere == keys:
        _refuse_unusable_gpus(failures)

    refused = {}
    notes = [answer for by_key in answers for answer in by_key.values() if isinstance(answer, str)]
    for key in keys:
        for failure in failures[key]:
            error = locate_error(*failure.args)
            if setup.context.compiled_hours.get(key, 0) <= MOST_EAGER_HOURS:
                notes.append(f"not compiled (slower): {error}")
            elif key in failed_everywhere:
                refused[key] = error
            else:
                notes.append(f"runs will fail on one GPU model, and be retried on the others: {error}")
    for note in dict.fromkeys(notes):
        say(note)
    return refused


def _refuse_unusable_gpus(failures: Mapping[str, list[NodeError]]) -> None:
    """Raise ConfigError if one configuration has failed on every model because the GPU itself cannot be used."""
    for errors in failures.values():
        if all(isinstance(error, UnusableGpuError) for error in errors):
            request_other_node()
            raise ConfigError(locate_error(*errors[0].args))


def _list_models(node: Node) -> list[str]:
    return list_gpu_models(node) or [ANY_MODEL]


def _check_model(
    keys: list[str], model: str, gpu_nodes: Mapping[str, Node], setup: TrialSetup, say: Say
) -> dict[str, Any]:
    """Check each key on a GPU of one model, and on another node after a failure; return the last answers."""
    nodes = {node: own for node, own in gpu_nodes.items() if model in _list_models(own)}
    untried = {key: dict(nodes) for key in keys}  # a configuration's failure says little about the node
    answers: dict[str, Any] = {}
    left = keys
    for retries in reversed(range(1 + count_retries(len(nodes)))):
        answers |= _ask_gpus_to_check({key: untried[key] for key in left}, model, setup, say)
        failed = [key for key in left if isinstance(answers[key], NodeError)]
        for key in failed:
            untried[key] = {node: own for node, own in untried[key].items() if node not in answers[key].args[1]}
        left = [key for key in failed if untried[key]]
        if not (left and retries):
            break
        say(f"retrying the check: {locate_error(*answers[left[0]].args)}")
    return answers


def _ask_gpus_to_check(allowed: dict[str, dict[str, Node]], model: str, setup: TrialSetup, say: Say) -> dict[str, Any]:
    """Check each key on one of the nodes that are allowed for it; return their notes or NodeErrors.

    Each check has its own process, so that a crash affects no other.
    """
    names = {key: f"check-{secrets.token_hex(4)}" for key in allowed}
    answers = dict.fromkeys(allowed)
    with Watchdog(setup, say) as watchdog:
        running = {}
        places = {}
        for key, name in names.items():
            watchdog.watch_compile_check(name)
            places[key], gpus = _choose_place(allowed[key])
            cores = summarize_gpus(allowed[key].values()).cores_per_gpu
            own_setup = replace(setup, context=replace(setup.context, device="cuda:0", threads=cores))
            check = ray.remote(max_retries=0, num_cpus=cores, num_gpus=gpus)(_check_on_gpu)  # no retry on the same node
            placed = check.options(label_selector={NODE_LABEL: f"in({','.join(places[key])})"})
            running[placed.remote(key, model, own_setup, name)] = key
        while running:
            ready, _ = ray.wait(list(running), timeout=POLL_INTERVAL_S)
            for task, key in list(running.items()):
                if task in ready:
                    answers[key] = _read_check(task, key, setup, names[key], watchdog.release(names[key]), say)
                    del running[task]
                elif not ready and list_nodes().keys().isdisjoint(places[key]):  # Ray would wait for ever
                    answers[key] = NodeError("lost before the compiled code was checked", places[key])
                    del running[task]
    return answers


def _choose_place(nodes: Mapping[str, Node]) -> tuple[list[str], int]:
    """Return the nodes for a check, and how many GPUs it reserves; Ray cannot choose among the GPUs of a node."""
    if with_one_model := [node for node, own in nodes.items() if len(_list_models(own)) == 1]:
        return with_one_model, 1
    node = min(nodes)
    return [node], int(nodes[node]["GPU"])


def _check_on_gpu(key: str, model: str, setup: TrialSetup, name: str) -> str | NodeError | None:
    """Check a run, and keep the native output with it. Ray ends the process after a task with a GPU."""
    redirect_output(setup.context.runs_folder.run_folder(key), name, rank=0)
    register_process(setup, name, rank=0)
    write_json(setup.placement_file(name), {"nodes": [find_own_node()]})
    from harness.launch.worker import check_compiled_code  # noqa: PLC0415  # imports torch

    return check_compiled_code(key, setup.context, model)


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
