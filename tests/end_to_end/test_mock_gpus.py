"""Run commands with the mock CUDA runtime (tests/support/mock_cuda), and compare the results with CPU runs."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from harness.core.lease import read_lease
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, write_file
from harness.tracking.records import Record, RunsFolder
from tests.support.checkout import Checkout
from tests.support.foreign_encoders import write_timm_folder
from tests.support.gpu import check_against_cpu, read_losses
from tests.support.mock_cuda import MODELS, describe_gpus
from tests.support.processes import Child
from tests.support.runs.custom_methods import EXAMPLE_METHODS
from tests.support.yaml_files import edit_yaml

pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.timeout(2400)]
TABLE = ("table5b", "--seeds", "1")


def prepare_jpeg_table(folder: Path, pause_s: float = 0.0) -> Checkout:
    """Return a checkout whose table has one pretraining run on a folder of JPEGs, and its linear evaluation."""
    settings = {"data.dataset": "mine", "schedule.batch_size": 1024, "schedule.bn_batch_size": 1024}
    checkout = Checkout(folder, epochs=2, cells={"byol": settings}, pause_s=pause_s)
    with edit_yaml(checkout.root / "experiments" / "tables" / "table5b.yaml") as table:
        table["cells"][0]["evaluate"] = {"data.dataset": "mine"}
    for number in range(240):
        picture = generate_picture(number % 3, number)
        write_file(checkout.elsewhere / "images" / f"class{number % 3}" / f"{number}.jpg", encode_jpeg(picture))
    succeed(checkout, "prepare", "mine", "--imagefolder", "images")
    return checkout


def make_bfloat16_checkout(folder: Path) -> Checkout:
    """Return a checkout whose profile has the precision of the profiles for GPUs."""
    checkout = Checkout(folder, epochs=1, cells={"byol": {}})
    with edit_yaml(checkout.root / "experiments" / "profiles" / "laptop.yaml") as profile:
        profile["precision"] = "bfloat16"
    return checkout


def succeed(checkout: Checkout, *words: str, **variables: str) -> str:
    """Execute a command, check its exit code, and return what it has printed."""
    done = checkout.harness(*words, **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def read_records(home: Path) -> dict[str, Record]:
    """Return the records of the pretraining and evaluation runs by kind; there is one run of each kind."""
    runs = RunsFolder(home / "runs")
    records = filter(None, map(runs.read, runs.keys()))
    return {record.kind: record for record in records if record.kind in ("pretrain", "linear", "knn")}


def compute_on_cpu(checkout: Checkout, *words: str, **variables: str) -> RunsFolder:
    home = checkout.home.with_name("cpu")
    variables |= {"HARNESS_HOME": str(home), "HARNESS_DATA": str(checkout.home / "data"), "CUDA_VISIBLE_DEVICES": ""}
    succeed(checkout, *words, "--debug", **variables)
    return RunsFolder(home / "runs")


def describe_machines(records: dict[str, Record]) -> dict[str, tuple[str, int]]:
    return {kind: (record.environment["device"], record.environment["world"]) for kind, record in records.items()}


def test_a_table_from_jpegs_on_two_gpus_survives_a_kill(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = prepare_jpeg_table(tmp_path, pause_s=5.0)
    command = checkout.command("run", *TABLE, HARNESS_DEVICES="2", **describe_gpus(mock_cuda))
    with Child(**command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as driver:
        checkpoint, *_ = driver.until(lambda: list(checkout.home.glob("runs/*/*/checkpoints/checkpoint-*.pt")))
        os.kill(read_lease(checkpoint.parents[1]).pid, signal.SIGKILL)  # the other rank waits in a collective
        checkout.hurry()
        printed, _ = driver.communicate()
    assert driver.returncode == 0, printed

    found = read_records(checkout.home)
    assert describe_machines(found) == {"pretrain": (MODELS["h100"].name, 2), "linear": (MODELS["h100"].name, 1)}
    assert (checkpoint.parents[2] / "attempt-2").exists()
    on_cpu = compute_on_cpu(checkout, "run", *TABLE)
    for record in found.values():
        assert len(read_losses(on_cpu, record.key)) > 1
        check_against_cpu(record.key, RunsFolder(checkout.home / "runs"), on_cpu, within=1e-4)


@pytest.mark.soak
def test_the_doctor_checks_gpus_loader_and_nccl(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = prepare_jpeg_table(tmp_path)
    findings = json.loads(succeed(checkout, "doctor", *TABLE, "--json", **describe_gpus(mock_cuda)))
    states = {finding["check"]: finding["state"] for finding in findings}
    assert (states["gpus"], states["network"]) == ("ok", "ok")
    assert "loader" in states


@pytest.mark.soak
def test_a_smoke_test_in_bfloat16(mock_cuda: Path, tmp_path: Path) -> None:
    checkout = make_bfloat16_checkout(tmp_path)
    succeed(checkout, "smoke-test", *TABLE, **describe_gpus(mock_cuda, count=1))
    found = read_records(checkout.home / "smoke-test")
    assert describe_machines(found) == {"pretrain": (MODELS["h100"].name, 1), "linear": (MODELS["h100"].name, 1)}
    assert {(record.state, record.spec["precision"]) for record in found.values()} == {("done", "bfloat16")}


@pytest.mark.soak
def test_a_custom_method_with_a_timm_backbone_compiled_in_float16(mock_cuda: Path, tmp_path: Path) -> None:
    """Check the advice for a T4, which has no bfloat16; the CPU's run is not compiled."""
    checkout = make_bfloat16_checkout(tmp_path)
    write_timm_folder(checkout.elsewhere / "model", "vit")
    sweep = ["sweep", "byol_r50_300ep", "--method", str(EXAMPLE_METHODS["moco"]), "--evaluate", "knn_imagenet"]
    sweep += ["--set", "model.weights=model", "--name", "mine"]
    sweep += ["--set", "schedule.batch_size=256", "--set", "schedule.bn_batch_size=256"]
    t4 = describe_gpus(mock_cuda, "t4", count=1)
    refused = checkout.harness("run", *TABLE, "--debug", **t4)
    assert refused.returncode == 2
    assert "HARNESS_PRECISION=float16" in refused.stderr

    succeed(checkout, *sweep, "--debug", HARNESS_PRECISION="float16", HARNESS_COMPILE="1", **t4)
    found = read_records(checkout.home)
    assert describe_machines(found) == {"pretrain": (MODELS["t4"].name, 1), "knn": (MODELS["t4"].name, 1)}
    on_cpu = compute_on_cpu(checkout, *sweep, HARNESS_PRECISION="float16")
    for record in found.values():
        assert record.spec["precision"] == "float16"
        check_against_cpu(record.key, RunsFolder(checkout.home / "runs"), on_cpu, within=0.02)
