"""Decide whether an attempt failed because of the run itself, or because a process, node or connection was lost."""

from __future__ import annotations

from collections.abc import Mapping

from ray.exceptions import RayError, RayTaskError
from ray.train.v2._internal.exceptions import RayTrainError

from harness.core.errors import GLOO_ERROR_MARKER

PROCESS_DIED_MESSAGE = "its process died: killed, crashed, or out of memory"


class WorkerLostError(RuntimeError):
    """Raised if a worker has died or has never started; the run can continue on another node."""


class PlacementError(WorkerLostError):
    """Raised when the workers did not get their CPUs and GPUs in time.

    A PlacementError counts as a failed attempt only after the run has waited for CPUs and GPUs for an hour.
    """


class UnsuitableNodeError(PlacementError):
    """Raised on a node that no run of the driver can use; `node` is Ray's id of this node."""

    def __init__(self, problem: str, node: str = "") -> None:
        super().__init__(problem)
        self.node = node


def is_worker_lost(error: BaseException) -> bool:
    """Return whether an error means that a process, node or connection was lost; otherwise the run itself failed."""
    if isinstance(error, RayTaskError):
        return is_worker_lost(error.cause)
    if isinstance(error, RayError | RayTrainError | WorkerLostError):
        return True
    from torch.distributed import DistError  # noqa: PLC0415  # a driver without failures never imports torch

    return isinstance(error, DistError) or (isinstance(error, RuntimeError) and GLOO_ERROR_MARKER in str(error))


def describe_lost_rank(failures: Mapping[int, BaseException]) -> str | None:
    """Name the lost process or connection that made all workers fail; return None if the run itself raised an error.

    If a process fails, all other processes of the run lose their connections to it. If a lost process and broken
    connections are reported, the lost process is therefore named as the cause.
    """
    if not all(is_worker_lost(error) for error in failures.values()):
        return None
    dead = {rank: error for rank, error in failures.items() if isinstance(error, RayError | RayTrainError)} or failures
    rank, error = min(dead.items())
    reason = describe_lost_worker(error)
    # NCCL ends ranks that wait too long
    hint = ", or another rank did not answer in time" if reason == PROCESS_DIED_MESSAGE else ""
    return f"rank {rank}: {reason}{hint}"


def describe_lost_worker(error: BaseException) -> str:
    """Summarise an error from Ray or torch in one line."""
    text = str(error)
    if "node has died" in text:
        return "its node died"
    if "low on memory" in text:
        return "its node ran low on memory, and Ray killed it"
    if isinstance(error, RayError | RayTrainError):
        return PROCESS_DIED_MESSAGE
    if "Timed out" in text:
        return "another rank did not answer in time: it hung or was stopped"
    return f"the connection to another rank broke: {last_error_line(error)}"


def last_error_line(error: BaseException) -> str:
    lines = str(error).strip().splitlines()
    return lines[-1] if lines else "no message"
