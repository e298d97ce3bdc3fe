"""Check how errors of a run are distinguished from lost workers."""

from __future__ import annotations

import pytest
from torch.distributed import DistBackendError

pytest.importorskip("ray.tune")
from ray.exceptions import ActorDiedError, NodeDiedError, RayTaskError
from ray.train.v2._internal.exceptions import WorkerHealthCheckFailedError

from harness.launch.failures import describe_lost_rank, is_worker_lost

GLOO = RuntimeError("[/pytorch/third_party/gloo/gloo/transport/tcp/pair.cc:547] Connection closed by peer [::1]:1")
DEAD = WorkerHealthCheckFailedError("a worker is gone", ActorDiedError())
OWN = ValueError("a batch of 3")


def raised(error: Exception) -> RayTaskError:
    """Return an error as Ray passes it on from another process."""
    return RayTaskError("train", "ray::train() (pid=1, ip=10.0.0.7)", error, pid=1, ip="10.0.0.7").as_instanceof_cause()


@pytest.mark.parametrize("error", [ActorDiedError(), NodeDiedError("gone"), DEAD, GLOO, DistBackendError("NCCL")])
def test_which_errors_are_losses(error: Exception) -> None:
    """Check that errors about dead processes, nodes and connections count as a lost worker, even if wrapped by Ray."""
    assert is_worker_lost(error)
    assert is_worker_lost(raised(error))


@pytest.mark.parametrize("error", [OWN, RuntimeError("CUDA out of memory"), MemoryError(), OSError(28, "no space")])
def test_which_errors_are_the_run_s_own(error: Exception) -> None:
    """Check that a run's own errors do not count as a lost worker, even if Ray has wrapped them."""
    assert not is_worker_lost(error)
    assert not is_worker_lost(raised(error))


def test_a_broken_connection_may_follow_from_another_rank_s_error() -> None:
    """Check that a broken connection counts as a lost worker only if no rank raised an error of its own."""
    assert describe_lost_rank({0: GLOO, 1: OWN}) is None
    assert describe_lost_rank({0: OWN}) is None
    assert "Connection closed" in str(describe_lost_rank({0: GLOO}))
    assert str(describe_lost_rank({0: GLOO, 1: DEAD})).startswith(
        "rank 1: its process died: killed, crashed, or out of memory"
    )


def test_a_dead_rank_may_have_waited_for_another() -> None:
    """Check that the error for a dead rank says that this rank may have waited too long for another rank."""
    assert str(describe_lost_rank({0: DEAD})).endswith("or another rank did not answer in time")
