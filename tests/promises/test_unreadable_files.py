"""A file that this version cannot read gets an error with a remedy, and neither the file nor any result is lost."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from harness.cli import main
from harness.tracking.records import add_checksum, read_record_file
from tests.support.messages import mentions
from tests.support.public_commands import SHORT, read_scores, run_here
from tests.support.sweeps import saved_file

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("project")]


@pytest.mark.parametrize(
    ("line", "name"), [("config_version: 2", "config_version"), ("grid: {optimizer.trust: [1, 2]}", "optimizer.trust")]
)
def test_an_experiment_with_an_unknown_key_keeps_its_file_and_its_results(
    line: str, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    run_here("byol", *SHORT, "--name", "mine")
    scores = read_scores("mine")
    definition = saved_file("mine").read_text()
    saved_file("mine").write_text(f"{line}\n{definition}")
    for command in ("run", "report", "status"):
        capsys.readouterr()
        assert main([command, "mine"]) == 2
        assert mentions(capsys.readouterr().err, "experiment.yaml:1", name)
    for command in ("list experiments", "status", "export results", "clean --yes"):
        assert main(command.split()) in (0, 2)
    assert main(["mlflow", "sync"]) == 1
    assert saved_file("mine").read_text() == f"{line}\n{definition}"
    saved_file("mine").write_text(definition)
    assert read_scores("mine") == scores


def test_a_run_whose_spec_has_an_unknown_setting_keeps_its_results(capsys: pytest.CaptureFixture[str]) -> None:
    run_here("byol", *SHORT, "--name", "mine")
    scores = read_scores("mine")
    for file in Path("home/runs").glob("*/spec.json"):
        file.write_text(file.read_text().replace("flip_prob", "flip"))
    for file in Path("home/runs").glob("*/*/record.json"):
        record = read_record_file(file)
        assert record is not None
        spec = json.loads(json.dumps(record.spec).replace("flip_prob", "flip"))
        file.write_text(json.dumps(add_checksum(replace(record, spec=spec))))
    assert read_scores("mine") == scores
    for command in ("plan mine", "explain mine:byol", "export results", "mlflow sync", "clean"):
        assert main(command.split()) == 0
    capsys.readouterr()
    assert main(["export", "mine:byol"]) == 2
    assert mentions(capsys.readouterr().err, "spec.json")
