"""Check that two processes make the same updates as one: losses, parameters, buffers and target network."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
import torch.multiprocessing

from harness.specs.pretraining import PretrainSpec
from harness.training import diagnostics
from harness.training.batch_plan import BatchPlanError
from harness.training.distributed import Ranks
from harness.training.step import train_step
from tests.support.ranks import run_on_two_ranks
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
    views = noise_views(updates * spec.schedule.update_batch)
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
    ranks = Ranks.join(spec.schedule.update_batch, spec.schedule.statistics_batch)
    state = initial_state(spec)
    view = noise_views(updates * spec.schedule.update_batch)[0]
    labels = torch.arange(len(view)) % CLASSES
    numbers = []
    for step in range(updates):
        positions = torch.from_numpy(ranks.plan.positions(step, step + 1)).split(ranks.plan.microbatch)
        loss, _ = train_step(state, [(view[own], labels[own]) for own in positions])
        numbers.append(float(ranks.average(loss)))
    return {"numbers": torch.tensor(numbers), **state.state_dict()["method"]}


def updates_of(case: str) -> int:
    """Return the number of updates with which a variant is tested."""
    return FEW if case in MECHANISMS else UPDATES


def rank_main(rank: int, folder: Path) -> dict[str, Any]:
    """Execute one rank's part of the training of each variant, and of all other operations on two ranks."""
    torch.set_default_dtype(torch.float64)
    result: dict[str, Any] = {name: train(spec, updates_of(name)) for name, spec in CASES.items()}
    result |= {name: train_on_labels(spec, UPDATES) for name, spec in LABELLED.items()}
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


@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize("case", [*CASES, *LABELLED])
def test_two_ranks_make_the_same_updates_as_one(case: str, two: list[dict[str, Any]]) -> None:
    """Check that one and two ranks give the same losses, diagnostics and networks, up to a relative error of 1e-8."""
    labelled = case in LABELLED
    alone = train_on_labels(LABELLED[case], UPDATES) if labelled else train(CASES[case], updates_of(case))
    for found in two:
        assert found[case].keys() == alone.keys()
        for name, value in alone.items():
            worst = float((found[case][name] - value).abs().max())
            assert torch.allclose(found[case][name], value, rtol=1e-8, atol=1e-10), f"{name} differs by {worst}"


def test_rank_0_writes_before_others_read(two: list[dict[str, Any]]) -> None:
    """Check that inside `rank0_first`, rank 0 can create a file before the other rank looks for this file."""
    assert [found["file there"] for found in two] == [None, True]


def test_ranks_that_read_different_checkpoints_stop(two: list[dict[str, Any]]) -> None:
    """Check that ranks that read different checkpoints all stop."""
    for found in two:
        assert found["same"] == "agreed"
        assert "[5, 6]" in found["other"]


def test_a_batch_that_the_ranks_cannot_share_is_refused(two: list[dict[str, Any]]) -> None:
    """Check that two ranks split an evaluation's batch of 8 images evenly, and refuse a batch of 9."""
    for found in two:
        assert found["microbatch"] == 4
        assert found["refused"] == "2 ranks cannot share a batch of 9 evenly"


def test_one_rank_needs_no_process_group() -> None:
    """Check that a single process needs no process group."""
    ranks = Ranks.split(9)
    ranks.check_same_step(3)
    assert (ranks.plan.microbatch, ranks.world_group, ranks.rank0_first(lambda: "done")) == (9, None, "done")
