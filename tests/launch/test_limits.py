"""Check that a run on a GPU is priced by what limits it: the GPU at the run's precision, the loader, or the host."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.launch.cost_model import MachineSpeeds, estimate_cost
from harness.launch.machines import find_machine
from harness.launch.plan import make_plan
from harness.launch.throughput import measured_speeds
from harness.launch.wall_time import GpuAllocation
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from tests.support import CHECKOUT

TABLE = expand_table("5b", "imagenet", 1, "byol")
BYOL = TABLE.replicates[0].encoder
assert isinstance(BYOL, PretrainSpec)
H100 = MachineSpeeds(find_machine("h100", "here"))


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunsFolder:
    """Give the test its own HARNESS_HOME, and return the folder of its runs."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    return RunsFolder(tmp_path / "runs")


def plan_byol(capsys: pytest.CaptureFixture[str], gpu: str) -> Any:
    """Return the JSON of the plan for two seeds of BYOL on ImageNet."""
    assert main(["plan", "5b", "--profile", "imagenet", "--seeds", "2", "--cell", "byol", "--gpu", gpu, "--json"]) == 0
    return json.loads(capsys.readouterr().out)


def record_byol(runs: RunsFolder, hours: float, **environment: Any) -> None:
    """Write the record of a finished pretraining of BYOL."""
    facts: Any = {"key": run_key(BYOL), "kind": "pretrain", "spec": to_json_value(BYOL), "environment": environment}
    runs.write(Record(**facts, state="done", commit="", started_unix_s=1.0, cost={"worker_s": 3600 * hours}))


@pytest.mark.usefixtures("home")
def test_a_linear_evaluation_waits_for_the_loader(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that six cores that decode 660 images/s each set the pace of the evaluation, but not of the pretraining."""
    monkeypatch.setenv("HARNESS_THREADS", "6")
    plan = plan_byol(capsys, "h100")
    hours = {run["kind"]: run["gpu_hours"] for run in plan["runs"]}
    assert hours["linear"] == pytest.approx(80 * 1_271_158 / (6 * 660) / 3600, rel=0.01)
    assert hours["pretrain"] == pytest.approx(300 * 1_281_167 / (0.85 * 2426) / 3600, rel=0.02)
    assert 20 < plan["photographs"][0]["evaluation_cores_a_gpu"] < 26


def test_more_gpus_do_not_make_the_host_faster(runs: RunsFolder) -> None:
    """Check that an update of a ResNet-50 takes the host's time on 256 GPUs as on 512, and longer on 8."""
    run = make_plan([TABLE], runs, H100).runs[0]
    update_s = {gpus: 3600 * GpuAllocation(gpus, gpus).run_hours(run) / run.spec.updates for gpus in (8, 256, 512)}
    assert update_s[8] > update_s[256] == update_s[512]


def test_the_host_takes_the_time_that_the_docs_state(runs: RunsFolder) -> None:
    """Check the plan's time for an update on 64 GPUs and more against the measured host in docs/notes/speed.md."""
    run = make_plan([TABLE], runs, H100).runs[0]
    page = (CHECKOUT / "docs" / "notes" / "speed.md").read_text(encoding="utf-8")
    (row,) = (line.split(" | ") for line in page.splitlines() if line.startswith("| 64 | "))
    for gpus in (64, 128, 256, 512):
        update_s = 3600 * GpuAllocation(gpus, gpus).run_hours(run) / run.spec.updates
        assert update_s == pytest.approx((43.2 + 5) / 1000) == float(row[5]) / 1000
        assert int(row[6].replace(",", "")) == round(4096 / update_s)


def test_the_host_issues_every_pass(runs: RunsFolder) -> None:
    """Check that Table 16's 64 passes of 64 images each cost the host's time, and that GPUs divide these passes."""
    run = make_plan([expand_table("16", "imagenet", 1, "byol_64")], runs, H100).runs[0]
    for gpus, passes in ((1, 64), (8, 8), (64, 1), (128, 1)):
        assert 3600 * GpuAllocation(gpus, gpus).run_hours(run) / run.spec.updates == pytest.approx(passes * 0.0482)


def test_wide_networks_are_less_bound_by_memory() -> None:
    """Check that four times the width, with 16 times the operations but 4 times the activations, is more efficient."""
    narrow, wide = (estimate_cost(replace(BYOL, model=replace(BYOL.model, width=width)), {}, H100) for width in (1, 4))
    assert 2 < (wide.flops / wide.device_hours) / (narrow.flops / narrow.device_hours) < 3


def test_float32_is_not_faster_than_its_peak(runs: RunsFolder) -> None:
    """Check that float32 stays below an H100's 67 TFLOP/s, even after a run in bfloat16 has been measured."""
    record_byol(runs, 50, device="NVIDIA H100 80GB HBM3")
    for speeds in (H100, replace(H100, measured=measured_speeds(runs, H100.machine))):
        cost = estimate_cost(replace(BYOL, precision="float32"), {}, speeds)
        assert 20 < cost.flops / cost.device_hours / 3600e12 < 67


def test_an_unlisted_gpu_is_planned_from_its_runs(capsys: pytest.CaptureFixture[str], home: RunsFolder) -> None:
    """Check that a GPU that machines.yaml lacks gets its measured speed and memory, and other runs follow its pace."""
    record_byol(home, 1000, device="Some GPU", gpu_memory_gb=20.0)
    plan = plan_byol(capsys, "Some GPU")
    assert (plan["machine"]["device"], plan["machine"]["memory_gb"]) == ("Some GPU", 20)
    assert [run["gpu_hours"] for run in plan["runs"] if run["kind"] == "pretrain"] == pytest.approx([1000, 1000])
    linear, pretraining = plan["speeds"]
    assert (linear["measured_runs"], linear["tflops"]) == (0, pytest.approx(pretraining["tflops"]))
    assert main(["plan", "5b", "--gpu", "Some"]) == 2
    assert "Some GPU" in capsys.readouterr().err
