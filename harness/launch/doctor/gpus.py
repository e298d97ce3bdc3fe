"""Check whether torch can compute on the GPUs of a machine."""

from __future__ import annotations

from dataclasses import dataclass

from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.core.errors import first_line
from harness.core.gpu_driver import read_driver_version, suggest_gpu_remedy
from harness.launch.gpus import query_nvidia_smi

MIN_FREE_FRACTION = 0.8  # if less than this fraction of a GPU's memory is free, another process is using the GPU


@dataclass(frozen=True, kw_only=True)
class WorkingGpu:
    """A GPU on which a small test computation has succeeded."""

    name: str
    memory_bytes: int
    free_bytes: int


@dataclass(frozen=True, kw_only=True)
class GpuReport:
    """The facts that torch and the NVIDIA driver report about the GPUs of a machine.

    driver: version of the NVIDIA driver; None if there is no driver.
    build: the CUDA version for which torch was built.
    modes: compute modes of the GPUs.
    problem: the reason why torch finds no GPU, or cannot compute on one.
    kernels: the reason why torch cannot compile kernels for the GPUs.
    """

    driver: str | None
    build: str | None
    gpus: tuple[WorkingGpu, ...] = ()
    nccl: str | None = None
    modes: tuple[str, ...] = ()
    problem: str | None = None
    kernels: str | None = None


def probe_gpus() -> GpuReport:
    """Return a report on the GPUs of this machine, after a small test computation on each."""
    import torch  # noqa: PLC0415  # importing torch takes seconds

    from harness.core.devices import find_compile_error  # noqa: PLC0415  # imports torch

    driver, build = read_driver_version(), torch.version.cuda
    try:
        torch.cuda.init()
        gpus = tuple(_probe_gpu(number) for number in range(torch.cuda.device_count()))
    except (RuntimeError, AssertionError) as error:  # torch raises an AssertionError if it was built without CUDA
        return GpuReport(driver=driver, build=build, problem=first_line(error))
    nccl = ".".join(map(str, torch.cuda.nccl.version())) if torch.distributed.is_nccl_available() else None
    kernels = find_compile_error(torch.device("cuda", 0)) if gpus else None
    modes = tuple(sorted(set(query_nvidia_smi("compute_mode") or ())))
    return GpuReport(driver=driver, build=build, gpus=gpus, nccl=nccl, modes=modes, kernels=kernels)


def check_gpus(machine: str, report: GpuReport) -> CheckResult:
    """Return the result of the GPU check.

    `machine` is the type of GPU or CPU for which the runs are planned.
    """
    if not report.gpus:
        return _check_without_gpus(machine, report)
    each = ", ".join(f"{gpu.name} ({gpu.memory_bytes / 1e9:.0f} GB)" for gpu in report.gpus)
    summary = f"{each}; driver {report.driver}, CUDA {report.build}, NCCL {report.nccl}"
    if report.kernels is not None:
        from harness.core.devices import COMPILER_REMEDY  # noqa: PLC0415  # torch is imported by now

        slower = f"{summary}; training is slower because kernels cannot be compiled: {report.kernels}"
        return warn_result("gpus", slower, COMPILER_REMEDY)
    for number, gpu in enumerate(report.gpus):
        if gpu.free_bytes < MIN_FREE_FRACTION * gpu.memory_bytes:
            used = f"{summary}; GPU {number} has only {gpu.free_bytes / 1e9:.0f} GB of free memory"
            return warn_result("gpus", used, "`nvidia-smi` lists the processes that use the rest")
    if any(mode != "Default" for mode in report.modes):
        remedy = "`nvidia-smi --compute-mode=DEFAULT`, or HARNESS_GPU_SHARE=1"
        return warn_result(
            "gpus", f"{summary}; compute mode {', '.join(report.modes)}: runs cannot share a GPU", remedy
        )
    if report.nccl is None and len(report.gpus) > 1:
        return warn_result(
            "gpus", f"{summary}: one run cannot use several GPUs", "install the locked torch, which has NCCL"
        )
    return ok_result("gpus", summary)


def _check_without_gpus(machine: str, report: GpuReport) -> CheckResult:
    if report.driver is not None:
        summary = (
            f"driver {report.driver} is installed, but torch for CUDA {report.build} cannot use it: {report.problem}"
        )
        remedy = suggest_gpu_remedy(report.driver, report.build)
        return fail_result("gpus", summary, f"{remedy}, or set CUDA_VISIBLE_DEVICES='' to train on the CPU")
    if machine == "cpu":
        return ok_result("gpus", "none found and none required: runs train on the CPU")
    remedy = "set RAY_ADDRESS to a cluster with GPUs; `harness plan` estimates how long the runs take"
    return warn_result(
        "gpus", f"none found, but the profile is planned for {machine} GPUs: runs train on the CPU", remedy
    )


def _probe_gpu(number: int) -> WorkingGpu:
    import torch  # noqa: PLC0415

    free, memory = torch.cuda.mem_get_info(number)
    if torch.ones(2, device=f"cuda:{number}").sum().item() != 2:
        raise RuntimeError(f"GPU {number} computed 1 + 1 incorrectly")
    return WorkingGpu(name=torch.cuda.get_device_name(number), memory_bytes=memory, free_bytes=free)
