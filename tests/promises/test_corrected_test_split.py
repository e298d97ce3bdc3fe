"""Correcting the test split updates the scores of pretraining runs without repeating the pretraining."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import harness
from harness.cli import main
from harness.data.preparation.prepare import prepare_dataset
from harness.data.readers.digits import read_digits
from tests.support.messages import mentions
from tests.support.public_commands import read_plan, run_here, watch_updates

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("project", "without_mlflow")]

SETTINGS = ["--set", "schedule.epochs=2", "--set", "data.image_size=8", "--evaluate", "none", "--name", "mine"]
SUPERVISED = ("supervised_r50", "pretrain.top1")
ONLINE = ("byol_r50_300ep", "pretrain.online_top1")


@pytest.fixture(autouse=True)
def without_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.study.output.files._add_custom_page", lambda *_: None)  # its figure takes seconds


def prepare_digits(*, has_wrong_test_labels: bool) -> None:
    digits = read_digits()
    labels = digits.labels.copy()
    if has_wrong_test_labels:
        labels[digits.splits["test"]] = 0
    shutil.rmtree("home/data/digits")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.data.readers.digits.read_digits", lambda: replace(digits, labels=labels))
        prepare_dataset("digits", Path("home/data").absolute(), lambda _: None)


def read_result(metric: str, source: str | None = None) -> tuple[str, float | None]:
    (row,) = harness.results("mine", source=source).query("metric == @metric").itertuples()
    return row.state, None if np.isnan(row.value) else row.value


def find_attempt() -> Path:
    (folder,) = Path("home/runs").glob("*/attempt-*")
    return folder


@pytest.mark.parametrize(("recipe", "metric"), [SUPERVISED, pytest.param(*ONLINE, marks=pytest.mark.soak)])
def test_a_classifier_is_scored_again_without_training(
    recipe: str, metric: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Compare with a run that has only ever seen the correct test split."""
    run_here(recipe, *SETTINGS)
    expected = harness.results("mine")
    shutil.rmtree("home/runs")
    prepare_digits(has_wrong_test_labels=True)
    run_here("mine")
    assert not harness.results("mine")["value"].equals(expected["value"])

    prepare_digits(has_wrong_test_labels=False)
    capsys.readouterr()
    assert read_result(metric) == ("outdated", None)
    assert mentions(capsys.readouterr().err, "harness run")
    assert read_result("pretrain.loss")[0] == "done"
    assert main(["explain", find_attempt().parent.name, "--json"]) == 0
    assert metric not in json.loads(capsys.readouterr().out)["results"]
    assert main(["export", "results", "--out", "all.json"]) == 0
    assert read_result(metric, "all.json") == ("outdated", None)

    (find_attempt() / "method.pt").unlink()  # as `harness clean` may
    with watch_updates() as updates:
        run_here("mine")
    assert updates == []
    assert harness.results("mine").equals(expected)
    assert read_plan("mine")["to_run"] == 0


def test_a_run_without_a_classifier_keeps_all_but_its_score() -> None:
    recipe, metric = ONLINE
    run_here(recipe, *SETTINGS)
    (find_attempt() / "classifier.safetensors").unlink()
    prepare_digits(has_wrong_test_labels=True)
    assert read_result(metric) == ("outdated", None)
    assert read_result("pretrain.loss")[0] == "done"
    assert read_plan("mine")["to_run"] == 0


def test_a_damaged_classifier_costs_no_encoder(capsys: pytest.CaptureFixture[str]) -> None:
    recipe, metric = SUPERVISED
    run_here(recipe, *SETTINGS)
    (find_attempt() / "classifier.safetensors").write_bytes(b"damaged")
    prepare_digits(has_wrong_test_labels=True)
    capsys.readouterr()
    assert main(["run", "mine", "--debug"]) == 1
    assert "classifier.safetensors" in capsys.readouterr().err
    assert read_result(metric) == ("outdated", None)
    assert read_result("pretrain.loss")[0] == "done"
