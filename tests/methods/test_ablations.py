"""Check every objective that a run can declare, on one rank and on two."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import cache
from typing import Any

import pytest
import torch
from torch import Tensor

from harness.methods.ablations import Ablation
from harness.methods.base import gather_in_one_process
from harness.methods.byol import BYOL
from harness.methods.catalogue import build_method
from harness.models.heads import build_resnet
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.batch_slices import slice_for_ranks
from tests.support.runs import small_pretrainings
from tests.support.runs.small_pretrainings import initial_state, noise_views, pretrain_spec

DECLARED: dict[str, dict[str, Any]] = {
    "byol": {},
    "tan_byol": {"tangential": True},
    "contrastive": {"beta": 0.5, "temperature": 0.3},
    "nt_xent": {"beta": 1.0, "temperature": 0.1, "scaled": False},
    "layer": {"normalization": "layer"},
    "batch": {"normalization": "batch"},
    "none": {"normalization": "none"},
    "raft": {"name": "align", "cross_model": -1.0},
    "tan_byol_prime": {"name": "align", "cross_model": 1.0, "tangential": True},
}


@cache
def method_with(**changes: Any) -> Ablation:
    """Return the method for some changes to BYOL's objective; its target is not BYOL's, so it is an Ablation."""
    method = build_method(pretrain_spec({**small_pretrainings.STOP_GRADIENT, **changes}), classes=10)
    assert isinstance(method, Ablation)
    return method


def draw(batch: int = 6, features: int = 4) -> list[Tensor]:
    """Return random predictions p1 and p2 and random targets z1 and z2, in float64."""
    generator = torch.Generator().manual_seed(0)
    return list(torch.randn(4, batch, features, dtype=torch.float64, generator=generator))


def whole_loss(
    views: list[Tensor], gather: Callable[[Tensor], Tensor] = gather_in_one_process, offset: int = 0, **changes: Any
) -> Tensor:
    """Return the loss of one rank, which by default holds the whole batch."""
    method = method_with(**changes)
    method.gather, method.offset = gather, offset
    return method.compare(*views)


@pytest.mark.usefixtures("float64")
def test_an_ablation_without_changes_is_byol() -> None:
    """Check that the class of all ablations gives BYOL's weights bit for bit, so that rows can be compared."""
    spec = pretrain_spec(small_pretrainings.BYOL)
    byol = initial_state(spec)
    assert type(byol.method) is BYOL
    torch.manual_seed(spec.seed)
    ablation = TrainingState(
        Ablation(spec, build_resnet(spec.model)),
        spec.optimizer,
        byol.learning_rate,
        byol.total,
        spec.precision,
        byol.ranks,
    )
    for state in (byol, ablation):
        for step in range(3):
            train_step(state, [noise_views(8, step)])
    torch.testing.assert_close(ablation.method.state_dict(), byol.method.state_dict(), rtol=0, atol=0)
    assert ablation.method.metrics() == byol.method.metrics()


def test_the_unscaled_loss_is_nt_xent() -> None:
    """Check the unscaled loss, which is twice the mean NT-Xent over 2B views, against a double loop."""
    alpha = 0.1
    z1, z2, _, _ = draw()
    z = torch.nn.functional.normalize(torch.cat([z1, z2]))
    mean = 0.0
    for i in range(12):
        others = [j for j in range(12) if j != i]
        scores = {j: math.exp(float(z[i] @ z[j]) / alpha) for j in others}
        mean -= math.log(scores[(i + 6) % 12] / sum(scores.values())) / 12
    loss = whole_loss([z1, z2, z1, z2], beta=1.0, temperature=alpha, scaled=False)
    assert loss.item() == pytest.approx(2 * mean, abs=1e-12)


@pytest.mark.parametrize("declared", DECLARED)
def test_gradcheck(declared: str) -> None:
    """Check the gradients of every objective against finite differences."""
    views = [view.requires_grad_() for view in draw(4, 3)]
    assert torch.autograd.gradcheck(lambda *v: whole_loss(list(v), **DECLARED[declared]), views)


@pytest.mark.parametrize("declared", DECLARED)
def test_two_ranks_equal_one_with_the_whole_batch(declared: str) -> None:
    """Check that the mean over two ranks is the loss of the whole batch."""
    whole = [view.requires_grad_() for view in draw()]
    expected = whole_loss(whole, **DECLARED[declared])
    losses = []
    for (p1, p2, z1, z2), gather, offset in slice_for_ranks(whole, 2):
        losses.append(whole_loss([p1, p2, z1, z2], gather, offset, **DECLARED[declared]))
    loss = torch.stack(losses).mean()
    torch.testing.assert_close(loss, expected)
    wanted = torch.autograd.grad(expected, whole)
    for got, want in zip(torch.autograd.grad(loss, whole), wanted, strict=True):
        torch.testing.assert_close(got, want)


def test_the_tangential_gradient_is_orthogonal_to_the_prediction() -> None:
    """Check that the tangential gradient is orthogonal to the prediction, even if the loss does not normalise it."""
    views = [view.requires_grad_() for view in draw()]
    plain, kept = (
        torch.autograd.grad(whole_loss(views, normalization="none", tangential=on), views[0])[0] for on in (False, True)
    )
    assert (plain * views[0]).sum(1).abs().max() > 0.1
    torch.testing.assert_close((kept * views[0]).sum(1), torch.zeros(6, dtype=torch.float64))
