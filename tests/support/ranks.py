"""Run a function in several processes, as the ranks of a run, or pretend that this process is a rank."""

import multiprocessing
import os
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import timedelta
from multiprocessing import forkserver
from multiprocessing.context import ForkServerContext
from pathlib import Path
from typing import Any
from unittest import mock

import torch
import torch.distributed as dist
from torch.testing._internal.distributed.fake_pg import FakeStore

# The fork server imports these modules once, because importing them would take each rank several seconds.
_PRELOADED_MODULES = ["harness.execution.run", "torch._dynamo", "hypothesis", "pytest"]
# The fork server outlives the test that starts it, so it gets the variables from before the first test.
_SERVER_ENVIRONMENT = dict(os.environ)


@contextmanager
def pretend_rank0(world: int) -> Iterator[None]:
    """Make this process rank 0 of `world` ranks; the others do not exist, so collective operations do not wait."""
    dist.init_process_group("fake", rank=0, world_size=world, store=FakeStore())
    try:
        yield
    finally:
        dist.destroy_process_group()


def preloaded_process_context() -> ForkServerContext:
    """Return a context of multiprocessing whose processes have already imported torch and the harness."""
    multiprocessing.set_forkserver_preload(_PRELOADED_MODULES)
    with mock.patch.dict(os.environ, _SERVER_ENVIRONMENT, clear=True):
        forkserver.ensure_running()
    return multiprocessing.get_context("forkserver")


def run_on_two_ranks(work: Callable[..., Any], *given: Any, **options: Any) -> list[Any]:
    return run_on_ranks(2, work, *given, **options)


def run_on_ranks(
    world: int, work: Callable[..., Any], *given: Any, on_gpus: bool = False, silent_rank_s: float = 300.0
) -> list[Any]:
    """Return the results of `work(rank, *given)` on `world` ranks; `work` must be a module-level function.

    on_gpus: whether each rank has a GPU as its current device, and communicates only through NCCL.
    silent_rank_s: how many seconds a rank waits for an answer of another rank.
    """
    method = preloaded_process_context().get_start_method()  # torch expects the name of the context
    with tempfile.TemporaryDirectory() as folder:
        arguments = (world, on_gpus, silent_rank_s, folder, dict(os.environ), work, given)
        torch.multiprocessing.start_processes(_rank, arguments, nprocs=world, start_method=method)
        return [torch.load(Path(folder) / f"{rank}.pt", weights_only=False) for rank in range(world)]


def _rank(
    rank: int,
    world: int,
    on_gpus: bool,
    silent_rank_s: float,
    folder: str,
    environment: Mapping[str, str],
    work: Callable[..., Any],
    given: tuple[Any, ...],
) -> None:
    """Run the function on one rank, with the current environment variables of the test."""
    os.environ.clear()
    os.environ.update(environment)
    torch.set_num_threads(1)
    backend = "gloo"
    if on_gpus:
        backend = "nccl"
        torch.cuda.set_device(rank % torch.cuda.device_count())
        if torch.cuda.device_count() < world:  # NCCL lets ranks share a GPU only if it takes them for different hosts
            os.environ |= {"NCCL_HOSTID": f"rank{rank}", "NCCL_SOCKET_IFNAME": "lo", "NCCL_IB_DISABLE": "1"}

    patience = timedelta(seconds=silent_rank_s)
    dist.init_process_group(backend, f"file://{folder}/meeting", patience, world_size=world, rank=rank)
    torch.save(work(rank, *given), Path(folder) / f"{rank}.pt")
    dist.destroy_process_group()  # otherwise, torch's communication threads sometimes abort the process at exit
