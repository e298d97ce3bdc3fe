"""Launch a multi-worker run with Ray Train."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import ray.train
import ray.train.torch
import torch
from ray.exceptions import RayTaskError
from ray.train.backend import Backend
from torch.distributed import DistError

from harness.core.errors import (
    GLOO_ERROR_MARKER,
    PROCESS_DIED,
    ConfigError,
    CustomCodeError,
    FaultyGpuError,
    describe_error,
)
from harness.core.files import write_json
from harness.launch.driver import TrialSetup, register_process
from harness.launch.native_output import redirect_output
from harness.launch.ray_cluster import NodeError, avoid_nodes, find_own_node
from harness.launch.ray_train.process_group import StoreSocket, join_process_group, open_store_socket
from harness.launch.worker import RunInterruptedError, Worker
from harness.tracking.records import Record


@dataclass(kw_only=True)
class CheckedTorchConfig(ray.train.torch.TorchConfig):
    """Makes Ray Train check each worker's device, and write the placement to the driver's folder."""

    worker: Worker
    trial_id: str

    @property
    def backend_cls(self) -> type[Backend]:
        return _CheckedTorchBackend


class _CheckedTorchBackend(Backend):
    """Checks the workers before they form a process group, because torch's errors identify neither rank nor node."""

    share_cuda_visible_devices = True  # required by NCCL

    def on_start(self, worker_group: Any, backend_config: Any) -> None:
        worker, trial_id = backend_config.worker, backend_config.trial_id
        setup = worker.setup
        worker_group.execute(_keep_evidence, setup.context.runs_folder.run_folder(worker.request.key), trial_id)
        worker_group.execute(_register_rank, setup, trial_id)
        group = worker_group.execute_single(0, _find_own_group)
        nodes = worker_group.execute(find_own_node)
        write_json(setup.placement_file(trial_id), {"group": group, "nodes": nodes})
        problems = worker_group.execute(_find_problem, worker)
        for node, problem in zip(nodes, problems, strict=True):
            if problem:
                raise NodeError(problem, [node])
        store_socket = worker_group.execute_single(0, open_store_socket, len(set(nodes)))
        worker_group.execute(_join_workers, store_socket, backend_config.backend, backend_config.timeout_s)

    def on_shutdown(self, worker_group: Any, backend_config: Any) -> None:
        ray.train.torch.TorchConfig().backend_cls().on_shutdown(worker_group, backend_config)


def _keep_evidence(run_folder: Path, trial_id: str) -> None:
    """Keep this worker's output, and let torch's flight recorder save the last collectives after a timeout."""
    redirect_output(run_folder, trial_id, ray.train.get_context().get_world_rank())
    os.environ.setdefault("TORCH_FR_BUFFER_SIZE", "2000")
    os.environ.setdefault("TORCH_NCCL_DUMP_ON_TIMEOUT", "1")
    os.environ.setdefault("TORCH_FR_DUMP_TEMP_FILE", str(run_folder / "nccl_trace_rank_"))


def _register_rank(setup: TrialSetup, trial_id: str) -> None:
    register_process(setup, trial_id, ray.train.get_context().get_world_rank())


def _find_own_group() -> str:
    return str(ray.util.get_current_placement_group().id.hex())


def _find_problem(worker: Worker) -> str | None:
    try:
        worker.check(str(ray.train.torch.get_device()))
    except ConfigError as error:
        return str(error)
    return None


def _join_workers(store_socket: StoreSocket, backend: str, timeout_s: float) -> None:
    context = ray.train.get_context()
    rank = context.get_world_rank()
    world = context.get_world_size()
    # custom code may read these variables, which torchrun also sets
    os.environ["RANK"] = str(rank)
    os.environ["WORLD_SIZE"] = str(world)
    os.environ["LOCAL_RANK"] = str(context.get_local_rank())
    os.environ["LOCAL_WORLD_SIZE"] = str(context.get_local_world_size())
    os.environ.setdefault("TORCH_NCCL_ASYNC_ERROR_HANDLING", "1")  # abort NCCL and end the process after a timeout
    device = ray.train.torch.get_device() if backend == "nccl" else torch.device("cpu")
    join_process_group(store_socket, device, rank, world, timeout_s)
    # NCCL connects in its first collective, and has no timeout for that. Here, the watchdog notices a hang soonest.
    if backend == "nccl":
        torch.distributed.barrier()


def train_with_workers(worker: Worker, trial_id: str) -> Record:
    """Call `worker.check` and `worker.run` in each of a run's processes; return the record from rank 0.

    Ray Train's retries are disabled, because the searcher retries all runs, whatever their number of workers.
    """
    request, setup = worker.request, worker.setup
    resources = request.resources
    per_worker: dict[str, float] = {"CPU": resources.cpus}
    if resources.gpu:
        per_worker["GPU"] = resources.gpu
    if setup.has_dashboard:  # it can then list the run; without a dashboard, this would only start another process
        os.environ.setdefault("RAY_TRAIN_ENABLE_STATE_TRACKING", "1")
    trainer = ray.train.torch.TorchTrainer(
        _train_worker,
        train_loop_config={"worker": worker},
        torch_config=CheckedTorchConfig(
            backend="nccl" if resources.gpu else "gloo",
            timeout_s=int(setup.context.silent_rank_s),
            worker=worker,
            trial_id=trial_id,
        ),
        scaling_config=ray.train.ScalingConfig(
            num_workers=resources.workers,
            use_gpu=resources.gpu > 0,
            resources_per_worker=per_worker,
            # PACK uses any free slots, so once a run straddles two nodes, the following runs do too
            placement_strategy="STRICT_PACK" if request.one_node else "PACK",
            label_selector=avoid_nodes(request.avoided_nodes) or None,
        ),
        run_config=ray.train.RunConfig(
            name=f"{request.name}_{trial_id}",
            storage_path=str(setup.folder),  # can be temporary, because checkpoints go to the run's folder
            failure_config=ray.train.FailureConfig(
                max_failures=0, controller_failure_limit=0, max_preemption_failures=0
            ),
        ),
    )
    try:
        record: Record = trainer.fit().return_value
    except ray.train.WorkerGroupError as error:
        raise find_cause(error.worker_failures or {0: error}, setup.read_nodes(trial_id)) from None
    except ray.train.ControllerError as error:
        # Tune keeps one idle process and its GPU until the next trial, and the workers may be waiting for that GPU.
        if "StartupTimeout" in type(error.controller_failure).__name__:
            raise RunInterruptedError from None
        if isinstance(error.controller_failure, NodeError):
            raise error.controller_failure from None
        cause = error.controller_failure
        if isinstance(cause, RayTaskError):  # its own first line names only the worker's function
            cause = cause.cause
        raise NodeError(describe_error(cause), setup.read_nodes(trial_id)) from None
    return record


def _train_worker(config: dict[str, Worker]) -> Record:
    return config["worker"].run(str(ray.train.torch.get_device()))


def find_cause(failures: dict[int, Exception], nodes: list[str]) -> Exception:
    """Return the root cause of a failed run; when one rank fails, the other ranks only report broken connections."""
    rank = min(failures, key=lambda rank: (_is_broken_connection(failures[rank]), rank))
    cause = failures[rank]
    if isinstance(cause, RunInterruptedError | CustomCodeError):  # no node is to blame
        return cause
    if isinstance(cause, FaultyGpuError):  # every rank raises it
        return NodeError(str(cause), list(dict.fromkeys(nodes[rank] for rank in cause.ranks)))
    if type(cause).__module__.startswith("ray."):
        return NodeError(f"rank {rank}: {PROCESS_DIED}", [nodes[rank]])
    if _is_broken_connection(cause):  # any node may have broken it
        return NodeError(describe_error(cause), nodes)
    return NodeError(describe_error(cause), [nodes[rank]])


def _is_broken_connection(error: Exception) -> bool:
    return isinstance(error, DistError) or GLOO_ERROR_MARKER in str(error)
