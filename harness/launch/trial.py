"""Make one attempt to execute a run, either in a single process or in several processes that Ray Train starts."""

from __future__ import annotations

import gc
import socket
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import ray.train
import ray.train.torch
import torch
from ray import tune
from ray.train.v2._internal.exceptions import WorkerGroupStartupTimeoutError
from ray.train.v2.api.exceptions import TrainingFailedError

from harness.core.breakpoints import refuse_breakpoints
from harness.core.devices import require_gpu
from harness.core.errors import CustomCodeError
from harness.core.storage_failures import is_listed
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.failures import (
    PlacementError,
    UnsuitableNodeError,
    WorkerLostError,
    describe_lost_rank,
    is_worker_lost,
)
from harness.launch.gpus import Resources
from harness.launch.nodes import current_node_id, node_label_selector
from harness.launch.scheduler import RUNNING_ELSEWHERE, STOPPED
from harness.launch.versions import VERSIONS_REMEDY, describe_version_mismatch, package_versions
from harness.tracking.attempt import RunBusyError, record_failure
from harness.tracking.git_commit import current_commit
from harness.tracking.runs_folder import RunsFolder
from harness.training.loop import Stopped

# of the code that this process has imported; the checkout may have moved on since the driver started
_OWN_COMMIT = current_commit()


def run_trial(config: dict[str, Any], context: RunContext, scratch: str) -> None:
    """Make one attempt to execute a run, and report the run's state to Ray Tune.

    Each attempt starts from the last checkpoint of the run, if there is one.
    """
    demand = Resources(**config["demand"])
    context = _bind_to_node(replace(context, recomputes=demand.recomputes))
    state = (
        _run_with_ray_train(config, context, demand, scratch)
        if demand.workers > 1
        else _run_single_worker(config, context, demand)
    )
    tune.report({"state": state})


def _bind_to_node(context: RunContext) -> RunContext:
    """Add the id of this node to the context; raise PlacementError if the node is not suitable.

    The driver has compared the versions of all nodes when it started, but nodes may have joined the cluster since then.
    Tune ends a process that raises an error, and does not use it for further runs.
    """
    node = current_node_id()
    with suppress(OSError):  # shared storage fails now and then, and the run itself keeps looking for this file
        if context.stop and is_listed(Path(f"{context.stop}-{node}")):
            raise PlacementError("its node will soon be shut down")
    if mismatch := describe_version_mismatch(package_versions(), context.versions):
        raise UnsuitableNodeError(f"node {socket.gethostname()} has {mismatch}; {VERSIONS_REMEDY}", node)
    # the folder of the stop file is in HARNESS_HOME, and only this driver has made it
    for folder in (Path(context.stop).parent, Path(context.data)) if context.stop else ():
        try:
            folder.stat()
        except FileNotFoundError:  # other errors of shared storage usually pass
            remedy = "mount HARNESS_HOME and HARNESS_DATA at the same paths on all nodes"
            raise UnsuitableNodeError(f"node {socket.gethostname()} has no folder {folder}; {remedy}", node) from None
    return replace(context, node=node, commit=context.commit if _OWN_COMMIT == "unknown" else _OWN_COMMIT)


def _run_single_worker(config: dict[str, Any], context: RunContext, demand: Resources) -> str:
    """Execute the run in this process, which Ray Tune may reuse for the next run that needs the same resources.

    On a GPU, the run uses the first device that torch finds, which is the device that Ray has assigned.
    """
    on_gpu = demand.gpu > 0
    device = "cuda:0" if on_gpu else "cpu"
    if on_gpu:
        require_gpu(device)
    try:
        return _attempt_run(config, replace(context, threads=demand.cpus, device=device, gpu_share=demand.gpu))
    finally:
        if on_gpu:  # torch would otherwise keep GPU memory that other runs need
            gc.collect()
            torch.cuda.empty_cache()


def _attempt_run(config: dict[str, Any], context: RunContext) -> str:
    """Execute the run and return its final state, STOPPED, or RUNNING_ELSEWHERE if another process has it."""
    try:
        with refuse_breakpoints():
            return execute_run(config["key"], context, config["companions"]).state
    except RunBusyError:
        return RUNNING_ELSEWHERE
    except Stopped:
        return STOPPED


def _run_with_ray_train(config: dict[str, Any], context: RunContext, demand: Resources, scratch: str) -> str:
    """Execute the run in several processes; Ray Train does not repeat failed attempts, because the scheduler does."""
    trainer = ray.train.torch.TorchTrainer(
        _train_worker,
        train_loop_config=config | {"context": asdict(replace(context, threads=demand.cpus))},
        torch_config=ray.train.torch.TorchConfig(
            backend="nccl" if demand.gpu else "gloo", timeout_s=int(context.silent_rank_s)
        ),
        scaling_config=ray.train.ScalingConfig(
            num_workers=demand.workers,
            use_gpu=demand.gpu > 0,
            resources_per_worker={"CPU": demand.cpus} | ({"GPU": demand.gpu} if demand.gpu else {}),
            placement_strategy="STRICT_PACK" if config["one_node"] else "PACK",
            label_selector=node_label_selector(context.stop),
        ),
        run_config=ray.train.RunConfig(
            name=f"train-{tune.get_context().get_trial_id()}",
            storage_path=scratch,  # a temporary folder is enough, because checkpoints are in the folder of the run
            failure_config=ray.train.FailureConfig(max_failures=0, controller_failure_limit=0),
        ),
    )
    try:
        state: str = trainer.fit().return_value
    except TrainingFailedError as error:
        state = _interpret_train_failure(error, config["key"], context)
    return state


def _interpret_train_failure(error: TrainingFailedError, key: str, context: RunContext) -> str:
    """Return STOPPED if the run was stopped, or RUNNING_ELSEWHERE if another driver has it; else raise the error."""
    failures = getattr(error, "worker_failures", None) or {0: getattr(error, "controller_failure", error)}
    for failure in failures.values():
        if isinstance(failure, Stopped):
            return STOPPED
        if isinstance(failure, RunBusyError):
            return RUNNING_ELSEWHERE
        if isinstance(failure, PlacementError | CustomCodeError):
            raise failure
        if isinstance(failure, WorkerGroupStartupTimeoutError):
            raise PlacementError("there are not enough free CPUs and GPUs for its workers") from None
    lost = describe_lost_rank(failures)
    if lost is not None:
        raise WorkerLostError(lost) from None
    run_error = next(failure for failure in failures.values() if not is_worker_lost(failure))
    # If the first process did not raise an error itself, no error has been recorded yet.
    record_failure(
        RunsFolder(Path(context.runs)), key, f"{type(run_error).__name__}: {run_error}".strip().splitlines()[-1]
    )
    raise error


def _train_worker(config: dict[str, Any]) -> str:
    """Execute a run together with other processes; an error in the first process ends the others too."""
    if config["demand"]["gpu"]:
        require_gpu("cuda")  # Ray Train names the CPU as the device if torch cannot use the GPU
    context = replace(RunContext(**config["context"]), device=str(ray.train.torch.get_device()))
    with refuse_breakpoints():
        return execute_run(config["key"], _bind_to_node(context), config["companions"]).state
