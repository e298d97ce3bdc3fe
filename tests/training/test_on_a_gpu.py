"""Check that updates on a GPU equal those on the CPU, and that the CPU never waits for the device."""

import itertools
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch

from harness.config.expansion.expand import expand_table
from harness.core.devices import allocate_host_tensor, copy_arrays_to_device
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.linear.compute import LinearProbe
from harness.evaluation.linear.spec import LinearSpec
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.training import invariants
from harness.training.batches import Prefetcher
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import (
    BYOL,
    MECHANISMS,
    SIMCLR,
    SIZE,
    initial_state,
    mechanism_spec,
    noise_views,
    pretrain_spec,
    supervised_spec,
)
from tests.support.tiers import soak_except

pytestmark = pytest.mark.gpu
CPU = torch.device("cpu")
SPECS = {
    "byol": pretrain_spec(BYOL),
    "simclr": pretrain_spec(SIMCLR),
    **{name: mechanism_spec(name) for name in MECHANISMS},
}
WITHOUT_WAITS = [name for name in SPECS if name != "least squares"]  # torch waits for its SVD


def test_several_arrays_are_copied_in_one_transfer() -> None:
    arrays = {
        "a": np.array([True, False, True]),
        "b": np.arange(5.0),
        "c": np.zeros((0, 2)),
        "d": np.arange(6).reshape(2, 3),
    }
    there = copy_arrays_to_device(arrays, GPU)
    assert all(x.device == GPU for x in there.values())
    assert all(np.array_equal(there[name].cpu().numpy(), array) for name, array in arrays.items())


def test_reading_a_split_again_reserves_no_more_memory() -> None:
    """Each measurement of the kNN monitor reads its splits through new prefetchers."""
    reserved = []
    for _ in range(4):
        batches = (torch.empty(1 << 22, device=GPU) for _ in range(4))
        for _batch in Prefetcher(batches, GPU):
            torch.cuda.synchronize()
        del _batch
        reserved.append(torch.cuda.memory_reserved())
    assert reserved[1:] == [reserved[1]] * 3


def trained(spec: PretrainSpec, device: torch.device, updates: int = 2) -> tuple[TrainingState, list[float]]:
    """Return a pretraining's state after some updates, and the losses of these updates."""
    state = initial_state(spec, device)
    dtype = torch.float64 if spec.precision == "float64" else torch.float32
    first, second = (view.to(device, dtype).split(8) for view in noise_views(8 * updates))
    losses = []
    for step in range(updates):
        loss, _ = train_step(state, [(first[step], second[step])])
        invariants.check_state(state, spec)
        low, high = state.method.loss_range()
        assert low - invariants.LOSS_RANGE_TOLERANCE <= float(loss) <= high + invariants.LOSS_RANGE_TOLERANCE
        losses.append(float(loss))
    return state, losses


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(SPECS, "byol", "simclr", "raft", "least squares"))
def test_updates_equal_those_on_the_cpu(name: str) -> None:
    """Check that every kind of pretraining gives the same numbers on a GPU as on the CPU."""
    spec = SPECS[name]
    # A bias before a batch norm has a gradient of 0. In float32, Adam turns its rounding error into a whole step.
    if spec.optimizer.name == "adam":
        spec = replace(spec, precision="float64")
    (state, losses), (expected, expected_losses) = (trained(spec, each) for each in (GPU, CPU))
    assert losses == pytest.approx(expected_losses, rel=1e-5)
    for network, other in zip(state.networks, expected.networks, strict=True):
        for key, value in other.state_dict().items():
            torch.testing.assert_close(network.state_dict()[key].cpu(), value, rtol=1e-4, atol=1e-5)


@contextmanager
def as_compiled(state: TrainingState) -> Iterator[None]:
    """Run the code for compiled networks without tracing them, which would take many seconds."""
    state.join_views()
    with mock.patch("torch.compiler.is_compiling", return_value=True):
        yield


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(WITHOUT_WAITS, "byol", "simclr"))
def test_the_host_does_not_wait_for_an_update(name: str, tmp_path: Path) -> None:
    """Check that the CPU never waits for the GPU, not even after resuming from a checkpoint."""
    begun, _ = trained(SPECS[name], GPU, updates=1)
    Checkpoints(tmp_path).save(1, begun.state_dict())
    saved = Checkpoints(tmp_path).latest()
    assert saved is not None
    resumed = initial_state(SPECS[name], GPU)
    resumed.load_state_dict(saved[1])
    first, second = (view.to(GPU) for view in noise_views(8))
    for state, way in ((begun, nullcontext()), (resumed, nullcontext()), (begun, as_compiled(begun))):
        with way, forbid_host_waits():
            train_step(state, [(first, second)])


def _update_without_waits(_rank: int) -> None:
    """Execute each variant of an update on one of two ranks."""
    device = torch.device("cuda", torch.cuda.current_device())
    for objective, statistics in itertools.product((BYOL, SIMCLR), (8, 4, 2)):
        spec = pretrain_spec(objective, update=8, statistics=statistics)
        state = initial_state(spec, device)
        shape = (2, state.ranks.plan.groups_per_rank, state.ranks.plan.microbatch, 3, SIZE, SIZE)
        views = list(zip(*torch.randn(shape).to(device), strict=True))
        for way in (nullcontext(), as_compiled(state)):
            with way, forbid_host_waits():
                train_step(state, views)


@pytest.mark.slow
def test_two_ranks_do_not_wait() -> None:
    run_on_two_ranks(_update_without_waits, on_gpus=True)


def test_waits_are_noticed() -> None:
    """Check the guard of the other tests: it allows copies that do not block, and refuses those that do."""
    with forbid_host_waits():
        locked = allocate_host_tensor((3,), torch.float32).fill_(1)
        there = locked.to(GPU, non_blocking=True)
        copy_arrays_to_device({"a": np.arange(3)}, GPU)
        for wait in (
            lambda: locked.to(GPU),
            lambda: torch.tensor([1, 2], device=GPU),
            lambda: there[there > 0],
            lambda: float(there.sum()),
            there.nonzero,
            there.cpu,
        ):
            with pytest.raises(RuntimeError, match="synchronizing"):
                wait()


@pytest.mark.parametrize("name", ["pretrain", "supervised", "linear"])
def test_whole_updates_do_not_wait(name: str, digits: Dataset) -> None:
    """Check that the CPU does not wait for the device while it copies images, augments them and checks invariants."""
    task = task_named(name, digits, GPU)
    batches = task.feed(0)
    task.update(0, next(batches))  # the first update also copies constants to the device
    task.measure_next_gradient()
    with forbid_host_waits():
        task.update(1, next(batches))
    task.close()


def task_named(name: str, digits: Dataset, device: torch.device) -> Any:
    """Return a task that trains on scikit-learn's digits, which are kept in the memory of the device."""
    if name == "linear":
        spec = expand_table("5b", "laptop", 1, "byol").cell_seeds[0].evaluation
        assert isinstance(spec, LinearSpec)
        return LinearProbe(spec, ResNet("resnet_tiny"), digits, Ranks.split(spec.batch_size, device))
    return Pretraining(
        pretrain_spec(BYOL) if name == "pretrain" else supervised_spec(), digits, Ranks.join(8, 8, device)
    )
