"""Test the overview that `harness status` prints without a name."""

from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.cli import main
from harness.config.expansion.expand import expand_table
from harness.core.errors import DataError
from harness.core.files import write_json
from harness.execution.progress_file import RunProgress
from harness.tracking.attempts import Attempt
from harness.tracking.records import Record
from tests.support.messages import mentions


@pytest.fixture(autouse=True)
def _here(own_checkout: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the results directory of `write_record`, and stop `harness run` before it launches anything."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.setattr("harness.study.running.ensure_datasets", Mock(side_effect=DataError("stopped")))


def read_overview(capsys: pytest.CaptureFixture[str]) -> list[str]:
    capsys.readouterr()
    assert main(["status"]) == 0
    return [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]


def test_an_empty_results_directory(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (line,) = read_overview(capsys)
    assert mentions(line, tmp_path, "harness run")


def test_only_running_runs_are_shown_with_their_cell_profile_and_progress(
    write_record: Callable[..., Record], hold_run: Callable[[str], Attempt], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", "5b", "--profile", "imagenet"]) == 2
    first, second, _ = expand_table("5b", "imagenet", cell_id="simclr").cell_seeds
    write_record(first.encoder, "done")
    assert first.encoder_key not in " ".join(read_overview(capsys))
    attempt = hold_run(write_record(second.encoder, "running").key)
    write_json(attempt.folder / "progress.json", asdict(RunProgress(25, 100, 1.0, 25.0, 0.0, loss=1.5)))
    _, experiment, *_, row = read_overview(capsys)
    assert mentions(experiment, "table5b", "imagenet", "running", "1 of 48")
    assert row.split() == ["pretrain", "table5b:simclr:1", "imagenet", second.encoder_key, "25%", "1.5"]


def test_a_run_without_a_name_is_shown_by_its_key(
    hold_run: Callable[[str], Attempt], capsys: pytest.CaptureFixture[str]
) -> None:
    hold_run("0123456789abcdef")
    _, row = read_overview(capsys)
    assert row == "0123456789abcdef"
