"""Check that two processes make the same updates as one: gradients, losses, parameters, buffers and target network."""

from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import torch
import torch.distributed as dist
import torch.multiprocessing
from torch import nn

from harness.specs.pretraining import PretrainSpec
from harness.training import diagnostics
from harness.training.batch_plan import BatchPlanError
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks, average_gradients
from harness.training.step import train_step
from tests.support.messages import mentions
from tests.support.ranks import pretend_rank0, run_on_ranks, run_on_two_ranks
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec
from tests.support.runs.small_pretrainings import (
    BYOL,
    MECHANISMS,
    SIMCLR,
    initial_state,
    mechanism_spec,
    noise_views,
    pretrain_spec,
    supervised_spec,
)
from tests.support.runs.task_checks import bitwise_equal

# BYOL, SimCLR and supervised training are tested with 8 updates, and all other variants with 4
UPDATES, FEW = 8, 4
# Each update has 8 images. With `one group`, batch statistics are computed over all 8 images; with `two groups`, each
# rank computes them over its own 4 images.
CASES = {
    "byol, one group": pretrain_spec(BYOL, update=8, statistics=8, epochs=4, precision="float64"),
    "byol, two groups": pretrain_spec(BYOL, update=8, statistics=4, epochs=4, precision="float64"),
    "simclr, one group": pretrain_spec(SIMCLR, update=8, statistics=8, epochs=4, precision="float64"),
    "simclr, two groups": pretrain_spec(SIMCLR, update=8, statistics=4, epochs=4, precision="float64"),
    **{name: mechanism_spec(name, epochs=4, precision="float64") for name in MECHANISMS},
    **{name: custom_method_spec(path, epochs=4, precision="float64") for name, path in EXAMPLE_METHODS.items()},
}


def train(spec: PretrainSpec, updates: int) -> dict[str, Any]:
    """Execute updates on this rank; return losses, diagnostics, and the networks as in a checkpoint."""
    state = initial_state(
        spec, method_file=spec.objective.method and EXAMPLE_METHODS[spec.objective.method.name.lower()]
    )
    ranks = state.ranks
    views = noise_views(updates * spec.schedule.batch_size)
    numbers = []
    for step in range(updates):
        positions = torch.from_numpy(ranks.plan.positions(step, step + 1)).split(ranks.plan.microbatch)
        batch = [(views[0][own], views[1][own]) for own in positions]
        loss, outputs = train_step(state, batch)
        everyone = ranks.gather_all(outputs["projections"])
        numbers += [
            float(ranks.average(loss)),
            diagnostics.projection_spread(everyone),
            diagnostics.effective_rank(everyone),
        ]
    return {"numbers": torch.tensor(numbers), **state.state_dict()["method"]}


CLASSES = 10
LABELLED = {
    "supervised, one group": supervised_spec(update=8, statistics=8, epochs=4, precision="float64"),
    "supervised, two groups": supervised_spec(update=8, statistics=4, epochs=4, precision="float64"),
}


def train_on_labels(spec: PretrainSpec, updates: int) -> dict[str, Any]:
    """Execute supervised updates on this rank; return losses, and the network as in a checkpoint."""
    ranks = Ranks.join(spec.schedule.batch_size, spec.schedule.bn_batch_size)
    state = initial_state(spec)
    view = noise_views(updates * spec.schedule.batch_size)[0]
    labels = torch.arange(len(view)) % CLASSES
    numbers = []
    for step in range(updates):
        positions = torch.from_numpy(ranks.plan.positions(step, step + 1)).split(ranks.plan.microbatch)
        loss, _ = train_step(state, [(view[own], labels[own]) for own in positions])
        numbers.append(float(ranks.average(loss)))
    return {"numbers": torch.tensor(numbers), **state.state_dict()["method"]}


def train_cases(_rank: int, cases: list[str]) -> dict[str, dict[str, Any]]:
    torch.set_default_dtype(torch.float64)
    results = {}
    for case in cases:
        if case in LABELLED:
            results[case] = train_on_labels(LABELLED[case], UPDATES)
        else:
            results[case] = train(CASES[case], FEW if case in MECHANISMS else UPDATES)
    return results


# These cases cover the sharding of a batch, SyncBatchNorm, gathered negatives, and the mean of separate groups.
QUICK = ["byol, two groups", "simclr, one group"]
IN_CI = ["byol, one group", "supervised, one group", "batch", "least squares"]
OTHERS = [case for case in (*CASES, *LABELLED) if case not in QUICK + IN_CI]


@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize(
    "cases",
    [QUICK, pytest.param(IN_CI, marks=pytest.mark.slow), pytest.param(OTHERS, marks=pytest.mark.soak)],
    ids=["quick", "ci", "others"],
)
def test_two_ranks_make_the_same_updates_as_one(cases: list[str]) -> None:
    alone = train_cases(0, cases)
    for found in run_on_two_ranks(train_cases, cases):
        torch.testing.assert_close(found, alone, rtol=1e-8, atol=1e-10)


def train_with_and_without_resuming(rank: int, folder: Path) -> list[dict[str, Any]]:
    """Return the networks after four steps, and after resuming the last two steps from rank 0's checkpoint."""
    spec = pretrain_spec(BYOL, update=16, statistics=16, epochs=4)
    batches = [[noise_views(4, 4 * step + rank)] for step in range(4)]
    whole, resumed = initial_state(spec), initial_state(spec)
    for step, batch in enumerate(batches):
        if step == 2 and rank == 0:
            Checkpoints(folder).save(step, whole.state_dict())
        train_step(whole, batch)
    resumed.load_state_dict(Checkpoints(folder).latest()[1])
    for batch in batches[2:]:
        train_step(resumed, batch)
    return [whole.method.state_dict(), resumed.method.state_dict()]


@pytest.mark.slow
def test_a_run_on_four_ranks_resumes_bit_identically(tmp_path: Path) -> None:
    """Check that the order in which gradients are summed is the same after a restart, which DDP does not ensure.

    Two ranks cannot show this, because a + b equals b + a exactly.
    """
    for whole, resumed in run_on_ranks(4, train_with_and_without_resuming, tmp_path):
        assert bitwise_equal(resumed, whole)


def rank_main(rank: int, folder: Path) -> dict[str, Any]:
    """Execute one rank's part of the operations other than training."""
    result: dict[str, Any] = {}
    ranks = Ranks.split(8)
    result["microbatch"] = ranks.plan.microbatch
    shared = folder / "shared"
    result["file there"] = ranks.rank0_first(lambda: shared.exists() or shared.touch())
    for name, step in (("same", 5), ("other", 5 + rank)):
        try:
            ranks.check_same_step(step)
            result[name] = "agreed"
        except RuntimeError as error:
            result[name] = str(error)
    try:
        Ranks.split(9)
    except BatchPlanError as error:
        result["refused"] = str(error)
    return result


@pytest.fixture(scope="module")
def two(tmp_path_factory: pytest.TempPathFactory) -> list[dict[str, Any]]:
    """Return the result of `rank_main` on each of two ranks."""
    return run_on_two_ranks(rank_main, tmp_path_factory.mktemp("ranks"))


@pytest.mark.slow
def test_rank_0_writes_before_others_read(two: list[dict[str, Any]]) -> None:
    assert [found["file there"] for found in two] == [None, True]


@pytest.mark.slow
def test_ranks_that_read_different_checkpoints_stop(two: list[dict[str, Any]]) -> None:
    for found in two:
        assert found["same"] == "agreed"
        assert "[5, 6]" in found["other"]


@pytest.mark.slow
def test_a_batch_that_the_ranks_cannot_share_is_refused(two: list[dict[str, Any]]) -> None:
    for found in two:
        assert found["microbatch"] == 4
        assert mentions(found["refused"], 2, 9)


UNREACHED = "0.weight"


def network() -> nn.Sequential:
    """Return a network in which one layer is unused, and another is frozen."""
    torch.manual_seed(0)
    made = nn.Sequential(nn.Linear(4, 4), nn.Conv2d(3, 8, 3), nn.Conv2d(8, 8, 3), nn.Conv2d(8, 8, 1)).double()
    made[3].requires_grad_(False)
    return made.to(memory_format=torch.channels_last)


def loss_of_rank(net: nn.Sequential, rank: int, seed: int) -> torch.Tensor:
    """Return the loss of images that only this rank has; each layer is used twice."""
    x = torch.randn(2, 3, 8, 8, generator=torch.Generator().manual_seed(10 * seed + rank), dtype=torch.float64)
    return sum(net[3](net[2](net[1](view))).sin().sum() for view in (x, 2 * x))  # type: ignore[return-value]


def _work(rank: int) -> dict[str, Any]:
    net = network()
    for seed in range(2):
        loss_of_rank(net, rank, seed).backward()
    average_gradients(net.parameters(), dist.group.WORLD)
    gradients = {name: parameter.grad for name, parameter in net.named_parameters()}
    strides = all(p.grad is None or p.grad.stride() == p.stride() for p in net.parameters())
    return {"gradients": gradients, "strides": strides}


@pytest.fixture(scope="module")
def found() -> list[dict[str, Any]]:
    """Return the gradients of both ranks, and whether they have the memory layout of their parameters."""
    return run_on_two_ranks(_work)


@pytest.mark.slow
def test_gradients_are_the_mean_over_ranks(found: list[dict[str, Any]]) -> None:
    """Check that gradients are summed over passes and averaged over ranks; unused parameters have no gradient."""
    expected: dict[str, Any] = {}
    for rank in range(2):
        net = network()
        (loss_of_rank(net, rank, 0) + loss_of_rank(net, rank, 1)).backward()
        for name, parameter in net.named_parameters():
            if parameter.grad is not None:
                expected[name] = expected.get(name, 0) + parameter.grad / 2
    assert UNREACHED not in expected
    for one in found:
        assert {name for name, gradient in one["gradients"].items() if gradient is not None} == expected.keys()
        for name, gradient in expected.items():
            torch.testing.assert_close(one["gradients"][name], gradient, rtol=1e-12, atol=1e-12)


@pytest.mark.slow
def test_gradients_keep_the_memory_layout(found: list[dict[str, Any]]) -> None:
    assert all(one["strides"] for one in found)


def test_an_update_of_several_passes_sends_its_gradients_once() -> None:
    with pretend_rank0(2), patch.object(dist, "all_reduce") as all_reduce:
        state = initial_state(pretrain_spec(BYOL, update=16, statistics=4))
        train_step(state, [noise_views(4)] * 2)
    gradients, _running_statistics = (call.args[0] for call in all_reduce.call_args_list)
    # one more number for each parameter tells whether it has a gradient
    assert len(gradients) == sum(parameter.numel() + 1 for parameter in state.trained_parameters())
