"""Check the invariants of the first updates by violating each of them."""

import math
from typing import Any

import numpy as np
import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.methods.base import Method
from harness.methods.catalogue import build_method
from harness.models.norm import set_process_group
from harness.specs.pretraining import PretrainSpec
from harness.training.batch_plan import BatchPlan
from harness.training.batches import TrainingBatch
from harness.training.distributed import Ranks
from harness.training.invariants import CHECK_EVERY, FirstUpdatesCheck, InvariantError, check_state
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.messages import mentions, raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec
from tests.support.runs.small_pretrainings import (
    BYOL,
    SIMCLR,
    STOP_GRADIENT,
    initial_state,
    mechanism_spec,
    noise_views,
    pretrain_spec,
    supervised_spec,
)


def begun(objective: dict[str, Any]) -> tuple[TrainingState, PretrainSpec, torch.Tensor]:
    """Return a pretraining after one update, which has violated no invariant, with the update's loss."""
    spec = pretrain_spec(objective)
    state = initial_state(spec)
    loss, _ = train_step(state, [noise_views(8)])
    look(state, spec, loss)
    return state, spec, loss


def loss_range(spec: PretrainSpec) -> tuple[float, float]:
    """Return the range that the method of a pretraining declares for its loss."""
    return initial_state(spec).method.loss_range()


def look(state: TrainingState, spec: PretrainSpec, loss: torch.Tensor) -> None:
    """Check the invariants after an update with the expected images, so only networks or loss can violate them."""
    check_state(state, spec)
    first = FirstUpdatesCheck(lambda _step: np.arange(8), state.ranks, state.method)
    first.record(state.step - 1, torch.arange(8), loss)
    first.check()


def test_supervised_runs_are_checked_too() -> None:
    spec = supervised_spec()
    state = initial_state(spec)
    loss, _ = train_step(state, [(noise_views(8)[0], torch.arange(8))])
    look(state, spec, loss)
    with raises_naming(InvariantError, 1, 0.49, "Supervised", f"{state.method.loss_range()[0]:g}"):
        look(state, spec, torch.tensor(0.49))
    state.ranks = Ranks.join(8, 4)
    with raises_naming(InvariantError, 4, 8):
        look(state, spec, loss)


def test_a_target_that_shares_the_online_parameters_is_detected() -> None:
    state, *rest = begun(BYOL)
    next(state.method.target.parameters()).data = next(state.method.online.parameters()).data
    with raises_naming(InvariantError, 1):
        look(state, *rest)


@pytest.mark.parametrize("objective", [BYOL, STOP_GRADIENT])
def test_a_missing_or_surplus_target_is_detected(objective: dict[str, Any]) -> None:
    state, *rest = begun(objective)
    other, *_ = begun(STOP_GRADIENT if objective is BYOL else BYOL)
    state.method.target = other.method.target
    with raises_naming(InvariantError, objective["target"]):
        look(state, *rest)


def test_a_target_that_receives_gradients_is_detected() -> None:
    state, *rest = begun(BYOL)
    next(state.method.target.network.parameters()).requires_grad_(True)
    with raises_naming(InvariantError, 1):
        look(state, *rest)


@pytest.mark.parametrize("objective", [BYOL, {**BYOL, "target": "constant", "tau_base": None}])
def test_a_missed_or_surplus_move_of_the_target_is_detected(objective: dict[str, Any]) -> None:
    """Check that an error is raised unless the target network moves exactly once per update."""
    state, *rest = begun(objective)
    state.method.target.updates += 1
    with raises_naming(InvariantError, state.method.target.updates, state.method.target.updates - 1):
        look(state, *rest)


@pytest.mark.parametrize(("objective", "loss"), [(BYOL, 8.1), (BYOL, -0.1), (SIMCLR, -9.0), (SIMCLR, 20.0)])
def test_a_loss_outside_its_range_is_detected(objective: dict[str, Any], loss: float) -> None:
    """Check that a loss outside its possible range is detected, which hints at a wrong factor or normalisation."""
    state, spec, _ = begun(objective)
    with raises_naming(InvariantError, f"{loss:g}", state.method.name):
        look(state, spec, torch.tensor(loss))
    look(state, spec, torch.tensor(math.nan))  # no error, because the training loop reports NaN as divergence


def test_the_possible_range_of_each_loss() -> None:
    assert loss_range(pretrain_spec(BYOL)) == (0.0, 8.0)
    low, high = loss_range(pretrain_spec(SIMCLR))
    negatives = math.log(15)
    assert low == pytest.approx(0.4 * (negatives - 10))
    assert high == pytest.approx(8 + 0.4 * (negatives + 10))
    assert loss_range(mechanism_spec("raft")) == (-4.0, 4.0)
    assert loss_range(mechanism_spec("byol'")) == (0.0, 8.0)
    assert loss_range(mechanism_spec("original simclr")) == pytest.approx(((low - 4) / 0.2, (high - 4) / 0.2))


def test_statistics_over_the_wrong_batch_are_detected() -> None:
    """Check that batch statistics over the wrong number of images are detected; Table 16 varies only this number."""
    state, spec, loss = begun(BYOL)
    state.ranks = Ranks(BatchPlan(8, 4))
    with raises_naming(InvariantError, 4, 8):
        look(state, spec, loss)


def test_images_that_are_read_twice_are_detected() -> None:
    wanted = np.array([5, 9, 2, 7])
    ranks = Ranks.join(8, 8)

    def read(*images: int, wanted: np.ndarray = wanted) -> None:
        first = FirstUpdatesCheck(lambda _step: wanted, ranks, Method())
        for step in range(CHECK_EVERY):  # the images are checked only after CHECK_EVERY updates
            first.record(step, torch.tensor(images), torch.tensor(0.0))

    read(9, 5, 7, 2)
    read(9, 9, 5, 2, wanted=np.array([9, 9, 5, 2]))  # image 9 is the last of one epoch and the first of the next
    with raises_naming(InvariantError, 1, 4, 2):  # in the first update, 2 of the 4 images are repetitions
        read(5, 5, 9, 9)
    with raises_naming(InvariantError, 1, 4) as raised:
        read(5, 9, 2, 8)
    assert not mentions(raised.value, 0), "no number of repetitions is given if there are none"


def test_a_run_stops_if_it_reads_the_wrong_images(digits: Dataset) -> None:
    task = Pretraining(pretrain_spec(BYOL), digits, Ranks.join(8, 8))
    feed = task.feed(0)
    first = next(feed)
    task.update(0, first)
    task.update(1, TrainingBatch(first.microbatches, first.images, first.labels))
    with raises_naming(InvariantError, 2, 8):
        task.last_metrics()
    task.close()


def test_the_loss_range_of_a_custom_method() -> None:
    first = FirstUpdatesCheck(
        lambda _step: np.arange(8),
        Ranks.join(8, 8),
        build_method(custom_method_spec(EXAMPLE_METHODS["vicreg"]), 0, EXAMPLE_METHODS["vicreg"]),
    )
    for step, loss in enumerate((1e6, -1.0)):
        first.record(step, torch.arange(8), torch.tensor(loss))
    with raises_naming(InvariantError, 2, -1, "vicreg", 0, math.inf):
        first.check()


def _update_with_and_without_exchange(rank: int) -> None:
    spec = pretrain_spec(BYOL, update=64, statistics=64)
    shared = initial_state(spec)
    unshared = initial_state(spec)
    set_process_group(unshared.method, None)
    for state in (shared, unshared):
        train_step(state, [noise_views(32, rank)])
    check_state(shared, spec)
    with pytest.raises(InvariantError, match="HARNESS_COMPILE=0"):
        check_state(unshared, spec)


@pytest.mark.slow
def test_processes_that_exchange_no_batch_statistics_are_found() -> None:
    run_on_two_ranks(_update_with_and_without_exchange)
