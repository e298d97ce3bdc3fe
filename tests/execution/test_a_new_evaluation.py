"""Add an evaluation by the steps of CONTRIBUTING.md, and follow it from its cell to its number."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.execution.context import RunContext
from harness.execution.evaluate import RUNNERS
from harness.execution.run import execute_run
from harness.specs.kinds import EVALUATION_CONFIGS, KINDS
from harness.specs.metrics import METRICS, Metric
from harness.tracking.records import RunsFolder, write_spec
from tests.support import copy_declarations
from tests.support.runs.nearest_mean import NearestMean, run_nearest_mean
from tests.support.yaml_files import edit_yaml

EVALUATION = """
kind: nearest_mean
evaluation: toy
evaluation_version: 1
data: {dataset: imagenet, train: train, select: valid, test: test, image_size: 16}
"""
TABLE = """
table: toy
question: How much does an encoder know before it is trained?
recipe: byol_r50_300ep
seeds: [0]
evaluate: nearest_mean
cells:
  - {id: random, untrained: true}
"""
LAYOUT = """
table: toy
caption: The nearest mean of untrained features
metrics: [toy.top1]
columns: {encoder: Encoder}
rows:
  - {cell: random, encoder: untrained}
paper: {random: {toy.top1: {mean: 90.0}}}
source: none
"""


@pytest.fixture
def _listed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Add the lines that a real evaluation gets in specs/kinds.py, specs/metrics.py and execution/evaluate.py."""
    monkeypatch.setitem(KINDS, "nearest_mean", NearestMean)
    monkeypatch.setitem(EVALUATION_CONFIGS, "nearest_mean", NearestMean)
    monkeypatch.setitem(METRICS, "toy.top1", Metric("toy.top1", "Nearest mean", "percent", 1, guesses=1))
    monkeypatch.setitem(RUNNERS, "nearest_mean", run_nearest_mean)


@pytest.mark.slow
@pytest.mark.usefixtures("_listed")
def test_a_toy_evaluation_from_its_cell_to_its_number(
    tmp_path: Path, data: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    root, home = tmp_path / "checkout", tmp_path / "home"
    copy_declarations(root)
    for file, text in (
        ("experiments/evaluations/nearest_mean.yaml", EVALUATION),
        ("experiments/tables/tabletoy.yaml", TABLE),
        ("tables/tabletoy.yaml", LAYOUT),
    ):
        (root / file).write_text(text)
    with edit_yaml(root / "experiments/profiles/laptop.yaml") as profile:
        profile["nearest_mean"] = {"data.dataset": {"value": "digits"}}
    monkeypatch.chdir(root)
    for name, value in (("ROOT", root), ("HOME", home), ("DATA", data)):
        monkeypatch.setenv(f"HARNESS_{name}", str(value))

    (replicate,) = expand_table("toy", "laptop").replicates
    assert main(["plan", "toy", "--json"]) == 0
    (planned,) = json.loads(capsys.readouterr().out)["runs"]
    assert (planned["kind"], planned["key"]) == ("nearest_mean", replicate.evaluation_key)

    runs = RunsFolder(home / "runs")
    write_spec(runs, replicate.encoder)
    key = write_spec(runs, replicate.evaluation)
    record = execute_run(key, RunContext(runs=str(runs.path), data=str(data), commit="test"))
    assert (record.state, key) == ("done", replicate.evaluation_key)
    assert record.results["toy.top1"] > 50, "this evaluation must tell most digits apart"

    assert main(["report", "toy"]) == 0
    assert f"{record.results['toy.top1']:.1f}" in capsys.readouterr().out
