"""Check what a run reports while it executes: its metric log and its progress file."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.execution import run_observer as module
from harness.execution.progress_file import read_progress
from harness.execution.run_observer import RunObserver
from harness.specs.diagnosis import diagnose_pretraining
from harness.tracking.records import MetricLog
from harness.training.loop import TrainingProgress


def free() -> None:
    """Do nothing; this replaces the check that no other process has taken over the run."""


def test_progress_is_written_once_a_second(tmp_path: Path) -> None:
    watched = RunObserver(tmp_path, free)
    watched.progress(TrainingProgress(done=30, total=40, seconds=5.0, resumed_at=20))
    seen = read_progress(tmp_path)
    assert seen is not None
    assert (seen.done, seen.total, seen.updates_per_s) == (30, 40, 2.0)
    watched.progress(TrainingProgress(done=31, total=40, seconds=5.1, resumed_at=20))
    assert read_progress(tmp_path) == seen, "progress must not be written twice within a second"
    watched.progress(TrainingProgress(done=40, total=40, seconds=10.0, resumed_at=20))
    assert (read_progress(tmp_path) or seen).done == 40
    assert [path.name for path in tmp_path.iterdir()] == ["progress.json"]


@pytest.mark.parametrize("content", [b"", b'{"done": 1', b"{}", b'{"strange": 1}', b'{"d\xefne": 1}'])
def test_unreadable_progress_is_ignored(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "progress.json").write_bytes(content)
    assert read_progress(tmp_path) is None


@pytest.mark.parametrize("wrong", [{"loss": "high"}, {"loss": [1]}, {"total": "40"}, {"notes": [3]}])
def test_progress_with_a_value_of_another_type_is_ignored(tmp_path: Path, wrong: dict[str, object]) -> None:
    valid = {"done": 1, "total": 40, "updates_per_s": 2, "spent_s": 1.0, "time_unix_s": 0.0, "loss": float("nan")}
    (tmp_path / "progress.json").write_text(json.dumps(valid))
    assert read_progress(tmp_path) is not None
    (tmp_path / "progress.json").write_text(json.dumps({**valid, **wrong}))
    assert read_progress(tmp_path) is None


def test_the_cost_includes_all_attempts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = [100.0]
    monkeypatch.setattr(module.time, "monotonic", lambda: clock[0])
    first = RunObserver(tmp_path, free)
    clock[0] += 7
    first.progress(TrainingProgress(done=1, total=2, seconds=7.0, resumed_at=0))
    assert first.first_update_s == 7
    again = RunObserver(tmp_path, free)
    clock[0] += 5
    assert again.spent_s == 12


def test_time_is_divided_among_the_runs_of_a_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = [100.0]
    monkeypatch.setattr(module.time, "monotonic", lambda: clock[0])
    watched = RunObserver(tmp_path, free)
    for seconds, among in ((6, 2), (8, 3)):
        clock[0] += seconds
        watched.share_time(among)
    clock[0] += 9
    assert (watched.spent_s, watched.companions_s) == (6 + 8 / 2 + 9 / 3, 8 / 2 + 9 * 2 / 3)
    watched.progress(TrainingProgress(done=1, total=2, seconds=7.0, resumed_at=0))
    again = RunObserver(tmp_path, free)
    clock[0] += 5
    assert (again.spent_s, again.companions_s) == (13 + 5, 10)


def test_a_request_to_stop_is_never_forgotten(tmp_path: Path) -> None:
    answers = iter([False, True, False])
    watched = RunObserver(tmp_path, free, lambda: next(answers))
    assert [watched.stopping() for _ in range(3)] == [False, True, True]


def test_reports_are_diagnosed_only_when_they_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    diagnose = Mock(wraps=diagnose_pretraining)
    monkeypatch.setattr(module, "diagnose_pretraining", diagnose)
    monkeypatch.setattr(module, "FILE_INTERVAL_S", 0.0)
    watched = RunObserver(tmp_path, free)
    for reports, spread in enumerate((0.5, 0.7), 1):
        watched.report(10 * reports, {"pretrain.loss": 1.0, "pretrain.spread": spread})
        for done in range(10 * reports, 10 * reports + 3):
            watched.progress(TrainingProgress(done=done, total=40, seconds=1.0, resumed_at=0))
        assert json.loads((tmp_path / "progress.json").read_text())["diagnosis"]["spread"] == spread
        assert diagnose.call_count == reports


def test_brief_points_show_the_loss_but_are_no_reports(tmp_path: Path) -> None:
    watched = RunObserver(tmp_path, free)
    watched.report(150, {"pretrain.loss": 3.0})
    for step in (200, 400):
        watched.log(step, {"pretrain.loss": 2.0})
    again = RunObserver(tmp_path, free)
    again.resumed(350)
    again.log(400, {"pretrain.loss": 1.0})
    again.progress(TrainingProgress(done=400, total=7500, seconds=1.0, resumed_at=350))
    assert read_progress(tmp_path).loss == 1.0
    assert again.reports == [{"pretrain.loss": 3.0}]
    assert [point.step for point in MetricLog(tmp_path / "spool.jsonl").read()] == [150, 200, 400]
