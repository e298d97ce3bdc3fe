"""Check training in bfloat16 and float16 against float32, and float16's overflows, on the CPU and a GPU."""

import copy
import math
import platform
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import Tensor

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.finetune.compute import Finetuning
from harness.evaluation.frozen_encoder import prepare_for_inference
from harness.models.heads import MLP
from harness.models.resnet import ResNet, Stem
from harness.specs.base import Precision
from harness.training import compilation
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import CPU, Ranks
from harness.training.loop import Diverged
from harness.training.precision import INITIAL_SCALE, MIN_SCALE, prepare_device
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.messages import raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import (
    BYOL,
    MECHANISMS,
    SIMCLR,
    initial_state,
    mechanism_spec,
    noise_views,
    pretrain_spec,
    set_loss_scale,
)
from tests.support.runs.task_checks import bitwise_equal
from tests.support.tiers import soak_except

BFLOAT16_SPECS = {
    "byol": pretrain_spec(BYOL),
    "simclr": pretrain_spec(SIMCLR),
    **{name: mechanism_spec(name) for name in MECHANISMS},
}
# In the tests' narrow heads, a group has four features, whose variance may by chance be so small that rounding decides.
_GROUP_NORM = BFLOAT16_SPECS["group norm"]
BFLOAT16_SPECS["group norm"] = replace(
    _GROUP_NORM, model=replace(_GROUP_NORM.model, projector=(256, 16), predictor=(256, 16))
)
# Tolerances for bfloat16, which keeps 8 bits; batch-norm statistics over only 8 images amplify its rounding errors. In
# the worst case, the loss in bfloat16 differs by 6 % from that in float32, and the two gradients have a cosine
# similarity of 0.956.
BFLOAT16_LOSS, DIRECTION = 0.1, 0.93


def loss_and_gradient(state: TrainingState) -> tuple[Tensor, Tensor]:
    """Return the loss and the gradient of eight images that share batch-norm statistics."""
    first, second = (view.float() for view in noise_views(8))
    loss, _ = state.method.loss(first, second)
    found = torch.autograd.grad(loss, state.trained_parameters(), allow_unused=True)
    return loss.detach(), torch.cat([gradient.flatten() for gradient in found if gradient is not None])


@pytest.mark.parametrize("name", soak_except(BFLOAT16_SPECS, "byol", "simclr", "least squares", "group norm"))
def test_bfloat16_stays_near_float32(name: str) -> None:
    """Check that bfloat16 gives nearly the same loss and gradient as float32, for every kind of loss and network."""
    spec = BFLOAT16_SPECS[name]
    exact, gradient = loss_and_gradient(initial_state(spec))
    rounded, other = loss_and_gradient(initial_state(replace(spec, precision="bfloat16")))
    assert rounded.dtype == torch.float32
    assert not torch.equal(gradient, other)
    assert float(rounded) == pytest.approx(float(exact), rel=BFLOAT16_LOSS, abs=BFLOAT16_LOSS)
    assert float(torch.cosine_similarity(gradient, other, dim=0)) > DIRECTION


def test_weights_stay_in_float32() -> None:
    """Check that weights, statistics and target network stay in float32, because bfloat16 would lose small changes."""
    spec = replace(BFLOAT16_SPECS["byol"], precision="bfloat16")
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
def test_only_the_precision_tf32_allows_tf32(name: Precision, rounds: bool) -> None:
    """Check that only the precision tf32 allows TF32; torch's default would use it in convolutions."""
    prepare_device(name, CPU)
    assert (torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32) == (rounds, rounds)


def test_a_gpu_without_bfloat16_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _device: (7, 0))
    with raises_naming(ConfigError, "bfloat16", "HARNESS_PRECISION=float16"):
        prepare_device("bfloat16", torch.device("cuda", 0))


COUNT_PAGE_FAULTS = """
import resource, torch
from harness.training.precision import prepare_device

def count_fewest_faults():
    counts = []
    for _ in range(20):  # the allocator needs some iterations to settle
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        torch.ones(10_000_000)  # above 32 MB, glibc returns every block to the system by default
        counts.append(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
    return min(counts)

print(count_fewest_faults())
prepare_device("float32", torch.device("cpu"))
print(count_fewest_faults())
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries are left unchanged")
def test_a_cpu_keeps_freed_memory() -> None:
    """Check in a new process, whose heap no other test has shaped, that the system need not clear new pages."""
    printed = subprocess.check_output([sys.executable, "-c", COUNT_PAGE_FAULTS], text=True)
    by_default, prepared = map(int, printed.split())
    assert prepared < by_default / 10


LARS = pretrain_spec(BYOL, precision="float16")
SPECS = {
    "lars": LARS,
    "sgd": replace(
        pretrain_spec(SIMCLR, precision="float16"),
        optimizer=replace(LARS.optimizer, name="sgd", trust_coefficient=None),
    ),
    "adam": mechanism_spec("raft", precision="float16"),
}
# float16 keeps 11 bits. Losses may differ from float32 by 1 %, and the change of the weights by 15 % of its length,
# because statistics over only 8 images amplify rounding errors.
LOSS, CHANGE = 0.01, 0.15


@pytest.fixture(params=["cpu", pytest.param("cuda:0", marks=pytest.mark.gpu)])
def device(request: pytest.FixtureRequest) -> torch.device:
    return torch.device(request.param)


def update(state: TrainingState, brightness: float = 1.0) -> Tensor:
    """Make the next update on noise; a `brightness` of a million overflows in the forward pass."""
    views = noise_views(state.ranks.plan.microbatch, state.step + 100 * state.ranks.plan.rank)
    return train_step(state, [tuple((brightness * view).to(state.ranks.device) for view in views)])[0]


def flat_weights(state: TrainingState) -> Tensor:
    return torch.cat([weight.detach().cpu().flatten() for weight in state.trained_parameters()])


def learned(state: TrainingState) -> list[Tensor]:
    """Return copies of the trained weights, the running statistics and the optimizer's state."""
    moments = [each for one in state.optimizer.state.values() for each in one.values()]
    return [flat_weights(state), *(each.cpu().clone() for each in (*state.method.buffers(), *moments))]


@pytest.mark.slow
def test_float16_follows_float32(device: torch.device) -> None:
    """Check that three updates in float16 give nearly the losses and the weights of float32."""
    half = initial_state(LARS, device)
    single = initial_state(replace(LARS, precision="float32"))
    start = flat_weights(single)
    seen = set()
    half.method.encoder.conv1.register_forward_hook(lambda _module, _given, output: seen.add(output.dtype))
    for _ in range(3):
        assert float(update(half)) == pytest.approx(float(update(single)), rel=LOSS)
    assert seen == {torch.float16}
    assert (flat_weights(half) - flat_weights(single)).norm() < CHANGE * (flat_weights(single) - start).norm()


@pytest.mark.soak
def test_compiled_updates_in_float16(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that traced updates in float16 skip an overflow, and then follow uncompiled updates in float32."""
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (Stem, MLP))  # the residual blocks have no other layers
    half = initial_state(LARS)
    single = initial_state(replace(LARS, precision="float32"))
    compilation.compile_networks(half, "aot_eager")
    start = flat_weights(single)
    before = learned(half)
    update(half, brightness=1e6)
    assert bitwise_equal(learned(half)[: len(before)], before)
    half.step = 0
    for _ in range(3):
        assert float(update(half)) == pytest.approx(float(update(single)), rel=LOSS)
    assert half.skipped_updates == 1
    assert (flat_weights(half) - flat_weights(single)).norm() < CHANGE * (flat_weights(single) - start).norm()


def test_small_gradients_are_not_rounded_to_zero(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a loss whose gradients lie below the range of float16 gives the gradient of float32."""
    gradients = []
    for precision in ("float16", "float32"):
        state = initial_state(pretrain_spec(BYOL, precision=precision))
        monkeypatch.setattr(state.method, "loss", lambda *views, own=state.method.loss: (1e-6 * own(*views)[0], {}))
        update(state)
        gradients.append(torch.cat([weight.grad.flatten() for weight in state.trained_parameters()]))
    assert (gradients[0] - gradients[1]).norm() < CHANGE * gradients[1].norm()


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(SPECS, "lars", "adam"))
def test_an_overflow_changes_nothing_but_the_scale(device: torch.device, name: str) -> None:
    """Check that a step is skipped if it overflows in the very first backward pass, or in a later forward pass."""
    state = initial_state(SPECS[name], device)
    start = flat_weights(state)
    set_loss_scale(state, 2.0**40)
    loss = update(state)
    assert torch.equal(flat_weights(state), start)
    assert state.last_update_metrics(loss)["loss_scale"] == 2.0**39
    set_loss_scale(state, 64)
    update(state)
    before = learned(state)
    assert not torch.equal(before[0], start)
    update(state, brightness=1e6)
    assert bitwise_equal(learned(state), before)
    metrics = state.last_update_metrics(update(state))
    assert (metrics["loss_scale"], metrics["skipped_updates"]) == (32, 2)
    assert all(tensor.isfinite().all() for tensor in learned(state))


def test_endless_overflows_count_as_divergence() -> None:
    """Check that a training whose gradients are never finite ends, although its loss is finite."""
    state = initial_state(LARS)
    state.trained_parameters()[0].register_hook(lambda gradient: gradient * torch.nan)
    set_loss_scale(state, MIN_SCALE)
    with pytest.raises(Diverged):
        state.last_update_metrics(update(state))


def test_an_overflow_in_a_reported_forward_pass_is_no_divergence(digits: Dataset) -> None:
    """Check that the report leaves out what has overflowed, and that results and online classifier stay finite."""
    reports = []
    with closing(Pretraining(LARS, digits, Ranks.join(8, 8), online_classifier=True)) as task:
        task.total, task._sum_from = 3, 0
        for step, batch in enumerate(task.feed(0)):
            batch.microbatches[0][0].mul_(1 if step == 1 else 1e6)
            task.update(step, batch)
            reports.append(task.last_metrics())
    assert ["loss" in report for report in reports] == [False, True, False]
    assert all(math.isfinite(value) for report in reports for value in report.values())
    for name in ("loss", "spread", "align", "representation_uniform", "uniform"):
        assert task.results()[f"pretrain.{name}"] == pytest.approx(reports[1][name])
    assert task.classifier.layer.weight.isfinite().all()


def test_a_short_training_whose_forward_passes_all_overflow_has_diverged() -> None:
    state = initial_state(LARS)
    state.total = 2
    state.last_update_metrics(update(state, brightness=1e6))
    with pytest.raises(Diverged):
        state.last_update_metrics(update(state, brightness=1e6))


def test_float16_resumes_exactly(device: torch.device, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a checkpoint between an overflow and the next growth of the scale continues bit for bit."""
    monkeypatch.setattr("harness.training.precision.GROWTH_INTERVAL", 2)
    whole = initial_state(LARS, device)
    resumed = initial_state(LARS, device)
    set_loss_scale(whole, 64)
    update(whole, brightness=1e6)
    update(whole)
    Checkpoints(tmp_path).save(2, whole.state_dict())
    resumed.load_state_dict(Checkpoints(tmp_path).latest()[1])
    for state in (whole, resumed):
        update(state)
        assert (state.loss_scaler.get_scale(), state.skipped_updates) == (64, 1)
        update(state)
    assert bitwise_equal(learned(resumed), learned(whole))


def test_adam_does_not_count_a_skipped_step() -> None:
    """Compare with a run that never saw the overflowing batch; a counted step would change Adam's bias correction."""
    skipping, plain = (initial_state(SPECS["adam"]) for _ in range(2))
    update(skipping, brightness=1e6)
    plain.step = skipping.step
    for state in (skipping, plain):
        set_loss_scale(state, 1)
        update(state)
    assert (skipping.skipped_updates, plain.skipped_updates) == (1, 0)
    assert torch.equal(flat_weights(skipping), flat_weights(plain))


def test_the_ema_moves_in_a_skipped_step() -> None:
    state = initial_state(LARS)
    online, target = state.method.encoder.conv1.weight, state.method.target.network.encoder.conv1.weight
    target.zero_()
    update(state, brightness=1e6)
    assert state.skipped_updates == 1
    torch.testing.assert_close(target, (1 - LARS.objective.tau_base) * online)


@pytest.mark.slow
@pytest.mark.parametrize("name", soak_except(SPECS, "lars", "adam"))
@pytest.mark.gpu
def test_the_host_does_not_wait_for_the_scaler_in_bfloat16(name: str) -> None:
    state = initial_state(replace(SPECS[name], precision="bfloat16"), GPU)
    views = tuple(view.to(GPU) for view in noise_views(8))
    with forbid_host_waits():
        train_step(state, [views])
        train_step(state, [views])


def _overflow_on_one_rank(rank: int) -> tuple[tuple[float, int], list[Tensor]]:
    state = initial_state(pretrain_spec(BYOL, update=16, statistics=8, precision="float16"))
    set_loss_scale(state, 64)
    update(state, brightness=1e6 if rank == 1 else 1.0)
    update(state)
    return (state.loss_scaler.get_scale(), state.skipped_updates), learned(state)


@pytest.mark.slow
def test_all_ranks_skip_the_same_update() -> None:
    """Check that an overflow on one of two ranks, which share no batch statistics, is skipped on both."""
    first, second = run_on_two_ranks(_overflow_on_one_rank)
    assert first[0] == (32, 1)
    assert bitwise_equal(first, second)


def test_evaluations_in_float16(digits: Dataset) -> None:
    """Check that frozen features follow those of float32, and that fine-tuning scales its loss and saves the scale."""
    torch.manual_seed(5)
    encoder = ResNet("resnet_tiny", 1, "batch")
    view, _ = noise_views(8)
    half, single = (
        prepare_for_inference(copy.deepcopy(encoder), view.device, name)(view) for name in ("float16", "float32")
    )
    assert 0 < (half - single).norm() < LOSS * single.norm()
    spec = expand_table("2a", "laptop", seeds=1, cell_id="byol_10pct").cell_seeds[0].candidates[0]
    task = Finetuning(replace(spec, precision="float16"), encoder, digits, Ranks.join(spec.batch_size, spec.batch_size))
    task.update(0, next(task.feed(0)))
    task.close()
    assert task.last_metrics()["loss_scale"] == task.state_dict()["loss_scaler"]["scale"] == INITIAL_SCALE
