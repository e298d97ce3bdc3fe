"""Compare every variant of the harness's BYOL update, in every precision, with a simple version in plain torch."""

import copy
import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.norm import BatchNorm
from harness.models.resnet import enable_activation_checkpointing
from harness.specs.base import Precision
from harness.specs.pretraining import PretrainSpec
from harness.training.compilation import compile_networks
from harness.training.distributed import Ranks
from harness.training.precision import autocast_networks, parameter_dtype
from harness.training.step import train_step
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, IMAGES, initial_state, noise_views, pretrain_spec
from tests.support.tiers import soak_except

CPU = torch.device("cpu")
UPDATES, BATCH, TOLERANCE = 50, 16, 1e-10
WAYS = ("apart", "together", "compiled", "recomputed", "recomputed and compiled")
ENDS = WAYS[0], WAYS[-1]  # the simplest and the most complicated variant of an update
# The number of images per update, and the number of images that share batch-norm statistics. Two processes compute
# batch-norm statistics together, or separately for one or two groups of images on each process. In groups of only four
# images, rounding errors would grow beyond the tolerance.
SHARED = ((BATCH, BATCH), (BATCH, BATCH // 2), (2 * BATCH, BATCH // 2))
# The updates in SINGLE are also made in float32 and bfloat16. In these updates, every input of a ReLU differs from 0 by
# at least 3.6e-6 of the mean input. An input closer to 0 could get the wrong sign by rounding, which would change the
# gradient by 3 %.
SINGLE = (1, 7, 11, 14, 18, 22, 31, 36, 43, 48)
FLOAT32 = 1e-5  # accepted relative error of loss, gradient and statistics; the largest measured error is 4e-6
# bfloat16 keeps 8 bits, and this rounding alone changes a gradient by 14 to 34 %. The harness is therefore compared
# with a reference implementation that rounds the same values. If a sum is computed in another order, its result can
# still round to a neighbouring number, and later layers amplify this difference. Such differences have random
# directions: the gradient differs by 9 % of its length, but by only 0.5 % along the reference's gradient. Between
# the harness and the reference, the losses differ by 8e-4, and the running statistics by 7e-5.
GRADIENT, ALONG, LOSS, STATISTICS = 0.2, 0.02, 5e-3, 5e-4


def declared(statistics: int, precision: Precision = "float64", batch: int = BATCH) -> PretrainSpec:
    """Return the spec of a BYOL pretraining with enough epochs for all updates."""
    epochs = -(-UPDATES * batch // IMAGES)
    return pretrain_spec(BYOL, update=batch, statistics=statistics, epochs=epochs, precision=precision)


class PlainNorm(nn.Module):
    """Computes batch norm directly by its formula, and records the statistics of each batch."""

    def __init__(self, ours: BatchNorm) -> None:
        super().__init__()
        self.weight, self.bias, self.eps = ours.weight, ours.bias, ours.eps
        self.running_mean = ours.running_mean.clone()
        self.running_var = ours.running_var.clone()
        self.seen: list[tuple[Tensor, Tensor]] = []

    def forward(self, given: Tensor) -> Tensor:
        x = given.to(self.weight.dtype)
        over = [0, *range(2, x.ndim)]
        shape = (1, -1, *[1] * (x.ndim - 2))
        mean = x.mean(over)
        variance = (x - mean.view(shape)).square().mean(over)
        self.seen.append((mean.detach(), variance.detach()))
        y = (x - mean.view(shape)) / (variance.view(shape) + self.eps).sqrt()
        return (y * self.weight.view(shape) + self.bias.view(shape)).to(given.dtype)

    def move(self) -> None:
        """Move the running statistics a tenth of the way to the mean over the update's batches."""
        for running, now in zip((self.running_mean, self.running_var), zip(*self.seen, strict=True), strict=True):
            running.lerp_(torch.stack(now).mean(0), 0.1)
        self.seen.clear()


def plainly(module: nn.Module) -> nn.Module:
    """Return a copy of a network in which PlainNorm replaces the harness's batch norm."""
    copied = copy.deepcopy(module)
    for parent in list(copied.modules()):
        for name, child in list(parent.named_children()):
            if isinstance(child, BatchNorm):
                setattr(parent, name, PlainNorm(child))
    return copied


def parameters_of(networks: Sequence[nn.Module]) -> list[Tensor]:
    return [parameter.detach() for network in networks for parameter in network.parameters()]


def statistics_of(networks: Sequence[nn.Module]) -> list[Tensor]:
    """Return the running statistics of all batch norms, in the order of the networks."""
    layers = [layer for one in networks for layer in one.modules() if isinstance(layer, BatchNorm | PlainNorm)]
    return [tensor for layer in layers for tensor in (layer.running_mean, layer.running_var)]


def flat(tensors: Sequence[Tensor]) -> Tensor:
    return torch.cat([tensor.flatten() for tensor in tensors]).double()


def fill(tensors: Sequence[Tensor], values: Tensor) -> None:
    """Copy `values` into the tensors, one after another."""
    for tensor, part in zip(tensors, values.split([tensor.numel() for tensor in tensors]), strict=True):
        tensor.copy_(part.view(tensor.shape))


@dataclass(frozen=True)
class Result:
    """The loss and the gradient of an update, and the running statistics after it."""

    loss: Tensor
    gradient: Tensor
    statistics: Tensor


class Reference:
    """A simple implementation of BYOL and LARS in plain torch, for one process.

    With bfloat16, the inputs and outputs of all layers are rounded in the same way as by torch's autocast.
    """

    def __init__(self, statistics: int, precision: Precision = "float64", batch: int = BATCH) -> None:
        self.spec = declared(statistics, precision, batch)
        self.statistics = statistics
        self.batch = batch
        state = initial_state(self.spec)
        self.learning_rate, self.total = state.learning_rate, state.total
        self.networks = self.online, self.predictor, self.target = [plainly(network) for network in state.networks]
        self.trained = [*self.online.parameters(), *self.predictor.parameters()]
        self.momenta = [torch.zeros_like(w) for w in self.trained]
        self.views = [view.to(parameter_dtype(precision)) for view in noise_views(batch * UPDATES)]

    @property
    def state(self) -> list[Tensor]:
        """All tensors that an update changes."""
        return [*parameters_of(self.networks), *statistics_of(self.networks), *self.momenta]

    def update(self, step: int) -> Result:
        """Make an update."""
        gradients = [torch.zeros_like(w) for w in self.trained]
        losses = []
        for start in range(step * self.batch, (step + 1) * self.batch, self.statistics):
            first, second = (view[start : start + self.statistics] for view in self.views)
            loss = self._distance(first, second) + self._distance(second, first)
            losses.append(loss.detach())
            for total, gradient in zip(gradients, torch.autograd.grad(loss, self.trained), strict=True):
                total.add_(gradient * self.statistics / self.batch)
        gradient = flat(gradients)
        _lars(self.spec, self.learning_rate(step), self.trained, gradients, self.momenta)
        tau = 1 - (1 - BYOL["tau_base"]) * (math.cos(math.pi * step / self.total) + 1) / 2
        with torch.no_grad():
            for xi, theta in zip(self.target.parameters(), self.online.parameters(), strict=True):
                xi.mul_(tau).add_((1 - tau) * theta)
        for network in self.networks:
            for layer in network.modules():
                if isinstance(layer, PlainNorm):
                    layer.move()
        return Result(torch.stack(losses).mean(), gradient, flat(statistics_of(self.networks)))

    def _distance(self, one: Tensor, other: Tensor) -> Tensor:
        """Return the distance between the prediction for one view and the other view's target projection."""
        with autocast_networks(self.spec.precision, CPU):
            prediction = self.predictor(self.online(one)[1])
            goal = self.target(other).detach()
        prediction = prediction.to(one.dtype)
        goal = goal.to(one.dtype)
        return (F.normalize(prediction) - F.normalize(goal)).square().sum(1).mean()


@torch.no_grad()
def _lars(
    spec: PretrainSpec, rate: float, weights: list[Tensor], gradients: list[Tensor], momenta: list[Tensor]
) -> None:
    for w, u, m in zip(weights, gradients, momenta, strict=True):
        if w.ndim > 1:
            u.add_(spec.optimizer.weight_decay * w)
            u.mul_((spec.optimizer.trust_coefficient or math.nan) * w.norm() / u.norm())
        m.mul_(spec.optimizer.momentum).add_(u)
        w.sub_(rate * m)


@cache
def reference(statistics: int, batch: int = BATCH) -> tuple[Tensor, Tensor, list[Result]]:
    """Return the final state in float64, and for each update listed in SINGLE the state before it and its result."""
    made = Reference(statistics, batch=batch)
    starts = []
    results = []
    for step in range(UPDATES):
        before = flat(made.state) if step in SINGLE else None
        result = made.update(step)
        if before is not None:
            starts.append(before)
            results.append(result)
    return flat(made.state), torch.stack(starts), results


@cache
def rounded(statistics: int) -> list[Result]:
    """Return the bfloat16 results of the reference implementation for the updates listed in SINGLE."""
    made = Reference(statistics, "bfloat16")
    results = []
    for step, start in zip(SINGLE, reference(statistics)[1], strict=True):
        fill(made.state, start)
        results.append(made.update(step))
    return results


class Ours:
    """The harness's updates on this rank in one variant: compiled or not, with both views in one batch or separate."""

    def __init__(self, way: str, statistics: int, precision: Precision = "float64", batch: int = BATCH) -> None:
        spec = declared(statistics, precision, batch)
        self.ranks = Ranks.join(batch, statistics)
        state = self._state = initial_state(spec)
        if "recomputed" in way:
            enable_activation_checkpointing(state.networks)
        if "compiled" in way:  # the compiler traces the networks as for a GPU, but generates no kernels
            compile_networks(state, backend="eager")
        elif way == "together":
            state.join_views()
        elif way == "kernels":
            compile_networks(state)
        for weight in state.trained_parameters():
            state.optimizer.state[weight]["momentum"] = torch.zeros_like(weight)
        self._views = [view.to(parameter_dtype(precision)) for view in noise_views(batch * UPDATES)]

    @property
    def state(self) -> list[Tensor]:
        """All tensors that an update changes, in the same order as in `Reference`."""
        networks = self._state.networks
        weights = self._state.trained_parameters()
        momenta = [self._state.optimizer.state[weight]["momentum"] for weight in weights]
        return [*parameters_of(networks), *statistics_of(networks), *momenta]

    def update(self, step: int) -> Result:
        """Make an update."""
        places = torch.from_numpy(self.ranks.plan.positions(step, step + 1)).split(self.ranks.plan.microbatch)
        first, second = self._views
        self._state.step = step
        loss, _ = train_step(self._state, [(first[here], second[here]) for here in places])
        gradient = flat([weight.grad for weight in self._state.trained_parameters() if weight.grad is not None])
        return Result(self.ranks.average(loss), gradient, flat(statistics_of(self._state.networks)))


def after_all(way: str, statistics: int, updates: int = UPDATES, batch: int = BATCH) -> Tensor:
    """Make the first `updates` updates with the harness in float64, and return the state after the last one."""
    ours = Ours(way, statistics, batch=batch)
    for step in range(updates):
        ours.update(step)
    return flat(ours.state)


def single(way: str, statistics: int, precision: Precision, starts: Tensor) -> list[Result]:
    """Make each update listed in SINGLE from the reference's state before it; return the harness's results."""
    ours = Ours(way, statistics, precision)
    results = []
    for step, start in zip(SINGLE, starts, strict=True):
        fill(ours.state, start)
        results.append(ours.update(step))
    return results


def error(found: Tensor, expected: Tensor) -> float:
    return float((found - expected).norm() / expected.norm())


def assert_near(found: list[Result], statistics: int, precision: Precision) -> None:
    """Check that losses, gradients and running statistics are close to the reference's values."""
    if precision == "float32":
        for one, other in zip(found, reference(statistics)[2], strict=True):
            assert error(one.loss, other.loss) < FLOAT32
            assert error(one.gradient, other.gradient) < FLOAT32
            assert error(one.statistics, other.statistics) < FLOAT32
        return
    expected = rounded(statistics)
    for one, other in zip(found, expected, strict=True):
        assert error(one.loss, other.loss) < LOSS
        assert error(one.statistics, other.statistics) < STATISTICS
    ours = torch.cat([one.gradient for one in found])
    theirs = torch.cat([one.gradient for one in expected])
    assert error(ours, theirs) < GRADIENT
    assert float(ours @ theirs / theirs.square().sum()) == pytest.approx(1, abs=ALONG)


def for_each_way(ways: Sequence[str], *in_ci: tuple[str, int]) -> pytest.MarkDecorator:
    """Let a test use every variant of an update with one group of images per update and with two."""
    cases = itertools.product(ways, (BATCH, BATCH // 2))
    return pytest.mark.parametrize(("way", "statistics"), soak_except(cases, *in_ci))


@pytest.mark.slow
@for_each_way(WAYS, (ENDS[0], BATCH // 2), (ENDS[1], BATCH))
def test_every_variant_on_one_process(way: str, statistics: int) -> None:
    expected = reference(statistics)[0]
    torch.testing.assert_close(after_all(way, statistics), expected, rtol=TOLERANCE, atol=TOLERANCE)


@pytest.mark.soak
@pytest.mark.timeout(1800)
def test_generated_kernels() -> None:
    """Check the update with the whole compiler that GPUs use, which here generates its kernels in C++."""
    torch.testing.assert_close(after_all("kernels", BATCH), reference(BATCH)[0], rtol=TOLERANCE, atol=TOLERANCE)


@pytest.mark.slow
@for_each_way(["together", *ENDS], ("together", BATCH))
@pytest.mark.parametrize("precision", ["float32", "bfloat16"])
def test_variants_in_lower_precision(way: str, precision: Precision, statistics: int) -> None:
    """Check single updates in float32 and bfloat16, each started from a float64 state of the reference."""
    assert_near(single(way, statistics, precision, reference(statistics)[1]), statistics, precision)


def _work(_rank: int, way: str, shapes: Sequence[tuple[int, int]]) -> list[Tensor]:
    return [after_all(way, statistics, batch=batch) for batch, statistics in shapes]


# CI compares two processes with one in test_distributed.py, and compiles a small network on them in test_norm.py.
@pytest.mark.soak
@pytest.mark.parametrize(("way", "shapes"), [(ENDS[0], SHARED), (ENDS[1], SHARED[:1]), (ENDS[1], SHARED[1:])])
def test_updates_on_two_processes(way: str, shapes: Sequence[tuple[int, int]]) -> None:
    """Check updates on two processes that compute batch-norm statistics together or separately."""
    for found in run_on_two_ranks(_work, way, shapes):
        for (batch, statistics), state in zip(shapes, found, strict=True):
            torch.testing.assert_close(state, reference(statistics, batch)[0], rtol=TOLERANCE, atol=TOLERANCE)


def _single(_rank: int, way: str, precision: Precision, starts: dict[int, Tensor]) -> dict[int, list[Result]]:
    return {statistics: single(way, statistics, precision, start) for statistics, start in starts.items()}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("way", "precision"),
    soak_except(itertools.product(["apart", "compiled"], ["float32", "bfloat16"]), ("apart", "bfloat16")),
)
def test_updates_on_two_processes_in_lower_precision(way: str, precision: Precision) -> None:
    starts = {statistics: reference(statistics)[1] for statistics in (BATCH, BATCH // 2)}
    for found in run_on_two_ranks(_single, way, precision, starts):
        for statistics, results in found.items():
            assert_near(results, statistics, precision)
