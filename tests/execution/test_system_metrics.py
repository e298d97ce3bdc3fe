"""Check that a run logs the load of its CPU and GPU, and that measuring never disturbs the run."""

import itertools
import os
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch
from mlflow.system_metrics.metrics.cpu_monitor import CPUMonitor
from mlflow.system_metrics.metrics.gpu_monitor import GPUMonitor

from harness.evaluation.linear.spec import LinearSpec
from harness.execution import system_metrics
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import SYSTEM_METRICS_FILE, MetricLog, RunsFolder, write_spec
from harness.training.loop import Stopped
from tests.support.curves import read_curve
from tests.support.gpu import GPU, forbid_host_waits

CPU = torch.device("cpu")
CPU_LOAD = "system/cpu_utilization_percentage"


@pytest.fixture(autouse=True)
def _sample_often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system_metrics, "SAMPLE_INTERVAL_S", 0.01)
    monkeypatch.setattr(system_metrics, "MIN_POINT_S", 0.02)


def measure(folder: Path, device: torch.device) -> dict[str, float]:
    """Return the first point that the monitor logs."""
    log = MetricLog(folder / SYSTEM_METRICS_FILE)
    with system_metrics.log_system_metrics([folder], device):
        while not log.read():
            time.sleep(0.01)
    return log.read()[0].metrics


def name_as_mlflow(monitor: Callable[[], CPUMonitor]) -> set[str]:
    """Return the names that one of MLflow's own monitors logs."""
    started = monitor()
    started.collect_metrics()
    return {f"system/{name}" for name in started.aggregate_metrics()}


def test_the_host_metrics_have_mlflows_names_and_follow_an_incomplete_line(tmp_path: Path) -> None:
    (tmp_path / SYSTEM_METRICS_FILE).write_text('{"time_unix_ms": 1')
    assert measure(tmp_path, CPU).keys() == name_as_mlflow(CPUMonitor)


def test_the_cores_of_other_jobs_do_not_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("psutil.cpu_percent", lambda percpu: [0.0, 100.0, 90.0, 0.0])
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {1, 2}, raising=False)
    assert measure(tmp_path, CPU)[CPU_LOAD] == 95.0


def test_the_cpu_is_measured_although_the_gpu_cannot_be(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(torch.cuda, "device_memory_used", Mock(side_effect=RuntimeError("Not Supported")))
    assert CPU_LOAD in measure(tmp_path, GPU)
    assert capsys.readouterr().err.count("Not Supported") == 1


@pytest.mark.gpu
def test_the_gpu_metrics_are_mlflows_and_need_no_synchronisation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    monkeypatch.setattr(torch.cuda, "synchronize", Mock(side_effect=AssertionError))
    with forbid_host_waits():
        measured = {name: value for name, value in measure(tmp_path, GPU).items() if "gpu" in name}
    assert len(measured) == 3
    assert measured.keys() <= name_as_mlflow(GPUMonitor)
    if "MOCK_GPU_COUNT" in os.environ:
        assert measured["system/gpu_0_utilization_percentage"] == 70.0
        assert measured["system/gpu_0_memory_usage_percentage"] == 25.0


@pytest.mark.slow
def test_a_resumed_run_keeps_its_system_metrics_and_an_unwritable_log_changes_no_result(
    runs: RunsFolder, run_context: RunContext, tiny_specs: tuple[PretrainSpec, LinearSpec], tmp_path: Path
) -> None:
    key = write_spec(runs, tiny_specs[0])
    asked = itertools.count()

    def read_points() -> list[object]:
        return list(MetricLog(runs.attempt_folder(key) / SYSTEM_METRICS_FILE).read())

    with pytest.raises(Stopped):
        execute_run(key, run_context, stop_requested=lambda: bool(read_points()))
    before = read_points()
    record = execute_run(key, run_context)
    assert read_points()[: len(before)] == before

    other = RunsFolder(tmp_path / "other")
    write_spec(other, tiny_specs[0])

    def block_log() -> bool:
        if next(asked) == 0:
            file = other.attempt_folder(key) / SYSTEM_METRICS_FILE
            blocked = file.with_name("link")
            blocked.symlink_to(tmp_path)
            blocked.replace(file)
        return False

    assert (
        execute_run(key, replace(run_context, runs=str(other.path)), stop_requested=block_log).output == record.output
    )
    assert read_curve(other.attempt_folder(key)) == read_curve(runs.attempt_folder(key))
