"""Check that parameters can be frozen for a while as in PyTorch, with SwAV's prototypes as the example."""

import copy
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import Tensor

from harness.specs.optimizers import OPTIMIZERS
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import CPU
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.custom_methods import custom_method_spec, with_tiny_vit, write_module_method, write_swav
from tests.support.runs.small_pretrainings import initial_state, noise_views

WAYS = ("detach", "requires_grad")
STEPS = 4  # the prototypes are frozen in the first two


def swav_spec(path: Path, optimizer: str = "lars", has_vit: bool = False) -> PretrainSpec:
    """Return a spec whose weight decay would visibly change a parameter with a gradient of 0."""
    spec = custom_method_spec(path, precision="float64")
    decaying = replace(spec.optimizer, name=optimizer, base_lr=0.1, weight_decay=0.1).canonical()
    return replace(with_tiny_vit(spec) if has_vit else spec, optimizer=decaying)


def step(state: TrainingState) -> None:
    own = torch.from_numpy(state.ranks.plan.positions(0, 1))
    train_step(state, [tuple(view[own].to(state.ranks.device, torch.float64) for view in noise_views(8, state.step))])


def trace_prototypes(state: TrainingState) -> Tensor:
    """Return the prototypes now, and after each remaining step."""
    trace = [state.method.prototypes.weight.detach().clone()]
    while state.step < STEPS:
        step(state)
        trace.append(state.method.prototypes.weight.detach().clone())
    return torch.stack(trace)


def list_moves(trace: Tensor) -> list[bool]:
    return trace.diff(dim=0).flatten(1).any(1).tolist()


@pytest.mark.parametrize(
    ("optimizer", "has_vit"),
    [*((name, False) for name in OPTIMIZERS), pytest.param("lars", True, marks=pytest.mark.slow)],
)
def test_frozen_prototypes_stay_still_and_train_afterwards(optimizer: str, has_vit: bool, tmp_path: Path) -> None:
    traces = []
    for way in WAYS:
        path = write_swav(tmp_path, way)
        traces.append(trace_prototypes(initial_state(swav_spec(path, optimizer, has_vit), method_file=path)))
    assert list_moves(traces[0]) == [False, False, True, True]
    assert torch.equal(*traces)


def test_the_documented_lines_freeze_the_first_epoch(tmp_path: Path) -> None:
    path = write_swav(tmp_path, "documented")
    state = initial_state(swav_spec(path), images=16, method_file=path)
    assert list_moves(trace_prototypes(state)) == [False, False, True, True]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("done", [1, 3])
def test_a_resumed_run_knows_what_is_frozen(way: str, done: int, tmp_path: Path) -> None:
    path = write_swav(tmp_path, way)
    whole, resumed = (initial_state(swav_spec(path), method_file=path) for _ in range(2))
    for _ in range(done):
        step(whole)
    resumed.load_state_dict(copy.deepcopy(whole.state_dict()))
    assert torch.equal(trace_prototypes(resumed), trace_prototypes(whole))


def test_eval_mode_survives_the_start_and_a_resume(tmp_path: Path) -> None:
    path = write_module_method(tmp_path, init="self.head.eval()", after="self.backbone.bn1.eval()")
    whole, resumed = (initial_state(swav_spec(path), method_file=path) for _ in range(2))
    step(whole)
    resumed.load_state_dict(whole.state_dict())
    for state in (whole, resumed):
        assert [name for name, part in state.method.named_modules() if not part.training] == ["backbone.bn1", "head"]


def trace_all_ways(_rank: int, paths: list[Path], device: str) -> list[Tensor]:
    own = torch.device("cuda", torch.cuda.current_device()) if device == "cuda" else CPU
    return [trace_prototypes(initial_state(swav_spec(path), own, method_file=path)).cpu() for path in paths]


@pytest.mark.slow
@pytest.mark.parametrize("device", ["cpu", pytest.param("cuda", marks=pytest.mark.gpu)])
def test_two_processes_freeze_like_one(device: str, tmp_path: Path) -> None:
    paths = [write_swav(tmp_path, way) for way in WAYS]
    for traces in run_on_two_ranks(trace_all_ways, paths, device, on_gpus=device == "cuda"):
        assert [list_moves(trace) for trace in traces] == 2 * [[False, False, True, True]]
        torch.testing.assert_close(traces, trace_all_ways(0, paths, "cpu"), rtol=1e-10, atol=1e-10)


def train_a_layer_that_one_process_skips(_rank: int, path: Path) -> list[float]:
    state = initial_state(swav_spec(path), method_file=path)
    step(state)
    return state.method.bonus.grad.tolist()


@pytest.mark.slow
def test_a_parameter_that_only_one_process_reaches_is_trained_in_both(tmp_path: Path) -> None:
    path = write_module_method(tmp_path, init="self.bonus = torch.nn.Parameter(torch.zeros(1))")
    loss = "(z - self.centre).square().mean()"
    path.write_text(path.read_text().replace(loss, f"{loss} + (self.bonus.sum() if self.offset else 0)"))
    assert run_on_two_ranks(train_a_layer_that_one_process_skips, path) == [[0.5], [0.5]]
