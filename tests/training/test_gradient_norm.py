"""Check the logged norm of the gradient against autograd's gradient of the whole update."""

from dataclasses import replace

import pytest
import torch
from torch import Tensor

from harness.specs.pretraining import PretrainSpec
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec, set_loss_scale

SPEC = pretrain_spec(BYOL, update=16, statistics=8)
SGD = replace(SPEC.optimizer, name="sgd", trust_coefficient=None, weight_decay=0.0)


def draw_microbatches(dtype: torch.dtype) -> list[tuple[Tensor, ...]]:
    microbatches = []
    for seed in range(2):
        first, second = noise_views(8, seed)
        microbatches.append((first.to(dtype), second.to(dtype)))
    return microbatches


def compute_true_norm() -> float:
    state = initial_state(replace(SPEC, precision="float64"))
    losses = [state.method.loss(*views)[0] for views in draw_microbatches(torch.float64)]
    gradients = torch.autograd.grad(torch.stack(losses).mean(), state.trained_parameters())
    return float(torch.cat([gradient.flatten() for gradient in gradients]).norm())


def log_norm(state: TrainingState, microbatches: list[tuple[Tensor, ...]]) -> float:
    state.measures_next_gradient = True
    loss, _ = train_step(state, microbatches)
    return state.last_update_metrics(loss)["gradient_norm"]


@pytest.mark.parametrize(
    ("spec", "within"),
    [
        (replace(SPEC, precision="float32"), 1e-3),
        (replace(SPEC, precision="float32", optimizer=replace(SGD, clip_norm=1e-3)), 1e-3),
        (replace(SPEC, precision="float16"), 0.15),  # float16 rounds coarsely, but the scale would be a factor of 64
    ],
    ids=["accumulated", "clipped", "scaled"],
)
def test_the_norm_is_that_of_the_whole_update_and_only_measured_on_request(spec: PretrainSpec, within: float) -> None:
    state = initial_state(spec)
    set_loss_scale(state, 64)  # or the first update in float16 may overflow
    microbatches = draw_microbatches(torch.float32)
    assert log_norm(state, microbatches) == pytest.approx(compute_true_norm(), rel=within)
    assert "gradient_norm" not in state.last_update_metrics(train_step(state, microbatches)[0])


def _log_norm_of_a_rank(rank: int) -> float:
    state = initial_state(replace(SPEC, precision="float64"))
    return log_norm(state, [draw_microbatches(torch.float64)[rank]])


@pytest.mark.slow
def test_two_ranks_log_the_norm_of_their_mean_gradient() -> None:
    assert run_on_two_ranks(_log_norm_of_a_rank) == pytest.approx([compute_true_norm()] * 2, rel=1e-8)
