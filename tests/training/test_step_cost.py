"""Check the number of kernels and the memory traffic of an update on a GPU; counting them needs no GPU."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
import torch

from bench.step import MOVED, PHASES
from bench.timing import busy_ms
from harness.launch.machines import find_machine
from tests.support import CHECKOUT

pytestmark = pytest.mark.timeout(900)
# Kernels and gigabytes of a BYOL update with the first version of the training loop, on 1 GPU and on 8 GPUs that share
# batch-norm statistics (ResNet-50, 256 images per GPU, bfloat16).
ONCE_EAGER = {1: (3670, 346), 8: (12_529, 1064)}
# Each batch norm needs one collective for both views: 55 in the forward pass, 55 in the backward pass, and 54 in the
# target network. The exchange of gradients needs one more.
COLLECTIVES = {1: 0, 8: 55 + 54 + 55 + 1}
# 0.85 of the speeds that were calculated from the counts, as fractions of each GPU's peak in bfloat16
COUNTED_FRACTIONS = {"a10": 0.175, "a100": 0.211, "l4": 0.106, "l40s": 0.103, "h100": 0.136, "h200": 0.174}


def reckoned(*options: str) -> dict[str, Any]:
    """Return the counts of `bench/step_cost.py`, run in its own process because it patches torch."""
    command = [sys.executable, "-W", "ignore", "bench/step_cost.py", "--json", *options]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    print(options, done.stdout)
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def roofline_gigabytes(encoder: str, size: int) -> float:
    """Return the memory traffic from which `bench/step.py` calculates the roofline, for 256 images."""
    a_pixel, an_update = MOVED[encoder]
    return (a_pixel * size**2 * 256 + an_update) / 1e9


@pytest.mark.calibrate
@pytest.mark.parametrize("gpus", [1, 8])
def test_cost_of_a_compiled_update(gpus: int) -> None:
    """Check the kernels, the memory traffic and the collectives of a compiled update against upper limits.

    Counting takes minutes, so this test also checks what was derived from the counts for one GPU: the benchmark's
    traffic, and the stored speeds to which the plan's formula is fitted.
    """
    found = reckoned("--gpus", str(gpus))
    assert found["kernels"] <= 1600
    assert found["gigabytes"] <= 300
    assert found["collectives"] <= COLLECTIVES[gpus]
    if gpus == 1:
        assert roofline_gigabytes("resnet50", 224) == pytest.approx(found["gigabytes"], rel=0.02)
        for name, fraction in COUNTED_FRACTIONS.items():
            assert fraction == pytest.approx(0.85 * found[name]["of_peak"], abs=1e-3), name


@pytest.mark.parametrize("name", COUNTED_FRACTIONS)
def test_the_formula_fits_the_stored_counts(name: str) -> None:
    """Check that the two constants of the plan's formula still fit the counted speeds of all six GPUs."""
    machine = find_machine(name, "here")
    assert machine.assumed_tflops / machine.peak_tflops["bf16"] == pytest.approx(COUNTED_FRACTIONS[name], rel=0.02)


@pytest.mark.calibrate
def test_the_benchmark_knows_the_traffic_of_resnet18() -> None:
    assert roofline_gigabytes("resnet18", 96) == pytest.approx(reckoned("--profile", "cifar10")["gigabytes"], rel=0.02)


@pytest.mark.calibrate
@pytest.mark.parametrize("gpus", ONCE_EAGER)
def test_cost_of_an_uncompiled_update(gpus: int) -> None:
    """Check that an uncompiled update costs no more than the first version of the training loop did."""
    found, (kernels, gigabytes) = reckoned("--eager", "--gpus", str(gpus)), ONCE_EAGER[gpus]
    assert found["kernels"] <= kernels
    assert found["gigabytes"] <= gigabytes
    assert found["collectives"] <= COLLECTIVES[gpus]


def test_overlapping_kernels_count_once() -> None:
    """Check that the measured time of kernels counts an operator inside another operator only once."""
    x, took = torch.randn(500, 500), list[float]()

    def step() -> None:
        began = time.perf_counter()
        torch.matmul(x, x)  # torch's profiler lists this call twice: as matmul, and as mm inside matmul
        took.append(1e3 * (time.perf_counter() - began))

    busy = busy_ms(step, torch.device("cpu"), steps=5)
    assert 0 < busy < 1.2 * sum(took) / 5


@pytest.mark.calibrate
def test_the_benchmark_measures_every_phase(tmp_path: Path) -> None:
    """Check that `make bench-step` works from its options to its JSON file, with a small network on the CPU."""
    small = ["--device", "cpu", "--encoder", "resnet_tiny", "--batch", "8", "--turns", "1", "--seconds", "0.1"]
    command = [sys.executable, "-m", "bench.step", *small, "--feed", "--json", str(tmp_path / "step.json")]
    subprocess.run(command, cwd=CHECKOUT, check=True)
    (found,) = json.loads((tmp_path / "step.json").read_text())["results"]
    assert list(found["phase_ms"]) == ["copy", "augmentation", "forward", "backward", *PHASES]
    assert min(found["images_per_s"]["harness"], found["memory_gb"], *found["with_feed"].values()) > 0


def test_the_benchmark_imports_no_package_that_a_machine_with_only_torch_lacks() -> None:
    others = {"ray", "mlflow", "yaml", "ffcv", "rich", "pandas", "sklearn", "pydantic", "timm", "huggingface_hub"}
    command = [sys.executable, "-c", "import sys, bench.step; print(*sys.modules)"]
    imported = subprocess.check_output(command, cwd=CHECKOUT, text=True).split()
    assert not others.intersection(imported)
