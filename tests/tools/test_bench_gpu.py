"""Check `make bench-gpu`: its arithmetic on a planted clock, and the whole command at a small size."""

import csv
import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch

from bench.gpu import meter, turns
from bench.gpu.programs import HARNESS, PROGRAMS
from bench.gpu.table import format_results
from harness.training.cuda_graph import CAPTURE_STEP
from tests.support import CHECKOUT
from tests.support.mock_cuda import describe_gpus


def test_neither_compilation_nor_waiting_nor_the_capture_is_timed(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(seconds=0.0)
    monkeypatch.setattr(meter, "time", SimpleNamespace(perf_counter=lambda: clock.seconds))

    def wait_for_turn() -> None:
        clock.seconds += 1000

    results: list[dict[str, Any]] = []
    steps = meter.Meter(torch.device("cpu"), 4.0, wait_for_turn, results.append).steps("planted", batch_size=8)
    for step, _ in enumerate(steps, start=1):
        clock.seconds += 50 if step <= CAPTURE_STEP else 0.5
    (result,) = results
    assert result["images_per_s"] == 16


@pytest.mark.parametrize(
    ("gigabytes", "cores", "sizes"), [(100, 16, [7]), (25, 16, [3, 3, 1]), (100, 2, [1, 2, 2, 1, 1])]
)
def test_programs_compile_together_only_if_memory_and_cores_suffice(
    gigabytes: int, cores: int, sizes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(turns, "find_usable_bytes", lambda _device: gigabytes * 1e9)
    monkeypatch.setattr(turns, "usable_cores", lambda: cores)
    workload = SimpleNamespace(predict_bytes=lambda _task: 10e9, device=None)
    jobs = [turns.Job(workload, program, 1.0) for program in PROGRAMS]
    rounds = turns.divide_into_rounds(jobs)
    assert [job for together in rounds for job in together] == jobs
    assert [len(together) for together in rounds] == sizes


def test_a_speed_is_compared_with_the_harness_in_the_same_task() -> None:
    speeds = [("step", HARNESS, 300), ("step", "lightly", 200), ("run", HARNESS, 250), ("run", "lightly", 50)]
    speeds.append(("probe", "PyTorch", 70))  # the harness's probe has failed
    shared = {"network": "resnet18", "batch_size": 4, "predicted": {}}
    results = [shared | {"task": task, "program": name, "images_per_s": speed} for task, name, speed in speeds]
    rows = format_results(results).splitlines()[2:7]
    assert [row.split("|")[-2].strip() for row in rows] == ["", "1.50", "", "5.00", ""]


def run_benchmark(folder: Path, variables: dict[str, str]) -> list[dict[str, Any]]:
    command = [sys.executable, "-m", "bench.gpu", "--small", "--out", folder]
    subprocess.run(command, cwd=CHECKOUT, env=os.environ | variables, check=True)
    results = json.loads((folder / "results.json").read_text())["results"]
    assert [result["task"] for result in results if result["predicted"]] == ["step", "run", "probe"]
    assert min(result["images_per_s"] for result in results) > 0
    return results


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_the_benchmark_runs_on_a_cpu(tmp_path: Path) -> None:
    results = run_benchmark(tmp_path, {"CUDA_VISIBLE_DEVICES": ""})
    with (tmp_path / "kernels.csv").open() as file:
        convolving = {(row["task"], row["program"]) for row in csv.DictReader(file) if "conv" in row["kernel"]}
    assert convolving == {(result["task"], result["program"]) for result in results}
    assert len(convolving) == len(PROGRAMS)


@pytest.mark.soak
@pytest.mark.timeout(2400)
def test_the_benchmark_runs_on_a_mock_gpu(mock_cuda: Path, tmp_path: Path) -> None:
    results = run_benchmark(tmp_path, describe_gpus(mock_cuda, count=1))
    assert len(results) == len(PROGRAMS) + 2  # two steps also run without their CUDA graph
    replaying = [(result["task"], result["program"]) for result in results if result["cuda_graph"]]
    assert replaying == [("step", HARNESS), ("step", "PyTorch, compiled"), ("run", HARNESS)]
    assert min(result["memory_gb"] for result in results) > 0
