"""Check the cost of an update by counting it: the host's work. This needs no GPU."""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path
from unittest import mock

import pytest
import torch
from torch import nn
from torch.autograd.profiler_util import FunctionEvent
from torch.profiler import ProfilerActivity, profile

from bench.step import PHASES
from harness.models.norm import BatchNorm, find_batch_norms, update_running_stats
from harness.planning.machines import find_machine
from harness.training.lars import LARS
from harness.training.step import train_step
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

# the speeds to which planning/machines.py is fitted, as fractions of each GPU's peak in bfloat16
COUNTED_FRACTIONS = {"a10": 0.173, "a100": 0.209, "l4": 0.105, "l40s": 0.102, "h100": 0.134, "h200": 0.173}


@pytest.mark.parametrize("name", COUNTED_FRACTIONS)
def test_the_formula_fits_the_stored_counts(name: str) -> None:
    machine = find_machine(name, "here")
    assert machine.assumed_tflops / machine.peak_tflops["bf16"] == pytest.approx(COUNTED_FRACTIONS[name], rel=0.02)


@pytest.mark.calibrate
@pytest.mark.timeout(900)
def test_the_benchmark_measures_every_phase(tmp_path: Path) -> None:
    """Check that `make bench-step` works from its options to its JSON file, with a small network on the CPU."""
    small = ["--encoder", "resnet_tiny", "--batch", "8", "--turns", "1", "--seconds", "0.1"]
    command = [sys.executable, "-m", "bench.step", *small, "--json", str(tmp_path / "step.json")]
    subprocess.run(command, cwd=CHECKOUT, check=True)
    (found,) = json.loads((tmp_path / "step.json").read_text())["results"]
    assert list(found["phase_ms"]) == ["augmentation", "forward", "backward", *PHASES]
    assert min(found["images_per_s"]["harness"], found["memory_gb"]) > 0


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
