"""Check the examples and other modules of users on two processes, on a GPU, in float16 and compiled."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor

from harness.data.storage.prepared_dataset import Dataset
from harness.specs.pretraining import PretrainSpec
from harness.training import compilation, invariants
from harness.training.batches import draw_noise_views
from harness.training.compilation import compare_training, find_faults
from harness.training.distributed import CPU, Ranks
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.compilers import compile_correctly, use_compiler
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.messages import mentions, raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.custom_methods import (
    EXAMPLE_METHODS,
    custom_method_spec,
    example_spec,
    with_tiny_vit,
    write_module_method,
)
from tests.support.runs.small_pretrainings import initial_state, set_loss_scale
from tests.support.runs.task_checks import bitwise_equal
from tests.support.tiers import soak_except

# the example, the images that share statistics among the 8 of an update, and whether the encoder is a ViT
SPLITS = [(name, statistics, False) for name in EXAMPLE_METHODS for statistics in (8, 4)] + [("dino", 8, True)]
SPLITS_IN_CI = [("vicreg", 8, False), ("moco", 4, False), ("dino", 8, True)]
OWN_NORM = {
    "init": "self.norm = torch.nn.BatchNorm1d(4, affine=False)",
    "loss": "z = self.norm(z).exp(); z = z * self.mean_over_all(z)",
}


def update(state: TrainingState, spec: PretrainSpec, brightness: float = 1.0) -> Tensor:
    """Execute the next update on this process's part of noise that is the same for any number of processes."""
    plan = state.ranks.plan
    sizes = [size for _, size in spec.sized_views()]
    dtype = torch.float64 if spec.precision == "float64" else torch.float32
    views = draw_noise_views(sizes, plan.batch_size, state.step, CPU, dtype)
    parts = torch.from_numpy(plan.positions(0, 1)).split(plan.microbatch)
    groups = []
    for own in parts:
        group = tuple((brightness * view[own]).to(state.ranks.device) for view in views)
        groups.append(group)
    return train_step(state, groups)[0]


def train(spec: PretrainSpec, path: Path, device: torch.device = CPU) -> dict[str, Tensor]:
    """Return the losses of three updates, and the method's parameters and buffers after them."""
    state = initial_state(spec, device, method_file=path)
    losses = []
    for _ in range(3):
        losses.append(state.ranks.average(update(state, spec)))
        invariants.check_state(state, spec)
    return {name: value.cpu() for name, value in {"losses": torch.stack(losses), **state.method.state_dict()}.items()}


def train_split(name: str, statistics: int, is_vit: bool) -> dict[str, Tensor]:
    spec = example_spec(name, statistics=statistics, precision="float64")
    if is_vit:
        # timm resizes position embeddings in float32 whatever their type, so all crops get the size of the first two
        views = replace(spec.data.views, further={"local": replace(spec.data.views.further["local"], size=1.0)})
        spec = with_tiny_vit(replace(spec, data=replace(spec.data, views=views)))
    return train(spec, EXAMPLE_METHODS[name])


def train_splits(_rank: int, splits: list[tuple[str, int, bool]]) -> dict[Any, dict[str, Tensor]]:
    return {split: train_split(*split) for split in splits}


def train_in_float64(path: Path) -> dict[str, Tensor]:
    return train(custom_method_spec(path, precision="float64"), path)


def rank_main(_rank: int, local_centre: Path, own_norm: Path) -> dict[Any, Any]:
    """Train on one of two ranks: a method whose centre follows this rank alone, and one with a norm."""
    with pytest.raises(invariants.InvariantError) as mistake:
        train(custom_method_spec(local_centre), local_centre)
    return {"local centre": str(mistake.value), "own norm": train_in_float64(own_norm)}


@pytest.fixture(scope="module")
def two(tmp_path_factory: pytest.TempPathFactory) -> list[dict[Any, Any]]:
    """Return the result of `rank_main` on each of two ranks."""
    path = write_module_method(tmp_path_factory.mktemp("method"), after="self.centre += self.outputs['z'].mean(0)")
    return run_on_two_ranks(rank_main, path, write_module_method(tmp_path_factory.mktemp("norm"), **OWN_NORM))


@pytest.mark.slow
@pytest.mark.parametrize(
    "splits",
    [SPLITS_IN_CI, pytest.param([split for split in SPLITS if split not in SPLITS_IN_CI], marks=pytest.mark.soak)],
    ids=["ci", "others"],
)
def test_two_processes_equal_one(splits: list[tuple[str, int, bool]]) -> None:
    """Check that losses, weights, teachers, queues and centres agree to 1e-10, with one and with two groups."""
    alone = train_splits(0, splits)
    for found in run_on_two_ranks(train_splits, splits):
        torch.testing.assert_close(found, alone, rtol=1e-10, atol=1e-10)


@pytest.mark.slow
def test_a_batch_norm_of_torch_and_a_mean_over_all(two: list[dict[Any, Any]], tmp_path: Path) -> None:
    alone = train_in_float64(write_module_method(tmp_path, **OWN_NORM))
    for found in two:
        torch.testing.assert_close(found["own norm"], alone, rtol=1e-10, atol=1e-10)


@pytest.mark.slow
def test_buffers_that_differ_between_processes_end_the_run(two: list[dict[Any, Any]]) -> None:
    """Check that both processes notice a centre that each of them has moved by its own images."""
    first, second = (found["local centre"] for found in two)
    assert first == second
    assert mentions(first, 1, "self.centre", "self.collect")


def test_collect_holds_all_groups_in_order(tmp_path: Path) -> None:
    """Check that `after_update` gets a row for each image of an update that passes in two groups."""
    path = write_module_method(tmp_path, loss="z = z + views[0][:, 0, 0, :1] - z.detach()")
    spec = custom_method_spec(path, statistics=4)
    state = initial_state(spec, method_file=path)
    update(state, spec)
    pixels = draw_noise_views([spec.data.image_size] * 2, 8, 0, CPU, torch.float32)[0][:, 0, 0, 0]
    torch.testing.assert_close(state.method.collect("z")[:, 0], pixels)


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(EXAMPLE_METHODS, "moco", "dino"))
@pytest.mark.gpu
def test_whole_updates_on_a_gpu(name: str, digits: Dataset) -> None:
    """Check that an example gives the CPU's loss from the loader on, and that the host does not wait for the device."""
    losses = []
    for device in (CPU, GPU):
        spec = example_spec(name, precision="float64")
        task = Pretraining(spec, digits, Ranks.join(8, 8, device), method_file=EXAMPLE_METHODS[name])
        batches = task.feed(0)
        first = next(batches)
        second = next(batches)
        task.update(0, first)  # the first update also copies constants to the device
        with forbid_host_waits():
            task.update(1, second)
        losses.append(task.last_metrics()["loss"])
        task.close()
    assert losses[1] == pytest.approx(losses[0], rel=1e-8)


@pytest.mark.parametrize("name", soak_except(["moco", "dino"], "moco"))
@pytest.mark.parametrize(
    "device", [CPU, pytest.param(GPU, marks=[pytest.mark.gpu, pytest.mark.slow])], ids=["cpu", "gpu"]
)
def test_an_overflow_leaves_queue_and_centre_alone(name: str, device: torch.device) -> None:
    """Check that outputs that have overflowed in float16 reach no buffer, and that those of good updates do."""
    spec = example_spec(name, precision="float16")
    state = initial_state(spec, device, method_file=EXAMPLE_METHODS[name])
    set_loss_scale(state, 1)
    before = {key: buffer.cpu().clone() for key, buffer in state.own_buffers().items()}
    for brightness, is_undone in ((1e6, True), (1.0, False)):
        assert bool(update(state, spec, brightness).isfinite()) != is_undone
        assert bitwise_equal({key: buffer.cpu() for key, buffer in state.own_buffers().items()}, before) == is_undone


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(["moco", "dino"], "moco"))
def test_the_comparison_of_compiled_updates(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a module passes the comparison when its views are joined, and fails if only its buffers go wrong."""
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())
    spec = example_spec(name, precision="float64")
    state = initial_state(spec, method_file=EXAMPLE_METHODS[name])

    def spoil_buffers(trial: TrainingState, _number: int) -> Tensor:
        loss = update(trial, spec)
        if trial.method.joins_views:
            for buffer in trial.own_buffers().values():
                buffer.neg_()
        return loss

    right = compare_training(state, lambda trial, _: update(trial, spec), "float64")
    wrong = compare_training(state, spoil_buffers, "float64")
    assert not find_faults(right, "float64")
    assert list(find_faults(wrong, "float64")) == ["target network"]


@pytest.mark.soak
def test_traced_heads_of_a_module(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (compilation.MLP,))  # all blocks would take a minute
    spec = example_spec("dino", precision="float64")
    state = initial_state(spec, method_file=EXAMPLE_METHODS["dino"])
    with use_compiler(compile_correctly):
        differences = compare_training(state, lambda trial, _: update(trial, spec), "float64")
    assert not find_faults(differences, "float64")


def test_a_network_in_evaluation_mode_gets_its_batch_unchanged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())
    path = write_module_method(
        tmp_path, init="self.frozen = torch.nn.Tanh()", loss="self.frozen(z); self.frozen(z[:2])"
    )
    spec = custom_method_spec(path)
    state = initial_state(spec, method_file=path)
    state.method.frozen.eval()
    compilation.compile_networks(state)
    assert update(state, spec).isfinite()


def test_random_numbers_of_a_method_follow_from_the_update(tmp_path: Path, digits: Dataset) -> None:
    """Check that a method's draws need no saved generator, because a checkpoint does not hold that of a GPU."""
    path = write_module_method(tmp_path, loss="z = z + torch.randn_like(z)")
    losses = []
    for seed in (1, 2):
        task = Pretraining(custom_method_spec(path), digits, Ranks.join(8, 8), method_file=path)
        torch.manual_seed(seed)
        task.update(0, next(task.feed(0)))
        losses.append(task.last_metrics()["loss"])
        task.close()
    assert losses[0] == losses[1]


def test_a_buffer_in_a_container_of_torch_is_the_methods_own(tmp_path: Path) -> None:
    """Check that a queue is guarded wherever it is kept, but not the buffers that a layer of torch changes itself."""
    init = (
        "self.parts = torch.nn.Sequential(torch.nn.InstanceNorm1d(4, track_running_stats=True)); "
        "self.parts.register_buffer('queue', torch.zeros(4))"
    )
    path = write_module_method(tmp_path, init)
    assert set(initial_state(custom_method_spec(path), method_file=path).own_buffers()) == {"centre", "parts.queue"}


def test_a_module_may_move_its_teacher_itself(tmp_path: Path) -> None:
    """Check that a declared teacher need not be a MovingAverage, and that an undeclared one gets its remedy."""
    path = write_module_method(tmp_path, "import copy; self.teacher = copy.deepcopy(encoder).requires_grad_(False)")
    path.write_text(path.read_text().replace("@method()", "@method(target='ema')"))
    train(custom_method_spec(path), path)
    write_module_method(tmp_path, "from harness.methods import MovingAverage; self.teacher = MovingAverage(encoder)")
    with raises_naming(invariants.InvariantError, "Mine", "MovingAverage", 'target="ema"'):
        train(custom_method_spec(path), path)
