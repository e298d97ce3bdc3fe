"""Test `harness accept`: its verdict on generated records, its file, and the whole command at a small profile."""

from __future__ import annotations

import json
import math
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, get_args, get_type_hints
from unittest.mock import Mock

import pytest
import yaml

from harness.cli import main
from harness.commands import accept
from harness.reporting.acceptance import Acceptance
from harness.study.report import Report
from harness.study.study import RunsFailedError, Study
from harness.tracking.metric_log import MetricLog
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from tests.support import CHECKOUT
from tests.support.checkout import Checkout
from tests.support.memory_store import MemoryStore

Accept = Callable[..., tuple[int, dict[str, Any]]]
GPU_CHECK = {"name": "gpus", "state": "ok", "found": "8 H100", "remedy": "", "node": "gpu7.lab.example"}


@pytest.fixture
def accept_generated(
    runs: RunsFolder, write: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Accept:
    """Return a function that lets the runs of `harness accept` end as given, and returns its exit code and file."""
    monkeypatch.delenv("HARNESS_ROOT", raising=False)
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    monkeypatch.setenv("PROFILE", "imagenet")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("harness.study.plans.open_tracking_store", lambda _uri: MemoryStore("memory"))
    doctor = subprocess.CompletedProcess([], 0, json.dumps([GPU_CHECK]), "")
    real_run = subprocess.run
    monkeypatch.setattr(
        subprocess, "run", lambda words, **options: doctor if "doctor" in words else real_run(words, **options)
    )

    def execute(*scores: float, state: str = "done", **changes: Any) -> tuple[int, dict[str, Any]]:
        def write_records(study: Study) -> Report:
            (expansion,) = study.selection.requested
            for seed, replicate in enumerate(expansion.replicates):
                cost = {"updates": 1000.0, "wall_s": 256.0}
                write(replicate.encoder, state, cost=cost, environment={"device": "H100", "world": 8}, **changes)
                spool = MetricLog(runs.attempt_folder(replicate.encoder_key) / "spool.jsonl")
                spool.append(250, {"pretrain.loss": 1.5})
                spool.append(500, {"pretrain.loss": math.nan})
                if scores:
                    write(replicate.evaluation, "done", results={"linear_imagenet.top1": scores[seed]})
            if state == "failed":
                raise RunsFailedError(["a run has failed"], Report({}))
            return Report({})

        monkeypatch.setattr(Study, "run", write_records)
        code = main(["accept", *(["--seeds", str(len(scores))] if len(scores) > 1 else [])])
        return code, json.loads((tmp_path / "tables/built/imagenet-short/acceptance.json").read_text())

    return execute


@pytest.mark.parametrize(
    ("scores", "verdict"),
    [
        ((60.5,), "accepted"),
        ((62.5,), "accepted"),
        ((60.4,), "undecided"),
        ((58.6,), "undecided"),
        ((58.5,), "rejected"),
        ((64.5,), "rejected"),
        ((59.5, 59.6, 59.7), "rejected"),
        ((60.4, 61.0, 61.3), "accepted"),
    ],
)
def test_the_verdict(
    scores: tuple[float, ...], verdict: str, accept_generated: Accept, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check the limits that docs/imagenet.md states, and that more seeds decide what a single one leaves open."""
    code, report = accept_generated(*scores)
    assert (code, report["verdict"], report["ours"]) == (int(verdict != "accepted"), verdict, list(scores))
    _doctor, ours, published, said, _file = capsys.readouterr().out.splitlines()
    assert f"ours: {sum(scores) / len(scores):.2f}" in ours
    assert published.startswith("published: 61.5 ± 0.5")
    assert said.startswith(f"{verdict}: ")


def test_the_issue_form_asks_for_what_is_printed(accept_generated: Accept, capsys: pytest.CaptureFixture[str]) -> None:
    accept_generated(61.5)
    name, file = re.findall(r'issue form "(.+)": (.+)', capsys.readouterr().out)[0]
    form = yaml.safe_load((CHECKOUT / ".github/ISSUE_TEMPLATE/acceptance.yml").read_text())
    fields = {field.get("id"): field["attributes"] for field in form["body"]}
    assert form["name"] == name
    assert f"`{file}`" in fields["file"]["description"]
    assert tuple(fields["verdict"]["options"]) == get_args(get_type_hints(Acceptance)["verdict"])


def test_a_collapse_is_rejected_whatever_its_score(accept_generated: Accept) -> None:
    code, report = accept_generated(61.5, flags={"collapsed": True})
    assert (code, report["verdict"], report["marks"]) == (1, "rejected", ["collapsed"])


def test_a_divergence_is_rejected(accept_generated: Accept) -> None:
    code, report = accept_generated(state="diverged")
    assert (code, report["verdict"]) == (1, "rejected")


def test_the_file_has_hardware_speeds_checks_and_curves(accept_generated: Accept) -> None:
    """Check that the file alone tells how the runs went, also if a curve has a value that JSON lacks."""
    _, report = accept_generated(61.5)
    pretraining, evaluation = report["runs"]
    assert pretraining["environment"] == {"device": "H100", "world": 8}
    assert pretraining["images_per_s"] == 16_000  # 1000 updates of 4096 images in 256 s
    assert pretraining["curves"] == {"pretrain.loss": {"250": 1.5, "500": "nan"}}
    assert evaluation["results"] == {"linear_imagenet.top1": 61.5}
    assert report["checks"] == [GPU_CHECK | {"node": "node 1"}]


def test_the_file_of_a_failed_run_has_no_secrets(
    accept_generated: Accept, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a failure is described too, without the passwords, tokens and folders in its messages."""
    monkeypatch.setenv("MLFLOW_TRACKING_TOKEN", "t0ps3cret")
    monkeypatch.setenv("HOME", "/home/ada")
    error = f"postgresql://ada:hunter2@db/runs refused t0ps3cret in {runs.path}"
    code, report = accept_generated(state="failed", error=error, notes=("see /home/ada/log",))
    assert (code, report["verdict"]) == (1, "unfinished")
    pretraining, evaluation = report["runs"]
    assert pretraining["error"] == "postgresql://***@db/runs refused *** in HARNESS_HOME/runs"
    assert (pretraining["notes"], evaluation["state"]) == (["see ~/log"], "missing")


@pytest.mark.usefixtures("elsewhere")
def test_the_whole_table_is_planned_for_less_than_a_day() -> None:
    """Check the promise of docs/imagenet.md for Table 5b with one seed on one node."""
    estimate = Study("5b", profile="imagenet-short", seeds=1).plan(gpus=8)
    assert (estimate.plan.speeds.machine.device, len(estimate.todo)) == ("H100", 16)
    assert estimate.wall_hours < 24


def test_a_problem_of_the_machine_is_said_before_the_runs(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that nobody trains on ImageNet with CPUs for hours while only the unwritten file would say so."""
    no_gpu = GPU_CHECK | {"name": "room", "state": "warn", "found": "no GPU found", "remedy": "submit a job"}
    monkeypatch.setattr(accept, "run_doctor", lambda *_: [GPU_CHECK, no_gpu])
    monkeypatch.setattr(Study, "run", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        accept.accept("imagenet-short", 1)
    assert capsys.readouterr().err == "harness: room: no GPU found; submit a job\n"


def test_a_doctor_that_crashes_is_a_failed_check(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the file does not depend on the doctor's success."""
    crash = subprocess.CompletedProcess([], 1, "", "Traceback\nOSError: no driver\n")
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: crash)
    (check,) = accept.run_doctor("laptop", 1)
    assert (check["state"], check["found"]) == ("fail", "ended with code 1: OSError: no driver")


@pytest.mark.parametrize(("words", "options"), [([], []), (["PROFILE=laptop"], ["--profile", "laptop"])])
def test_make_ignores_an_exported_profile(
    words: list[str], options: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that `export PROFILE=imagenet`, which docs/imagenet.md advises, does not start 300 epochs."""
    monkeypatch.setenv("PROFILE", "imagenet")
    for inherited in ("MAKEFLAGS", "SEEDS"):
        monkeypatch.delenv(inherited, raising=False)
    command = ["make", "--silent", "--dry-run", "--old-file=.venv/ready", "accept", *words]
    printed = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=True).stdout
    assert printed.split() == ["exec", ".venv/bin/harness", "accept", *options]


@pytest.mark.slow
@pytest.mark.ray
@pytest.mark.timeout(1200)
def test_the_whole_command_at_a_small_profile(tmp_path: Path) -> None:
    """Check with real runs and the real doctor that only BYOL is trained, and that the file describes it."""
    checkout = Checkout(tmp_path)
    done = checkout.harness("accept", "--profile", "laptop")
    text = (checkout.root / "tables/built/laptop/acceptance.json").read_text()
    report = json.loads(text)
    assert (done.returncode, report["verdict"]) == (0, "finished"), done.stdout + done.stderr
    assert len(RunsFolder(checkout.home / "runs").keys()) == len(report["runs"]) == 2
    assert all(run["images_per_s"] > 0 and run["curves"] and run["environment"]["torch"] for run in report["runs"])
    assert {"python", "gpus"} <= {check["name"] for check in report["checks"]}
    assert str(tmp_path) not in text
