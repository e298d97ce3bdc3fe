"""Check the cost of an update by counting it: kernels, memory traffic, and the host's work. This needs no GPU."""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import torch
from torch import nn
from torch.autograd.profiler_util import FunctionEvent
from torch.profiler import ProfilerActivity, profile

from bench.step import MOVED, PHASES
from harness.models.norm import BatchNorm, find_batch_norms, update_running_stats
from harness.planning.machines import find_machine
from harness.training.lars import LARS
from harness.training.step import train_step
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

# Kernels and gigabytes of a BYOL update with the first version of the training loop, on 1 GPU and on 8 GPUs that share
# batch-norm statistics (ResNet-50, 256 images per GPU, bfloat16).
ONCE_EAGER = {1: (3670, 346), 8: (12_529, 1064)}
# Each batch norm needs one collective for both views: 55 in the forward pass, 55 in the backward pass, and 54 in the
# target network. The exchange of gradients needs one more.
COLLECTIVES = {1: 0, 8: 55 + 54 + 55 + 1}
# 0.85 of the speeds that were calculated from the counts, as fractions of each GPU's peak in bfloat16
COUNTED_FRACTIONS = {"a10": 0.173, "a100": 0.209, "l4": 0.105, "l40s": 0.102, "h100": 0.134, "h200": 0.173}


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
@pytest.mark.timeout(900)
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
    machine = find_machine(name, "here")
    assert machine.assumed_tflops / machine.peak_tflops["bf16"] == pytest.approx(COUNTED_FRACTIONS[name], rel=0.02)


@pytest.mark.calibrate
@pytest.mark.timeout(900)
def test_the_benchmark_knows_the_traffic_of_resnet18() -> None:
    measured = reckoned("--profile", "imagenette")["gigabytes"]
    assert roofline_gigabytes("resnet18", 128) == pytest.approx(measured, rel=0.02)


@pytest.mark.calibrate
@pytest.mark.timeout(900)
@pytest.mark.parametrize("gpus", ONCE_EAGER)
def test_cost_of_an_uncompiled_update(gpus: int) -> None:
    found = reckoned("--eager", "--gpus", str(gpus))
    kernels, gigabytes = ONCE_EAGER[gpus]
    assert found["kernels"] <= kernels
    assert found["gigabytes"] <= gigabytes
    assert found["collectives"] <= COLLECTIVES[gpus]


@pytest.mark.calibrate
@pytest.mark.timeout(900)
def test_the_benchmark_measures_every_phase(tmp_path: Path) -> None:
    """Check that `make bench-step` works from its options to its JSON file, with a small network on the CPU."""
    small = ["--device", "cpu", "--encoder", "resnet_tiny", "--batch", "8", "--turns", "1", "--seconds", "0.1"]
    command = [sys.executable, "-m", "bench.step", *small, "--feed", "--json", str(tmp_path / "step.json")]
    subprocess.run(command, cwd=CHECKOUT, check=True)
    (found,) = json.loads((tmp_path / "step.json").read_text())["results"]
    assert list(found["phase_ms"]) == ["copy", "augmentation", "forward", "backward", *PHASES]
    assert min(found["images_per_s"]["harness"], found["memory_gb"], *found["with_feed"].values()) > 0


@pytest.mark.slow
def test_the_benchmark_imports_no_package_that_a_machine_with_only_torch_lacks() -> None:
    others = {"ray", "mlflow", "yaml", "ffcv", "rich", "pandas", "sklearn", "pydantic", "timm", "huggingface_hub"}
    command = [sys.executable, "-c", "import sys, bench.step; print(*sys.modules)"]
    imported = subprocess.check_output(command, cwd=CHECKOUT, text=True).split()
    assert not others.intersection(imported)


def test_running_statistics_look_up_each_buffer_once() -> None:
    """Check the number of look-ups, each of which goes through Python code of torch's modules."""
    layer = BatchNorm(3)
    names = Counter[str]()

    def look_up(module: nn.Module, name: str) -> object:
        names[name] += 1
        return nn.Module.__getattr__(module, name)

    with mock.patch.object(BatchNorm, "__getattr__", look_up):
        update_running_stats([layer])
    assert names == Counter(name for name, _ in layer.named_buffers())


def test_an_update_does_not_search_for_batch_norms() -> None:
    state = initial_state(pretrain_spec(BYOL))
    train_step(state, [noise_views(8)])
    copied = state.copy()
    with mock.patch("harness.models.norm.find_batch_norms", side_effect=AssertionError):
        train_step(copied, [noise_views(8)])
    pairs = zip(find_batch_norms(state.method), find_batch_norms(copied.method), strict=True)
    assert not any(torch.equal(before.running_var, after.running_var) for before, after in pairs)


def test_lars_on_a_gpu_makes_two_views_per_weight() -> None:
    """Check that the code for GPUs gives the CPU's bits, with no more calls of torch than its factors need."""

    def update(count: int, on_gpu: bool) -> tuple[list[nn.Parameter], int]:
        torch.manual_seed(0)
        weights = [
            nn.Parameter(torch.randn(2 + number, 3, 2, 2).contiguous(memory_format=torch.channels_last))
            for number in range(count)
        ]
        for weight in weights:
            weight.grad = torch.randn_like(weight)
        optimizer = LARS(weights, lr=1.0, weight_decay=0.1)
        with (
            mock.patch("harness.training.lars.is_accelerator", return_value=on_gpu),
            profile(activities=[ProfilerActivity.CPU]) as profiler,
        ):
            optimizer.step()
        views = [event for event in profiler.events() if event.name == "aten::as_strided"]
        return weights, sum(not is_inside_kernel(event) for event in views)

    def is_inside_kernel(event: FunctionEvent | None) -> bool:
        kernels = ("aten::_foreach", "aten::cat", "aten::stack")
        return event is not None and (event.name.startswith(kernels) or is_inside_kernel(event.cpu_parent))

    on_gpu, views = update(5, on_gpu=True)
    on_cpu, _ = update(5, on_gpu=False)
    assert all(torch.equal(first, second) for first, second in zip(on_gpu, on_cpu, strict=True))
    assert views == 2 * 5


@pytest.mark.calibrate
def test_the_benchmark_measures_the_host(tmp_path: Path) -> None:
    """Check that the host's part of `make bench-step` works from its options to its JSON file."""
    small = ["--device", "cpu", "--encoder", "resnet_tiny", "--turns", "1", "--seconds", "0.05"]
    command = [sys.executable, "-m", "bench.step_host", *small, "--json", str(tmp_path / "host.json")]
    subprocess.run(command, cwd=CHECKOUT, check=True)
    host_ms = json.loads((tmp_path / "host.json").read_text())["host_ms"]["resnet_tiny"]
    assert list(host_ms) == ["whole update", "optimizer", "running statistics", "target network"]
    assert min(host_ms.values()) > 0
