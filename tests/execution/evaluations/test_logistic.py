"""Check runs that evaluate by logistic regression: their records, cached features, and recovery after a kill."""

import json
import os
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch

from harness.data.preparation.prepare import prepare_dataset
from harness.evaluation.knn.spec import KnnSpec
from harness.evaluation.linear.spec import LinearSpec
from harness.evaluation.logistic.spec import LogisticSpec, RegularisationRange
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.models.tensor_files import save_tensors
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking.attempts import find_busy_attempts
from harness.tracking.cleanup import retire_runs
from harness.tracking.records import FEATURES_FOLDER, MetricLog, Record, RunsFolder, write_spec
from tests.support import CHECKOUT
from tests.support.messages import mentions
from tests.support.processes import Child
from tests.support.runs.logistic_evaluations import logistic_spec
from tests.support.tiers import soak_except

pytestmark = pytest.mark.timeout(180)
SUBJECT = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=0)


def logistic(dataset: str = "digits", subject: str = run_key(SUBJECT), count: int = 3) -> LogisticSpec:
    """Return the spec of a logistic regression on features of 16-pixel images, with few regularisation strengths."""
    return logistic_spec(dataset, dataset_facts(dataset), subject, RegularisationRange(count=count, low=1e-1, high=1e3))


def ended(runs: RunsFolder, run_context: RunContext, spec: LogisticSpec | KnnSpec) -> Record:
    """Execute the evaluation of an untrained encoder and return its record."""
    write_spec(runs, SUBJECT)
    return execute_run(write_spec(runs, spec), run_context)


def test_the_record_of_a_logistic_evaluation(runs: RunsFolder, run_context: RunContext) -> None:
    record = ended(runs, run_context, logistic())
    assert (record.state, record.kind, record.notes) == ("done", "logistic", ())
    assert 50 < record.results["transfer.top1"] < record.results["transfer.top5"] <= 100
    folder = runs.attempt_folder(record.key)
    assert record.selection == json.loads((folder / "selection.json").read_text())
    assert record.selection["chosen"] in ("lambda=0.1", "lambda=10", "lambda=1000")
    assert record.cost["updates"] == 4
    assert record.cost["worker_s"] >= record.cost["first_update_s"] > 0
    points = MetricLog(folder / "spool.jsonl").read()
    assert [point.step for point in points] == [1, 2, 3, 4]
    assert [point.metrics["logistic.valid.top1"] for point in points[2::-1]] == record.selection["scores"]
    progress = json.loads((folder / "progress.json").read_text())
    assert (progress["done"], progress["total"]) == (4, 4)


@pytest.mark.slow
def test_voc_2007_is_scored_by_mean_average_precision(runs: RunsFolder, run_context: RunContext, data: Path) -> None:
    prepare_dataset("voc2007-synthetic", data, lambda _: None)
    record = ended(runs, run_context, logistic("voc2007-synthetic"))
    assert record.state == "done"
    assert record.selection["metric"] == "transfer.valid.map11"
    assert set(record.results) == {"transfer.map11"}
    assert 0 < record.results["transfer.map11"] <= 100


@pytest.mark.slow
def test_a_retired_evaluation_leaves_no_features(runs: RunsFolder, run_context: RunContext) -> None:
    """Check that its repetition cannot use features that may be the reason why it was retired."""
    key = ended(runs, run_context, logistic()).key
    folder = runs.attempt_folder(run_key(SUBJECT)) / FEATURES_FOLDER
    (other := folder / "pets-train-0.safetensors").touch()
    retire_runs(runs, [key], "wrong features")
    assert list(folder.iterdir()) == [other]


@pytest.mark.slow
@pytest.mark.parametrize("knn_first", soak_except([False, True], False))
def test_nearest_neighbours_share_the_features(knn_first: bool, runs: RunsFolder, run_context: RunContext) -> None:
    fits = logistic()
    shared: dict[str, Any] = {"evaluation_version": 1, "subject": fits.subject, "data": fits.data, "crop": "largest"}
    votes = KnnSpec(
        kind="knn", evaluation="transfer_knn", neighbours=(5,), temperature=0.07, precision="float32", **shared
    )
    written = []
    in_order = (votes, fits) if knn_first else (fits, votes)
    for spec in in_order:
        assert ended(runs, run_context, spec).state == "done"
        files = (runs.attempt_folder(run_key(SUBJECT)) / FEATURES_FOLDER).iterdir()
        written.append({file: file.stat().st_mtime_ns for file in files})
    assert len(written[0]) == 3
    assert written[0] == written[1]


@pytest.mark.slow
def test_features_of_other_code_are_computed_again(
    runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = logistic(count=2)
    runs.write(replace(ended(runs, run_context, spec), state="retired"))
    files = list((runs.attempt_folder(run_key(SUBJECT)) / FEATURES_FOLDER).iterdir())
    before = [file.read_bytes() for file in files]
    monkeypatch.setattr("harness.execution.evaluate.digest_feature_code", lambda: "mended")
    assert ended(runs, run_context, spec).notes == ()
    assert [b"mended" in content for content in (*before, *map(Path.read_bytes, files))] == [False] * 3 + [True] * 3


@pytest.mark.slow
def test_damaged_features_are_computed_again(runs: RunsFolder, run_context: RunContext) -> None:
    first = ended(runs, run_context, logistic())
    (train,) = (runs.attempt_folder(run_key(SUBJECT)) / FEATURES_FOLDER).glob("digits-train-*")
    os.truncate(train, 1000)
    runs.write(replace(first, state="retired"))
    again = ended(runs, run_context, logistic())
    assert again.results == first.results
    (note,) = again.notes
    assert mentions(note, train)


def test_an_encoder_with_nan_weights_has_diverged(
    runs: RunsFolder, run_context: RunContext, tiny_specs: tuple[PretrainSpec, LinearSpec]
) -> None:
    subject = write_spec(runs, tiny_specs[0])
    state = {name: value.contiguous() for name, value in ResNet(*tiny_specs[0].architecture).state_dict().items()}
    state["conv1.weight"].fill_(torch.nan)
    save_tensors(runs.attempt_folder(subject) / "encoder.safetensors", state)
    record = execute_run(write_spec(runs, logistic(subject=subject)), run_context)
    assert record.state == "diverged"
    assert mentions(record.error, 1097, runs.attempt_folder(subject) / FEATURES_FOLDER)  # all training images
    assert record.results == {}


@pytest.mark.soak
def test_a_killed_evaluation_resumes(runs: RunsFolder, run_context: RunContext, data: Path, tmp_path: Path) -> None:
    spec = logistic(count=60)
    undisturbed = ended(runs, run_context, spec)
    begun = RunsFolder(tmp_path / "home" / "runs")
    write_spec(begun, SUBJECT)
    key = write_spec(begun, spec)
    command = [sys.executable, "-m", "tests.support.programs.one_run", str(begun.path), str(data), key]
    with Child(command, cwd=CHECKOUT, stdout=subprocess.DEVNULL) as process:
        process.until(
            lambda: len(MetricLog(begun.attempt_folder(undisturbed.key) / "spool.jsonl").read()) >= 3, every_s=0.002
        )
        process.kill()
    assert process.returncode == -signal.SIGKILL
    assert not (begun.attempt_folder(undisturbed.key) / "selection.json").exists()
    assert getattr(begun.read(undisturbed.key), "state", None) == "running"
    assert not find_busy_attempts([begun.attempt_folder(key)])
    record = execute_run(key, replace(run_context, runs=str(begun.path)))
    assert record.results == undisturbed.results
    assert record.selection["scores"] == undisturbed.selection["scores"]
    log = MetricLog(begun.attempt_folder(undisturbed.key) / "spool.jsonl")
    assert [point.step for point in log.read()] == list(range(1, 62))
