"""Define the precisions of a run, mixed precision among them, and apply the torch settings that each of them needs.

float32    everything is computed in single precision
tf32       a GPU's tensor cores compute matrix products and convolutions, for which they read 10 bits of the mantissa
bfloat16   networks compute in bfloat16; parameters, optimizer, target, statistics and losses are float32
float16    like bfloat16, for GPUs without it, such as T4 and V100; its narrow range requires a scaled loss
float64    everything is computed in double precision, for tests of correctness
"""

import ctypes
from contextlib import AbstractContextManager, nullcontext

import torch
from torch import Tensor, nn
from torch.amp.grad_scaler import GradScaler

from harness.core.devices import supports_bfloat16
from harness.core.errors import ConfigError
from harness.specs.base import FLOAT16_REMEDY, Precision, Spec

M_TRIM_THRESHOLD, M_MMAP_MAX = -1, -4  # the values of these constants in the C header malloc.h
HALF_DTYPES: dict[Precision, torch.dtype] = {"bfloat16": torch.bfloat16, "float16": torch.float16}

# By default, GradScaler starts at 2^16, and loses the first steps until the scale fits; a short run has none to spare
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


def build_loss_scaler(precision: Precision, device: torch.device) -> GradScaler:
    """Return a GradScaler that is enabled only in float16, where it makes the CPU wait for the GPU in every step."""
    is_needed = precision == "float16"
    return GradScaler(device.type, INITIAL_SCALE, growth_interval=GROWTH_INTERVAL, enabled=is_needed)


def keep_freed_memory() -> None:
    """Make the C library keep memory that was freed, because every step needs the same amount of memory again.

    Getting new memory from the operating system takes at least a twentieth of the time of a step. C libraries
    without `mallopt` are left unchanged. Threads other than the main thread need MALLOC_ARENA_MAX=1 too.
    """
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        mallopt(M_MMAP_MAX, 0)
        mallopt(M_TRIM_THRESHOLD, 2**31 - 1)
