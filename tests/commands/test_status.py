"""Test the overview that `harness status` prints without a name."""

from __future__ import annotations

import itertools
import json
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.core.errors import DataError
from harness.core.lease import LEASE_FILE, LeaseOwner
from harness.planning.site import read_site
from harness.study.study import Study
from harness.tracking.attempt import Attempt, begin_attempt
from harness.tracking.record import Record
from tests.support.sweeps import declare


@pytest.fixture(autouse=True)
def _here(own_checkout: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the home in which `write` writes records, and end `harness run` before it executes anything."""
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    monkeypatch.setattr("harness.study.running.ensure_datasets", Mock(side_effect=DataError("stopped")))


def read_overview(capsys: pytest.CaptureFixture[str]) -> list[str]:
    capsys.readouterr()
    assert main(["status"]) == 0
    return [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]


def test_an_empty_home(capsys: pytest.CaptureFixture[str]) -> None:
    (line,) = read_overview(capsys)
    assert line.startswith("nothing has been run in ")


def test_a_busy_home_fits_a_screen(
    write: Callable[..., Record],
    capsys: pytest.CaptureFixture[str],
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that running runs come first, then the latest requests with custom sweeps, and that no other is planned."""
    monkeypatch.setattr("harness.study.study.time", Mock(time=itertools.count().__next__))
    declare(["sweep", "byol_r50_300ep", "--name", "mine", "--grid", "objective.tau_base=0.5,0.6", "--seeds", "6"])
    assert main(["run", "5a"]) == 2
    for cell in expand_table("5b", "laptop").cells:
        assert main(["run", "5b", "--cell", cell]) == 2
    assert main(["run", "mine"]) == 2
    replicates = expand_table("mine", "laptop").replicates
    write(replicates[-1].evaluation, "failed")
    for replicate in replicates[:12]:
        record = write(replicate.encoder, "running")
        attempt = begin_attempt(read_site().runs, record.key, lambda _, record=record: record)
        assert isinstance(attempt, Attempt)
        request.addfinalizer(attempt.release)
    studies = Mock(wraps=Study)
    monkeypatch.setattr("harness.commands.status.Study", studies)
    lines = read_overview(capsys)
    assert len(lines) <= 24
    assert lines[0] == "12 runs running:"
    assert lines[1].startswith("0% pretrain mine (")
    assert lines[11:13] == ["and 2 more", "made last (and 3 earlier):"]
    assert lines[13].startswith("mine laptop ")
    assert lines[13].endswith("ago 0 of 30 runs finished, 12 running, 1 failed")
    assert {call.args[0] for call in studies.call_args_list} == {("mine",), ("5b",)}


def test_requests_that_are_damaged_or_name_a_deleted_table(
    own_checkout: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", "5b"]) == 2
    (own_checkout / "tables" / "table5b.yaml").unlink()
    (tmp_path / "requests" / "damaged.json").write_text("{")
    assert main(["status"]) == 0
    told = capsys.readouterr()
    assert "cannot be planned" in told.out
    assert "damaged.json cannot be read; delete it" in told.err


def test_a_home_without_requests_lists_only_what_has_begun(
    write: Callable[..., Record], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that tables of which nothing has been run at the profile do not count as made."""
    monkeypatch.setattr("harness.study.selection.table_layout_ids", lambda: ["5b"])
    monkeypatch.setattr("harness.study.selection.figure_ids", list)
    write(expand_table("5b", "imagenet").replicates[0].encoder, "failed")
    assert read_overview(capsys)[1].startswith("no experiment has runs at the profile laptop")
    write(expand_table("5b", "laptop").replicates[0].encoder, "failed")
    assert read_overview(capsys)[2].endswith("runs finished, 1 failed")


def test_a_command_counts_as_running_before_its_first_run(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the overview while data are prepared, and after the command has ended in a process that lives on."""
    during: list[str] = []

    def prepare(*_: object) -> None:
        during.extend(read_overview(capsys))
        raise DataError("stopped")

    monkeypatch.setattr("harness.study.running.ensure_datasets", prepare)
    assert main(["run", "5b", "--cell", "byol"]) == 2
    assert during[0].startswith("1 command at work, but no run right now")
    assert read_overview(capsys)[0] == "nothing is running"


def test_a_killed_command_is_not_at_work(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that the lease of a dead process does not count, and that the next command deletes it."""
    assert main(["run", "5b", "--cell", "byol"]) == 2
    left = tmp_path / "requests" / "driver-killed"
    left.mkdir()
    (left / LEASE_FILE).write_text(json.dumps(asdict(replace(LeaseOwner.this_process(), pid=2**22 + 1))))
    assert read_overview(capsys)[0] == "nothing is running"
    assert main(["run", "5b", "--cell", "byol"]) == 2
    assert [path.suffix for path in left.parent.iterdir()] == [".json"]
