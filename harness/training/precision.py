"""Define the precisions of a run, mixed precision among them, and apply the torch settings that each of them needs.

float32    everything is computed in single precision
tf32       a GPU's tensor cores compute matrix products and convolutions, for which they read 10 bits of the mantissa
bfloat16   networks compute in bfloat16; parameters, optimizer, target, statistics and losses are float32
float16    like bfloat16, for GPUs without it, such as T4 and V100; its narrow range requires a scaled loss
float64    everything is computed in double precision, for tests of correctness
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext

import torch
from torch import Tensor, nn
from torch.optim import Optimizer as TorchOptimizer

from harness.core.devices import supports_bfloat16
from harness.core.errors import ConfigError
from harness.models.norm import BatchNorm
from harness.specs.base import FLOAT16_REMEDY, Precision, Spec

M_TRIM_THRESHOLD, M_MMAP_MAX = -1, -4  # the values of these constants in the C header malloc.h
HALF_DTYPES: dict[Precision, torch.dtype] = {"bfloat16": torch.bfloat16, "float16": torch.float16}

# GradScaler starts at 2^16, and loses the first steps until the scale fits; a short fine-tuning has none to spare
INITIAL_SCALE = 2.0**12
GROWTH_INTERVAL = 1000  # the scale is doubled after this many steps without an overflow, and halved after each one
MIN_SCALE = 2.0**-24  # gradients that overflow even at this scale belong to a training run that has diverged


def parameter_dtype(precision: Precision) -> torch.dtype:
    """Return the dtype of a network's parameters, which is also used for all computations outside the networks."""
    return torch.float64 if precision == "float64" else torch.float32


def autocast_networks(precision: Precision, device: torch.device) -> AbstractContextManager[object]:
    """Return a context in which networks compute in the given precision.

    The backward pass uses the same precision as the forward pass.
    """
    return torch.autocast(device.type, HALF_DTYPES[precision]) if precision in HALF_DTYPES else nullcontext()


def forward_in_precision(network: nn.Module, view: Tensor, precision: Precision) -> Tensor:
    """Return a network's output for a batch of images, computed in `precision` and converted to the images' dtype."""
    with autocast_networks(precision, view.device):
        output: Tensor = network(view)
    return output.to(view.dtype)


def run_precision(spec: Spec) -> Precision:
    """Return the precision of a run; if its spec has no such setting, the precision is float32."""
    return getattr(spec, "precision", "float32")


def prepare_device(precision: Precision, device: torch.device) -> None:
    """Apply the torch settings for a precision to the whole process.

    Raise ConfigError if the device does not support the precision.
    """
    if precision == "bfloat16" and not supports_bfloat16(device):
        raise ConfigError(f"{device}: this GPU does not support bfloat16; {FLOAT16_REMEDY}")
    torch.backends.cuda.matmul.allow_tf32 = precision == "tf32"
    torch.backends.cudnn.allow_tf32 = precision == "tf32"
    # search for the fastest kernels once, which is worthwhile because all batches have the same size
    torch.backends.cudnn.benchmark = True
    if device.type == "cpu":
        keep_freed_memory()


def keep_freed_memory() -> None:
    """Make the C library keep memory that was freed, because every step needs the same amount of memory again.

    Getting new memory from the operating system takes at least a twentieth of the time of a step. C libraries
    without `mallopt` are left unchanged.
    """
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(M_MMAP_MAX, 0)
        mallopt(M_TRIM_THRESHOLD, 2**31 - 1)


class LossScaler:
    """Scales the loss in float16, so that small gradients are not rounded to 0, and undoes steps that overflow.

    The rule and the two kernels are those of torch's GradScaler. That class is not used, because for LARS and for any
    other optimizer that is not fused, it makes the CPU wait for the GPU in every step, to learn whether to skip the
    step. Here, the scale and the counts by which it changes stay on the device.
    """

    def __init__(self, device: torch.device) -> None:
        self.scale = torch.full((), INITIAL_SCALE, dtype=torch.float32, device=device)
        self.good_updates = torch.zeros((), dtype=torch.int32, device=device)  # since the scale last changed
        self.skipped_updates = torch.zeros((), dtype=torch.int32, device=device)
        self.overflow = torch.zeros((), dtype=torch.bool, device=device)  # in the last step

    @contextmanager
    def undo_on_overflow(self, optimizer: TorchOptimizer, norms: Sequence[BatchNorm]) -> Iterator[None]:
        """Divide the gradients by the scale; if one is not finite, undo the step inside the `with` block.

        Weights, the optimizer's moments and running statistics then get their old values back. The gradients must
        already be averaged over the processes: an overflow in one has then reached all, and all decide alike.
        """
        weights = []
        for group in optimizer.param_groups:
            weights += [weight for weight in group["params"] if weight.grad is not None]
        gradients = [weight.grad for weight in weights if weight.grad is not None]
        found = torch.zeros_like(self.scale)
        torch._amp_foreach_non_finite_check_and_unscale_(gradients, found, self.scale.reciprocal())
        statistics = []
        for layer in norms:
            statistics += [layer.running_mean, layer.running_var]
        with torch.no_grad():
            changing = [*weights, *statistics, *_list_moments(optimizer)]
            copies = torch._foreach_mul(changing, 1.0)  # a few kernels, where `clone` would need one for each tensor
        before = {id(tensor): copy for tensor, copy in zip(changing, copies, strict=True)}

        yield

        overflow = found.bool()
        zero = torch.zeros_like(found)
        with torch.no_grad():
            for tensor in (*weights, *statistics, *_list_moments(optimizer)):
                # moments that the optimizer has only just created go back to 0
                torch.where(overflow, before.get(id(tensor), zero), tensor, out=tensor)
        self.overflow = overflow
        self.skipped_updates += overflow
        torch._amp_update_scale_(self.scale, self.good_updates, found, 2.0, 0.5, GROWTH_INTERVAL)

    @contextmanager
    def keep_buffers_on_overflow(self, list_buffers: Callable[[], dict[str, Tensor]]) -> Iterator[None]:
        """Undo what the `with` block does to a method's buffers, if the last step was undone.

        The outputs of such a step may not be finite, and would stay in a queue or a centre. The buffers are listed
        again afterwards, because the block may assign new tensors to their names.
        """
        before = {name: buffer.clone() for name, buffer in list_buffers().items()}
        yield
        for name, buffer in list_buffers().items():
            buffer.copy_(torch.where(self.overflow, before[name], buffer))

    def metrics(self) -> dict[str, float]:
        """Return the scale and the number of steps that were undone, for which the CPU waits for the device."""
        return {"loss_scale": float(self.scale), "skipped_updates": float(self.skipped_updates)}

    def state_dict(self) -> dict[str, float]:
        return self.metrics() | {"good_updates": float(self.good_updates)}

    def load_state_dict(self, state: dict[str, float]) -> None:
        self.scale.fill_(state["loss_scale"])
        self.good_updates.fill_(int(state["good_updates"]))
        self.skipped_updates.fill_(int(state["skipped_updates"]))


def _list_moments(optimizer: TorchOptimizer) -> list[Tensor]:
    """Return the optimizer's averages of gradients; Adam's `step` is on the CPU, and counts undone steps too."""
    moments = []
    for state in optimizer.state.values():
        moments += [tensor for name, tensor in state.items() if name != "step"]
    return moments
