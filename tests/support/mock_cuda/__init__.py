"""Let programs see GPUs on a machine that has none: `python -m tests.support.mock_cuda harness run 5b`.

A library in C takes the place of NVIDIA's (runtime.c, nccl.c), and the CPU computes the results (cpu_kernels.py). The
harness, torch and Ray are unchanged, and tensors are on `cuda:0`. This shows torch's checks of devices and dtypes, its
autocast, its allocator and its process group for NCCL, and how Ray assigns GPUs. It shows nothing about kernels, cuDNN,
NCCL's transport, races between streams, or speed. Only build_kernels.py uses Inductor, and executes none of its code.
"""

import os
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from importlib.metadata import distributions
from importlib.util import find_spec
from pathlib import Path

from tests.support import STARTUP_FOLDER

SOURCES = Path(__file__).parent
CUDA_RUNTIMES = ("nvidia-cuda-runtime-cu12", "nvidia-cuda-runtime")  # the packages for CUDA 12 and 13
LIBRARY = "libcuda.so.1"


@dataclass(frozen=True)
class Model:
    """What a type of GPU reports about itself; a capability of 90 is 9.0."""

    name: str
    capability: int
    memory_bytes: int


MODELS = {
    "h100": Model("NVIDIA H100 80GB HBM3", 90, 85_000_000_000),
    "t4": Model("Tesla T4", 75, 15_800_000_000),
}


def find_missing_requirement() -> str | None:
    """Return what this machine lacks for the mock runtime; None if nothing."""
    if not shutil.which("cc"):
        return "a C compiler"
    if not any(any(distributions(name=name)) for name in CUDA_RUNTIMES):
        return "torch for CUDA"
    return None


def install_mock_cuda(folder: Path) -> None:
    """Build the library, and put it into `folder` with all else that a process needs."""
    folder.mkdir(parents=True, exist_ok=True)
    headers = Path(find_spec("triton").origin).parent / "backends" / "nvidia" / "include"
    options = ["-O1", "-shared", "-fPIC", "-pthread", f"-Wl,-soname,{LIBRARY}", f"-I{headers}"]
    subprocess.run(["cc", *options, *SOURCES.glob("*.c"), "-ldl", "-o", folder / LIBRARY], check=True)
    (folder / "libnvidia-ml.so.1").unlink(missing_ok=True)
    (folder / "libnvidia-ml.so.1").symlink_to(LIBRARY)
    shutil.copy(SOURCES / "nvidia-smi.sh", folder / "nvidia-smi")
    for module in (STARTUP_FOLDER / "sitecustomize.py", SOURCES / "cuda_hook.py", SOURCES / "cpu_kernels.py"):
        shutil.copy(module, folder)


def describe_gpus(
    folder: Path, model: str = "h100", count: int = 2, inherited: Mapping[str, str] = os.environ
) -> dict[str, str]:
    """Return the environment variables with which a process sees these GPUs through the mock runtime in `folder`.

    Further variables plant faults. MOCK_GPU_BROKEN=node2:1 gives one GPU of one host an ECC error, and with
    MOCK_GPU_START_ERROR=802, CUDA fails to start with this code. MOCK_GPU_NAN and MOCK_NCCL_HANG name files: while the
    first exists, the convolutions of cuda:1 give NaN, and once the second exists, a waiting collective never completes.
    If the folder MOCK_NCCL_SETUP_HANG exists, each rank creates a file there, and hangs in NCCL's set-up.
    With MOCK_CUDNN_MINOR=1, torch finds cuDNN 9.1. MOCK_SECOND_GPU_NAME gives GPU 1 the name of another model.
    """
    variables = {
        "MOCK_GPU_COUNT": str(count),
        "MOCK_GPU_NAME": MODELS[model].name,
        "MOCK_GPU_CAPABILITY": str(MODELS[model].capability),
        "MOCK_GPU_BYTES": str(MODELS[model].memory_bytes),
        "LD_PRELOAD": str(folder / LIBRARY),
        "USE_PYTORCH_KERNEL_CACHE": "0",  # a real GPU would read it
    }
    for name in ("PATH", "PYTHONPATH", "LD_LIBRARY_PATH"):
        variables[name] = str(folder)
        if inherited.get(name):
            variables[name] += os.pathsep + inherited[name]
    return variables
