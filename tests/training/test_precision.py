"""Check which parts of an update depend on the precision of the run."""

from __future__ import annotations

import resource
from dataclasses import replace

import pytest
import torch
from torch import Tensor

from harness.core.errors import ConfigError
from harness.training import precision
from harness.training.precision import prepare_device
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import (
    BYOL,
    MECHANISMS,
    SIMCLR,
    initial_state,
    mechanism_spec,
    noise_views,
    pretrain_spec,
)

CPU = torch.device("cpu")
SPECS = {
    "byol": pretrain_spec(BYOL),
    "simclr": pretrain_spec(SIMCLR),
    **{name: mechanism_spec(name) for name in MECHANISMS},
}
# In the tests' narrow heads, a group has four features, whose variance may by chance be so small that rounding decides.
_GROUP_NORM = SPECS["group norm"]
SPECS["group norm"] = replace(_GROUP_NORM, model=replace(_GROUP_NORM.model, projector=(256, 16), predictor=(256, 16)))
# Tolerances for bfloat16, which keeps 8 bits; batch-norm statistics over only 8 images amplify its rounding errors. In
# the worst case, the loss in bfloat16 differs by 6 % from that in float32, and the two gradients have a cosine
# similarity of 0.956.
LOSS, DIRECTION = 0.1, 0.93


def loss_and_gradient(state: TrainingState) -> tuple[Tensor, Tensor]:
    """Return the loss and the gradient of eight images that share batch-norm statistics."""
    first, second = (view.float() for view in noise_views(8))
    loss, _ = state.method.loss(first, second)
    found = torch.autograd.grad(loss, state.trained_parameters(), allow_unused=True)
    return loss.detach(), torch.cat([gradient.flatten() for gradient in found if gradient is not None])


@pytest.mark.variants
@pytest.mark.parametrize("name", SPECS)
def test_bfloat16_stays_near_float32(name: str) -> None:
    """Check that bfloat16 gives nearly the same loss and gradient as float32, for every kind of loss and network."""
    spec = SPECS[name]
    exact, gradient = loss_and_gradient(initial_state(spec))
    rounded, other = loss_and_gradient(initial_state(replace(spec, precision="bfloat16")))
    assert rounded.dtype == torch.float32
    assert not torch.equal(gradient, other)
    assert float(rounded) == pytest.approx(float(exact), rel=LOSS, abs=LOSS)
    assert float(torch.cosine_similarity(gradient, other, dim=0)) > DIRECTION


def test_weights_stay_in_float32() -> None:
    """Check that weights, statistics and target network stay in float32, because bfloat16 would lose small changes."""
    spec = replace(SPECS["byol"], precision="bfloat16")
    state = initial_state(spec)
    seen: set[torch.dtype] = set()
    state.method.online.encoder.conv1.register_forward_hook(lambda _module, _given, out: seen.add(out.dtype))
    first, second = (view.float() for view in noise_views(8))
    train_step(state, [(first, second)])
    assert seen == {torch.bfloat16}
    kept = [*state.trained_parameters(), *(buffer for network in state.networks for buffer in network.buffers())]
    kept += [tensor for one in state.optimizer.state.values() for tensor in one.values()]
    assert state.method.target.network is not None
    assert {tensor.dtype for tensor in (*kept, *state.method.target.network.parameters())} == {torch.float32}


@pytest.mark.parametrize(("name", "rounds"), [("float32", False), ("tf32", True), ("bfloat16", False)])
def test_only_the_precision_tf32_allows_tf32(name: precision.Precision, rounds: bool) -> None:
    """Check that only the precision tf32 allows TF32; torch's default would use it in convolutions."""
    before = torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32, torch.backends.cudnn.benchmark
    try:
        prepare_device(name, CPU)
        assert (torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32) == (rounds, rounds)
    finally:
        torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32, torch.backends.cudnn.benchmark = before


def test_a_gpu_without_bfloat16_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that bfloat16 is refused on a GPU that only emulates it, such as a V100."""
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _device: (7, 0))
    with pytest.raises(ConfigError, match="does not support bfloat16; add PRECISION=float16 to `make`"):
        prepare_device("bfloat16", torch.device("cuda", 0))


def test_a_cpu_keeps_freed_memory() -> None:
    """Check that freed memory is reused: the system would otherwise clear 4,000 pages for every 16 MB tensor."""
    prepare_device("float32", CPU)
    cleared = []
    for _ in range(40):  # the allocator needs some iterations to settle
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        torch.ones(4_000_000)
        cleared.append(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
    assert sum(cleared[20:]) < 4_000
