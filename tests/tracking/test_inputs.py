"""Check that no command shows a result whose inputs have changed, wherever it reads the results."""

import csv
import json
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.planning.plan import read_status
from harness.reporting.frame import tabulate_curves
from harness.specs.encoders import ImportedEncoderSpec
from harness.specs.run_key import run_key
from harness.tracking.code_version import code_digest
from harness.tracking.inputs import InputCheck, dataset_digests, read_inputs
from harness.tracking.records import Record, RunsFolder, write_spec
from harness.tracking.results import Results
from tests.support.messages import mentions

(BYOL,) = expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds
TOP1 = "linear_imagenet.top1"
TABLE = ("table5b", "--seeds", "1")
Finish = Callable[..., Record]


@pytest.fixture
def runs(own_checkout: Path, data: Path, monkeypatch: pytest.MonkeyPatch) -> RunsFolder:
    """Return the runs folder that commands use, with the manifest of the digits beside it."""
    monkeypatch.setenv("HARNESS_DATA", str(own_checkout / "data"))
    shutil.copytree(data, own_checkout / "data")
    return RunsFolder(own_checkout / "home" / "runs", own_checkout / "data")


@pytest.fixture
def finish(runs: RunsFolder, write_record: Callable[..., Record]) -> Finish:
    """Return a function that records a run as finished with the inputs that it has now, later than all others."""
    finished: list[Record] = []

    def record(spec: Any, state: str = "done", **facts: Any) -> Record:
        shutil.rmtree(runs.run_folder(run_key(spec)), ignore_errors=True)
        write_spec(runs, spec)
        written = write_record(spec, state, inputs=read_inputs(runs, spec), **{"code": code_digest(spec), **facts})
        finished.append(replace(written, started_unix_s=len(finished) + 1.0, ended_unix_s=100.0))
        runs.write(finished[-1])
        return finished[-1]

    return record


def reported(checkout: Path, source: str = "", name: str = "") -> tuple[str, str]:
    """Return the number and the status of BYOL in the csv of Table 5b."""
    assert main(["report", *TABLE, *(["--from", source] if source else [])]) == 0
    with (checkout / "tables" / "built" / f"laptop-1seed{name}" / "supporting" / "table5b.details.csv").open() as file:
        row = next(row for row in csv.DictReader(file) if (row["cell"], row["metric"]) == ("byol", "linear.top1"))
    return row["ours"][:4], row["status"]


@pytest.mark.slow
def test_no_command_shows_the_evaluation_of_an_earlier_encoder(
    own_checkout: Path, finish: Finish, capsys: pytest.CaptureFixture[str]
) -> None:
    finish(BYOL.encoder, output="first")
    finish(BYOL.evaluation, results={TOP1: 52.8})
    assert reported(own_checkout) == ("52.8", "complete")
    finish(BYOL.encoder, output="second")
    capsys.readouterr()

    assert reported(own_checkout) == ("", "outdated")
    assert "\n-- outdated" in capsys.readouterr().out
    notes = (own_checkout / "tables" / "built" / "laptop-1seed" / "supporting" / "table5b.notes.md").read_text()
    assert any(mentions(line, "outdated", "byol", 0, 1) for line in notes.lower().splitlines())
    assert reported(own_checkout, f"sqlite:///{own_checkout}/home/mlflow.db", "-from-mlflow") == ("", "outdated")
    file = str(own_checkout / "all.json")
    assert main(["export", "results", "--out", file]) == 0
    assert reported(own_checkout, file, "-from-all") == ("", "outdated")
    capsys.readouterr()

    assert main(["explain", "table5b:byol"]) == 0
    explained = capsys.readouterr().out
    assert mentions(explained, "outdated")
    assert "52.8" not in explained
    assert main(["explain", BYOL.evaluation_key, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["state"] == "outdated"
    for command in ("status", "plan"):
        assert main([command, *TABLE, "--cell", "byol"]) == 0
        (line,) = capsys.readouterr().err.splitlines()
        assert mentions(line, "linear", "table5b:byol", 0, "harness run")


def test_equal_weights_keep_the_evaluation_and_its_note(
    own_checkout: Path, runs: RunsFolder, finish: Finish, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a result is hidden while its encoder is gone, and returns with the note on its earlier code."""
    finish(BYOL.encoder, output="first", code="earlier")
    finish(BYOL.evaluation, results={TOP1: 52.8}, code="earlier")
    shutil.rmtree(runs.run_folder(BYOL.encoder_key))
    assert reported(own_checkout) == ("", "outdated")
    finish(BYOL.encoder, output="first")
    capsys.readouterr()
    assert reported(own_checkout) == ("52.8", "complete")
    assert "--redo-changed" in capsys.readouterr().err


def test_an_evaluation_on_other_data_follows_the_dataset_of_its_encoder(
    own_checkout: Path, runs: RunsFolder, finish: Finish
) -> None:
    """Check that a changed dataset reaches a result through the pretraining run, whose weights are still the same."""
    finish(BYOL.encoder, output="first")
    evaluation = finish(BYOL.evaluation, results={TOP1: 52.8})
    runs.write(replace(evaluation, inputs={f"run:{BYOL.encoder_key}": "first"}))
    path = own_checkout / "data" / "digits" / "manifest.json"
    manifest = json.loads(path.read_text())
    manifest["files"]["train.beton"]["content"] = 64 * "0"
    path.write_text(json.dumps(manifest))
    assert read_status(runs, evaluation.key, BYOL.evaluation) == "outdated"
    assert reported(own_checkout) == ("", "outdated")


def test_curves_leave_out_an_outdated_pretraining(runs: RunsFolder, finish: Finish) -> None:
    record = finish(BYOL.encoder, output="first")
    point = {"time_unix_ms": 1, "step": 1, "metrics": {"pretrain.loss": 1.0}}
    (runs.attempt_folder(record.key) / "spool.jsonl").write_text(json.dumps(point) + "\n")

    def count_points() -> int:
        return len(tabulate_curves(expand_table("5b", "laptop", seeds=1, cell_id="byol"), Results(runs)))

    assert count_points() == 1
    runs.write(replace(record, inputs=dict.fromkeys(record.inputs, "other images")))
    assert count_points() == 0


@pytest.mark.parametrize("state", ["done", "retired", "failed"])
def test_an_evaluation_counts_as_diverged_if_its_repeated_encoder_does(
    runs: RunsFolder, finish: Finish, state: str
) -> None:
    finish(BYOL.encoder, output="first")
    finish(BYOL.evaluation, state, results={TOP1: 52.8})
    finish(BYOL.encoder, "diverged", output="none")
    assert read_status(runs, BYOL.evaluation_key, BYOL.evaluation) == "diverged"


def test_other_test_images_outdate_only_the_evaluation(own_checkout: Path, runs: RunsFolder, finish: Finish) -> None:
    finish(BYOL.encoder, output="first")
    finish(BYOL.evaluation, results={TOP1: 52.8})
    path = own_checkout / "data" / "digits" / "manifest.json"
    manifest = json.loads(path.read_text())
    manifest["files"]["test.beton"] |= {"content": 64 * "0", "sha256": 64 * "0"}
    path.write_text(json.dumps(manifest))
    assert read_status(runs, BYOL.encoder_key, BYOL.encoder) == "done"
    assert read_status(runs, BYOL.evaluation_key, BYOL.evaluation) == "outdated"


def test_a_further_list_matters_only_to_its_runs(runs: RunsFolder, data: Path) -> None:
    """Check that adding a list such as simclr-1 outdates nothing, and that a run on this list records it."""
    manifest = json.loads((data / "digits" / "manifest.json").read_text())
    before = read_inputs(runs, BYOL.evaluation)
    manifest["lists"]["simclr-1"] = {"images": 12, "sha256": 64 * "a"}
    assert runs.datasets is not None
    (runs.datasets / "digits" / "manifest.json").write_text(json.dumps(manifest))
    assert read_inputs(runs, BYOL.evaluation) == before
    on_list = read_inputs(runs, replace(BYOL.evaluation, data=replace(BYOL.evaluation.data, train="simclr-1")))
    assert on_list.items() <= dataset_digests(manifest).items()
    assert set(on_list.values()) - set(before.values()) == {16 * "a"}


def test_an_imported_encoder_needs_no_record(runs: RunsFolder, finish: Finish) -> None:
    """Check that an evaluation names the imported weights, and stays current without them, because its key does too."""
    imported = ImportedEncoderSpec(kind="imported", encoder="resnet18", width=1, padding="torch", tensors_sha256="ab")
    spec = replace(BYOL.evaluation, subject=write_spec(runs, imported))
    record = finish(spec, results={TOP1: 52.8})
    shutil.rmtree(runs.run_folder(spec.subject))
    assert (record.inputs["imported"], read_status(runs, record.key, spec)) == ("ab", "done")


def test_a_run_that_names_itself_is_outdated(finish: Finish) -> None:
    """Check that edited tags in somebody's MLflow cannot end a report in an endless recursion."""
    record = replace(finish(BYOL.encoder, output="first"), inputs={f"run:{BYOL.encoder_key}": "first"})
    assert InputCheck(lambda _: record, None).is_outdated(record)
