"""Find out what the device for training can do, so that other modules need not distinguish types of devices."""

import functools
import math
import os
import platform
import re
import shutil
import sysconfig
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from harness.core.errors import CPU_BUILD_REMEDY, ConfigError, first_line

ALIGNMENT_BYTES = 8  # a tensor of any dtype may start at a memory address that is a multiple of this number of bytes
COMPILER_REMEDY = "install a C compiler and Python's headers on the machine with the GPU (Ubuntu: gcc python3.14-dev)"
FABRIC_REMEDY = "use another node, or ask an administrator to start nvidia-fabricmanager on this one"
CUDNN_REMEDY = "torch brings its own cuDNN, so remove the other from LD_LIBRARY_PATH, as with `module unload cudnn`"
SELF_TEST_TOLERANCE = 0.25  # in standard deviations of the output; rounding to bfloat16 causes errors of up to 0.03
DRIVER_VERSION_FILE = Path("/proc/driver/nvidia/version")
GPU_IN_USE = re.compile("out of memory|ALLOC|busy or unavailable")  # in errors of CUDA, cuBLAS and cuDNN
# the oldest driver for each major version of CUDA, from NVIDIA's table of minor version compatibility
OLDEST_DRIVER = {"12": 525, "13": 580}
CUDA_12_COMMAND = "`HARNESS_TORCH=cuda12 make setup`"


def is_accelerator(device: torch.device) -> bool:
    """Return whether the device is an accelerator with its own memory, rather than the CPU."""
    return device.type != "cpu"


def device_name(device: torch.device) -> str:
    """Return the product name of a GPU, or the type of any other device."""
    return torch.cuda.get_device_name(device) if device.type == "cuda" else device.type


def supports_bfloat16(device: torch.device) -> bool:
    """Return whether the device computes in bfloat16 itself; emulating bfloat16 would be slower than float32."""
    return device.type != "cuda" or torch.cuda.get_device_capability(device) >= (8, 0)


def has_streams(device: torch.device) -> bool:
    """Return whether the device can execute several streams of kernels concurrently."""
    return device.type == "cuda"


def require_gpu(device: str) -> None:
    """Raise ConfigError unless torch can load cuDNN and train on this GPU, and gets the same results as on the CPU.

    Only a computation shows this: torch also finds GPUs that are too old for its kernels. The test changes neither
    torch's settings nor its random state.
    """
    with explain_unusable_gpu():
        torch.ones(1, device=device).item()
        _load_cudnn()
        wrong = _find_wrong_operation(torch.device(device))
    if wrong:
        problem = f"{platform.node()}: GPU {device} failed its self-test, because {wrong} differs from the CPU's"
        raise ConfigError(problem, "exclude this node, and report it to an administrator")


def require_any_gpu() -> None:
    """Raise ConfigError if every GPU of this node fails `require_gpu`; a GPU that another process fills is not judged.

    One broken GPU does not make the others useless, and each run tests the GPUs that it gets.
    """
    count = torch.cuda.device_count()
    for number in range(count):
        try:
            require_gpu(f"cuda:{number}")
        except ConfigError as error:
            if GPU_IN_USE.search(error.problem):
                return
            if number == count - 1:
                raise
        else:
            return


def _load_cudnn() -> None:
    """Raise ConfigError if cuDNN is older than torch needs. Every run asks for the version, but no operator does."""
    try:
        torch.backends.cudnn.version()  # type: ignore[no-untyped-call]
    except RuntimeError as error:
        reason = " ".join(first_line(error).partition(". ")[0].split())
        raise ConfigError(f"{platform.node()}: torch cannot use cuDNN: {reason}", CUDNN_REMEDY) from None


@torch.enable_grad()
def _take_training_step(images: Tensor, weights: Tensor) -> Tensor:
    """Return the weights after one step, whose backward pass loads other parts of cuDNN than a forward pass."""
    weights = weights.detach().requires_grad_()
    hidden = torch.nn.functional.batch_norm(torch.conv2d(images, weights), None, None, training=True)
    loss = torch.conv2d(hidden, weights).square().mean()
    (gradient,) = torch.autograd.grad(loss, weights)
    return weights.detach() - 10 * gradient  # so large that a wrong gradient shows


def _find_wrong_operation(device: torch.device) -> str | None:
    """Compare a few operations with the CPU, also in half precision, which uses other parts of a GPU than float32.

    The first two outputs are large enough to occupy every multiprocessor.
    """
    generator = torch.Generator().manual_seed(0)
    operations: dict[str, tuple[Callable[..., Tensor], list[tuple[int, ...]]]] = {
        "a convolution": (torch.conv2d, [(16, 16, 34, 34), (64, 16, 3, 3)]),
        "a matrix product": (torch.matmul, [(2048, 32), (32, 2048)]),
        "a training step": (_take_training_step, [(4, 16, 12, 12), (16, 16, 3, 3)]),
    }
    half = torch.bfloat16 if supports_bfloat16(device) else torch.float16
    for name, (operation, shapes) in operations.items():
        inputs = [torch.randn(shape, generator=generator) for shape in shapes]
        expected = operation(*inputs)
        tolerance = SELF_TEST_TOLERANCE * float(expected.std())
        for dtype in (torch.float32, half):
            computed = operation(*(tensor.to(device, dtype) for tensor in inputs))
            if not torch.allclose(computed.cpu().float(), expected, rtol=0, atol=tolerance):
                return f"{name} in {str(dtype).removeprefix('torch.')}"
    return None


@contextmanager
def explain_unusable_gpu() -> Iterator[None]:
    """Turn an error in torch's first use of a GPU into a ConfigError with the driver's version and the remedy."""
    try:
        yield
    except (RuntimeError, AssertionError) as error:  # torch raises an AssertionError if it was built without CUDA
        driver = read_driver_version()
        build = torch.version.cuda
        target = f"CUDA {build}" if build else "CPUs only"
        versions = f"driver {driver or 'unknown'}, torch {torch.__version__} for {target}"
        reason = first_line(error).partition(". ")[0]  # the further sentences are torch's own advice
        if code := re.search(r"Error \d+: .*", first_line(error)):  # CUDA's reason follows that advice
            reason = code[0]
        problem = f"{platform.node()}: torch cannot use the GPU ({versions}): {reason}"
        if reason.startswith("Error 802:"):
            raise ConfigError(problem, FABRIC_REMEDY) from None
        raise ConfigError(problem, suggest_gpu_remedy(driver, build)) from None


def read_driver_version() -> str | None:
    """Return the version of the NVIDIA driver; None if there is no driver, or if this process may not see the GPUs."""
    if not DRIVER_VERSION_FILE.exists() or os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return None
    version = re.search(r"\s(\d+\.\d+(\.\d+)?)\s", DRIVER_VERSION_FILE.read_text())
    return version.group(1) if version else "unknown"


def suggest_gpu_remedy(driver: str | None, build: str | None) -> str:
    """Return what to do if torch, built for the CUDA version `build`, cannot compute on a GPU with this driver."""
    has_cuda_12_build = platform.machine() != "aarch64"  # PyPI has none for ARM machines such as the GH200
    if build is None:
        return f"{CPU_BUILD_REMEDY}, or set CUDA_VISIBLE_DEVICES='' to train on the CPU"
    needed = OLDEST_DRIVER.get(build.partition(".")[0])
    if needed is None:
        return f"install a driver for CUDA {build}"
    update = f"install a driver for CUDA {build} ({needed} or later)"
    if driver is None or driver == "unknown":
        return update
    installed = int(driver.partition(".")[0])
    if installed >= needed:
        check = "check with `nvidia-smi` that the GPU works and is free"
        return f"{check}; a V100 needs {CUDA_12_COMMAND}" if has_cuda_12_build else check
    if installed >= OLDEST_DRIVER["12"] and has_cuda_12_build:
        return f"run {CUDA_12_COMMAND}, which installs a torch build for this driver, or {update}"
    return update


def can_compile_kernels(device: torch.device) -> bool:
    """Return whether torch.compile can create Triton kernels for the device."""
    return device.type == "cuda" and compiler_warning(device) is None


@functools.cache
def compiler_warning(device: torch.device) -> str | None:
    """Return what this machine lacks to compile GPU kernels, and what to do; None if nothing, or without a GPU."""
    if device.type != "cuda":
        return None
    missing = find_missing_compiler()
    if missing is None:
        return None
    return f"{platform.node()} lacks {missing}; {COMPILER_REMEDY}"


def find_missing_compiler() -> str | None:
    """Return the first missing thing with which Triton builds the launcher of a kernel."""
    if not (os.environ.get("CC") or shutil.which("gcc") or shutil.which("clang")):
        return "a C compiler"
    if not (Path(sysconfig.get_path("include", "posix_prefix")) / "Python.h").exists():
        return "Python's headers"
    return None


def copy_arrays_to_device(arrays: Mapping[str, NDArray[Any]], device: torch.device) -> dict[str, Tensor]:
    """Return arrays as tensors on a device, copied in a single transfer that does not block the host."""
    if device.type == "cpu":
        return {name: torch.from_numpy(array) for name, array in arrays.items()}
    places = {}
    size = 0
    for name, array in arrays.items():
        places[name] = slice(size, size + array.nbytes)
        size += math.ceil(array.nbytes / ALIGNMENT_BYTES) * ALIGNMENT_BYTES

    packed = allocate_host_tensor((size,), torch.uint8)
    for name, array in arrays.items():
        packed.numpy()[places[name]] = np.ascontiguousarray(array).reshape(-1).view(np.uint8)
    on_device = packed.to(device, non_blocking=True)

    tensors = {}
    for name, array in arrays.items():
        dtype = torch.from_numpy(array[:0]).dtype
        tensors[name] = on_device[places[name]].view(dtype).view(array.shape)
    return tensors


def allocate_host_tensor(shape: tuple[int, ...], dtype: torch.dtype) -> Tensor:
    """Allocate CPU memory for data that an accelerator will copy.

    If there is an accelerator, the memory is page-locked, so that the accelerator can copy from it while the CPU
    continues.
    """
    return torch.empty(shape, dtype=dtype, pin_memory=can_pin_memory())


def can_pin_memory() -> bool:
    """Return whether torch can allocate page-locked memory."""
    return torch.cuda.is_available()


def current_gpu() -> int | None:
    """Return the number of the GPU that the calling thread uses; None if this process uses no GPU."""
    return torch.cuda.current_device() if _on_cuda() else None


def peak_memory_bytes() -> int | None:
    """Return the peak GPU memory of this process since `reset_peak_memory`; None without a GPU."""
    return torch.cuda.max_memory_allocated() if _on_cuda() else None


def reset_peak_memory() -> None:
    """Restart the measurement of the peak memory, which `peak_memory_bytes` returns."""
    if _on_cuda():
        torch.cuda.reset_peak_memory_stats()


def wait_for_gpu() -> None:
    """Wait until the GPU, if this process uses one, has finished all work that it was given."""
    if _on_cuda():
        torch.cuda.synchronize()


def _on_cuda() -> bool:
    return bool(torch.cuda.is_initialized())  # type: ignore[no-untyped-call]
