"""Compile the network of an evaluation only if a trial shows that this changes nothing but the rounding.

harness/execution/compile_check.py uses the same tolerances for the whole updates of a pretraining.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

import torch
from torch import Tensor, nn

from harness.core.atomic_write import write_atomically
from harness.core.storage_failures import shared_path_exists
from harness.models.encoder import Encoder
from harness.models.norm import copy_network
from harness.models.resnet import set_residual_scales
from harness.specs.base import Precision
from harness.training.compilation import Backend, CompileOptions, compile_blocks, forget_other_forms
from harness.training.distributed import gather_objects, world_and_rank
from harness.training.loss_scaling import MIN_SCALE
from harness.training.precision import autocast_networks, prepare_device

T = TypeVar("T")
# The largest differences that rounding may cause between two computations of the same gradient or representation.
# Each difference is relative to the length of the gradient; a wrong gradient differs by about its whole length.
ROUNDING_TOLERANCES: dict[Precision, float] = {
    "float64": 1e-9,
    "float32": 1e-2,
    "tf32": 0.2,
    "bfloat16": 0.5,
    "float16": 0.2,
}
DAMPED_RESIDUAL_SCALE = 0.1
# Scales and biases are so small a part of the whole gradient that they must be compared one by one. In the precisions
# that are not listed here, rounding changes a single tensor too much for that, so tensors are compared in float32.
FULL_PRECISIONS = ("float32", "float64")
TENSOR_TOLERANCE = 0.1  # relative to the tensor's length; a wrong sign gives 2, and a missing gradient 1
# The gradient of a bias in front of a batch norm is 0, apart from rounding. The entries of a tensor therefore count as
# at least this fraction of a typical entry of the whole gradient.
LEAST_RELATIVE_SIZE = 1e-3
# In float16, the gradient of a mean over many outputs would be rounded to 0. The trial of a fine-tuning multiplies it
# by this scale, which is halved until nothing overflows.
LARGEST_TRIAL_SCALE = 2.0**16


class SharedTrialError(RuntimeError):
    """Raised if a trial of compiled code fails in one of several processes; the next attempt does not compile."""


def run_shared_trial(trial: Callable[[], T], options: CompileOptions) -> list[T]:
    """Return each rank's result of a trial in which the ranks exchange data; none if it fails in the only process.

    One of several ranks cannot tell the others that it has failed: they wait in a collective of the trial, which its
    next collective would not match. It therefore leaves the error for the next attempt, and raises SharedTrialError.
    """
    try:
        own = trial()
    except torch.distributed.DistError:  # a lost rank says nothing about the compiler
        raise
    except Exception as error:  # the compiler may fail in many ways, and memory may be too small
        reason, (world, rank) = f"{type(error).__name__}: {error}".partition("\n")[0], world_and_rank()
        if world == 1:
            options.note(f"updates are not compiled, because a trial failed ({reason})")
            return []
        problem = f"the trial of compiled updates failed on rank {rank} ({reason})"
        if not shared_path_exists(
            options.failure_file
        ):  # the other ranks may fail later, only because this one has gone
            write_atomically(options.failure_file, f"{problem}; delete this file to try again\n".encode())
        raise SharedTrialError(f"{problem}; the next attempt runs uncompiled") from error
    return gather_objects(own)


@contextmanager
def without_tf32(precision: Precision, device: torch.device) -> Iterator[None]:
    """Return a context with torch's settings for float32, in a run that otherwise computes in `precision`."""
    prepare_device("float32", device)
    try:
        yield
    finally:
        prepare_device(precision, device)


def worst_tensor_distance(actual: Sequence[Tensor], expected: Sequence[Tensor]) -> float:
    """Return the largest distance between two gradients of the same parameter, relative to the expected length."""
    typical = torch.cat([tensor.flatten() for tensor in expected]).square().mean().sqrt()
    least = (LEAST_RELATIVE_SIZE * typical).clamp_min(torch.finfo(typical.dtype).tiny)
    distances = [
        (one - other).norm() / torch.maximum(other.norm(), least * other.numel() ** 0.5)
        for one, other in zip(actual, expected, strict=True)
    ]
    return float(torch.stack(distances).max())


def damp_residuals(networks: Iterable[nn.Module]) -> None:
    """Set the scale of each residual block's last norm, in copies of networks whose gradients are to be compared.

    A deep ResNet with its initial weights amplifies rounding errors so much that two correct gradients in bfloat16 have
    almost nothing in common. With small residuals, the same kernels give gradients that can be compared. A scale of 0
    would hide faults, because the rest of its block would get no gradient.
    """
    for network in networks:
        set_residual_scales(network, DAMPED_RESIDUAL_SCALE)


@torch.no_grad()
def compile_encoder(encoder: Encoder, view: Tensor, precision: Precision, options: CompileOptions) -> Encoder:
    """Return a compiled copy of a frozen encoder; if its output differs on any rank, note it and return the encoder."""
    forget_other_forms(("frozen", repr(encoder), view.shape, precision))
    fast = copy_network(encoder)
    compile_blocks(fast, options.backend)
    if options.requested:
        return fast
    with autocast_networks(precision, view.device):
        plain = encoder(view).float()
        try:  # a frozen encoder exchanges no data, so a rank can fail alone
            own = _describe_distance(_distance(fast(view).float(), plain), ROUNDING_TOLERANCES[precision])
        except Exception as error:  # the compiler may raise many types of errors
            own = f"cannot be compiled ({type(error).__name__})"
    fault = next(filter(None, gather_objects(own)), None)
    if fault is None:
        return fast
    options.note(f"the encoder {fault}; it runs uncompiled, which is slower")
    return encoder


def compile_for_training(network: nn.Module, view: Tensor, precision: Precision, options: CompileOptions) -> None:
    """Compile a network for training; if compilation changes the gradient for `view`, note it and do not compile.

    The comparison uses copies of the network, so it changes neither running statistics nor gradients. All processes
    must call this function at the same time, because they share batch statistics.
    """
    forget_other_forms(("trained", repr(network), view.shape, precision))
    if not options.requested:
        faults = run_shared_trial(lambda: _find_gradient_fault(network, view, precision, options.backend), options)
        if fault := next(filter(None, faults), None):
            options.note(f"the network {fault}; it runs uncompiled, which is slower")
        if fault or not faults:
            return
    compile_blocks(network, options.backend)


def _find_gradient_fault(network: nn.Module, view: Tensor, precision: Precision, backend: Backend) -> str | None:
    """Return how the gradient of a compiled copy of the network is wrong; None if only its rounding differs."""
    slow, fast = copy_network(network), copy_network(network)
    damp_residuals([slow, fast])
    compile_blocks(fast, backend)
    scale = LARGEST_TRIAL_SCALE if precision == "float16" else 1.0
    while True:
        actual, expected = (_gradients(one, view, precision, scale) for one in (fast, slow))
        whole = _distance(torch.cat(actual), torch.cat(expected))
        # the ranks share batch statistics, so all repeat the passes if one must
        if precision != "float16" or scale <= MIN_SCALE or all(gather_objects(math.isfinite(whole))):
            break
        scale /= 2
    if precision not in FULL_PRECISIONS:
        with without_tf32(precision, view.device):  # float32 needs twice the memory for each image
            actual, expected = (_gradients(one, view[: max(2, len(view) // 2)], "float32") for one in (fast, slow))
    worst = worst_tensor_distance(actual, expected)
    return _describe_distance(whole, ROUNDING_TOLERANCES[precision]) or _describe_distance(worst, TENSOR_TOLERANCE)


def _gradients(network: nn.Module, view: Tensor, precision: Precision, scale: float = 1.0) -> list[Tensor]:
    """Return each parameter's gradient of `scale` times the mean squared output of a network for `view`."""
    network.zero_grad()
    torch.manual_seed(0)  # both copies must drop the same values
    with autocast_networks(precision, view.device):
        output = network(view)
    (scale * output.float().square().mean()).backward()
    return [p.grad.flatten().float() for p in network.parameters() if p.grad is not None]


def _distance(actual: Tensor, expected: Tensor) -> float:
    return float((actual - expected).norm() / expected.norm())


def _describe_distance(distance: float, tolerance: float) -> str | None:
    """Return the fault of a compiled result; None if its distance is within the tolerance, which NaN is not."""
    return None if distance <= tolerance else f"is off by {distance:.2g} (relative error) when compiled"
