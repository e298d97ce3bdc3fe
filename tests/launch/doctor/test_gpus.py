"""Test the check of GPUs."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import torch

from harness.core import gpu_driver
from harness.launch.doctor.gpus import GpuReport, WorkingGpu, check_gpus, probe_gpus

H200 = WorkingGpu(name="NVIDIA H200", memory_bytes=150 * 10**9, free_bytes=149 * 10**9)
WELL = GpuReport(driver="570.86.15", build="13.0", gpus=(H200, H200), nccl="2.28.9", modes=("Default",))


def test_gpus_that_work() -> None:
    """Check that `harness doctor` reports working GPUs on one line, with their names, memory and software versions."""
    found = check_gpus("a100", WELL)
    assert found.state == "ok"
    assert found.found == ("NVIDIA H200 (150 GB), NVIDIA H200 (150 GB); driver 570.86.15, CUDA 13.0, NCCL 2.28.9")


@pytest.mark.parametrize(
    ("seen", "printed"),
    [
        (replace(WELL, gpus=(H200, replace(H200, free_bytes=3 * 10**9))), "GPU 1 has only 3 GB of free memory"),
        (replace(WELL, modes=("Default", "Exclusive_Process")), "compute mode Default, Exclusive_Process"),
        (replace(WELL, nccl=None), "one run cannot use several GPUs"),
    ],
)
def test_gpus_with_a_fault(seen: GpuReport, printed: str) -> None:
    """Check that `harness doctor` warns of GPUs on which runs would fail later, and names a remedy."""
    found = check_gpus("a100", seen)
    assert (found.state, bool(found.remedy)) == ("warn", True)
    assert printed in found.found


def test_a_missing_compiler() -> None:
    """Check that `harness doctor` only warns if no C compiler is found: training works without it, but more slowly."""
    found = check_gpus("a100", replace(WELL, kernels="Failed to find C compiler."))
    assert (found.state, "gcc" in found.remedy) == ("warn", True)
    assert "Failed to find C compiler." in found.found


@pytest.mark.slow
def test_a_kernel_is_compiled(tmp_path: Path) -> None:
    """Check that `find_compile_error` really compiles a kernel: without a compiler, it must report a problem."""
    code = "import torch; from harness.core import devices; print(devices.find_compile_error(torch.device('cpu')))"
    environment = {**os.environ, "CXX": str(tmp_path / "none"), "TORCHINDUCTOR_CACHE_DIR": str(tmp_path / "cache")}
    told = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    assert "ompiler" in told.stdout


def test_one_gpu_needs_no_nccl() -> None:
    """Check that `harness doctor` does not require NCCL on a machine with a single GPU."""
    assert check_gpus("a100", replace(WELL, gpus=(H200,), nccl=None)).state == "ok"


def test_a_missing_gpu() -> None:
    """Check that `harness doctor` warns of a missing GPU only for profiles that need one."""
    none = GpuReport(driver=None, build="13.0", problem="Found no NVIDIA driver on your system.")
    assert check_gpus("cpu", none).state == "ok"
    assert check_gpus("a100", none).state == "warn"
    assert "planned for a100 GPUs" in check_gpus("a100", none).found


@pytest.mark.parametrize(("build", "remedy"), [("13.0", "a driver for CUDA 13.0"), (None, "installs torch with CUDA")])
def test_a_driver_that_torch_cannot_use(build: str | None, remedy: str) -> None:
    """Check that a GPU driver that torch cannot use is always a failure: training would silently use the CPU."""
    found = check_gpus(
        "cpu", GpuReport(driver="470.57", build=build, problem="The NVIDIA driver is too old (found 11040).")
    )
    assert found.state == "fail"
    assert "driver 470.57 is installed" in found.found
    assert "too old" in found.found
    assert remedy in found.remedy


def test_all_gpus_are_tried() -> None:
    """Check that all GPUs that torch counts have been tested, and that a reason is given if there is no GPU."""
    seen = probe_gpus()
    assert len(seen.gpus) == torch.cuda.device_count()
    assert bool(seen.gpus) != bool(seen.problem)
    assert seen.build == torch.version.cuda


def test_the_drivers_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the driver's version is read from the kernel module, but not if the user has hidden all GPUs."""
    words = "NVRM version: NVIDIA UNIX x86_64 Kernel Module  570.86.15  Thu Jan 23 03:08:34 UTC 2025"
    (tmp_path / "version").write_text(f"{words}\nGCC version: 12.2.0\n")
    monkeypatch.setattr(gpu_driver, "DRIVER_VERSION_FILE", tmp_path / "version")
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    assert probe_gpus().driver == "570.86.15"
    if not torch.cuda.is_available():
        assert check_gpus("cpu", probe_gpus()).state == "fail"
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert probe_gpus().driver is None
