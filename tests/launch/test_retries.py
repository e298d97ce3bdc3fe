"""Check how often failed attempts are retried, and what is recorded about them."""

from __future__ import annotations

import errno
import itertools
import json
import pickle
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from harness.core.errors import CustomCodeError, MethodRefusedError
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempt import Attempt
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder

pytest.importorskip("ray.tune")
from ray import cloudpickle
from ray.exceptions import ActorDiedError, RayActorError

from harness.launch import retries
from harness.launch.failures import PlacementError, UnsuitableNodeError, WorkerLostError
from harness.launch.retries import FailureCallback, RetryCounter
from tests.launch.test_failures import OWN, raised

Tiny = tuple[PretrainSpec, LinearSpec]
Write = Callable[..., Record]


@pytest.fixture
def begun(write: Write, tiny: Tiny, runs: RunsFolder) -> str:
    """Return the key of a run that has started."""
    key = write(tiny[0], "running").key
    assert runs.attempt_folder(key).is_dir()
    return key


def test_own_errors_and_losses_are_counted_separately(runs: RunsFolder, begun: str) -> None:
    """Check that after ten lost workers, a run can still fail three times by its own errors."""
    tried = RetryCounter(runs)
    for _ in range(retries.LOST_WORKER_RETRIES):
        tried.record_failure(begun, ActorDiedError())
    for _ in range(retries.ERROR_RETRIES):
        tried.record_failure(begun, raised(OWN))
    assert not tried.is_exhausted(begun)
    tried.record_failure(begun, raised(OWN))
    assert tried.is_exhausted(begun)
    assert "ValueError: a batch of 3 (attempt 13;" in tried.failure_reason(begun)


@pytest.mark.parametrize("mistake", [CustomCodeError, MethodRefusedError])
def test_a_mistake_in_a_method_is_not_retried(runs: RunsFolder, begun: str, mistake: type[CustomCodeError]) -> None:
    """Check that a mistake, which every attempt would repeat, ends the run at once."""
    tried = RetryCounter(runs)
    tried.record_failure(begun, cloudpickle.loads(cloudpickle.dumps(raised(mistake("a global", "move it")))))
    assert tried.is_exhausted(begun)


def test_a_run_that_always_loses_its_worker_fails(runs: RunsFolder, begun: str) -> None:
    """Check that a run that loses its worker every time is recorded as failed, with the reason."""
    tried = RetryCounter(runs)
    for _ in range(retries.LOST_WORKER_RETRIES + 1):
        assert not tried.is_exhausted(begun)
        tried.record_failure(begun, ActorDiedError())
    assert tried.is_exhausted(begun)
    tried.give_up(begun)
    record = runs.read(begun)
    assert record is not None
    assert record.state == "failed"
    assert record.error is not None
    assert record.error.startswith("its process died: killed, crashed, or out of memory (attempt 11;")
    assert not (runs.attempt_folder(begun) / "lease.json").exists()


def test_losses_are_counted_anew_after_progress(runs: RunsFolder, begun: str) -> None:
    """Check that the count of lost workers restarts after each new checkpoint, so that long runs survive preemption."""
    tried, folder = RetryCounter(runs), runs.attempt_folder(begun) / "checkpoints"
    folder.mkdir()
    for step in range(3 * retries.LOST_WORKER_RETRIES):
        (folder / f"checkpoint-{step:09d}.pt").touch()
        tried.record_failure(begun, ActorDiedError())
        assert not tried.is_exhausted(begun)
    for _ in range(retries.LOST_WORKER_RETRIES):
        tried.record_failure(begun, ActorDiedError())
    assert tried.is_exhausted(begun)


def test_an_attempt_without_a_free_slot_does_not_count(runs: RunsFolder, begun: str) -> None:
    """Check that waiting for CPUs and GPUs uses up no retries in the first hour, and is reported once."""
    said: list[str] = []
    minutes = itertools.count()
    tried = RetryCounter(runs, say=said.append, clock=lambda: 30.0 * next(minutes))
    for _ in range(3 * retries.LOST_WORKER_RETRIES):
        tried.record_failure(begun, raised(PlacementError("no room")))
    assert not tried.is_exhausted(begun)
    assert not (runs.run_folder(begun) / "attempts.jsonl").exists()
    assert [begun in line and "no room" in line for line in said] == [True]


def test_a_run_without_a_free_slot_fails_in_the_end(runs: RunsFolder, begun: str) -> None:
    """Check that each hour of waiting for CPUs and GPUs counts as a lost worker, so that the waiting ends."""
    hours = itertools.count()
    tried = RetryCounter(runs, say=[].append, clock=lambda: retries.PLACEMENT_TIMEOUT_S * next(hours))
    for _ in range(retries.LOST_WORKER_RETRIES + 1):
        assert not tried.is_exhausted(begun)
        tried.record_failure(begun, raised(PlacementError("no room")))
    assert tried.is_exhausted(begun)
    assert tried.failure_reason(begun).startswith("no room (attempt 11;")


def test_each_attempt_is_recorded(runs: RunsFolder, begun: str, hold: Callable[[str], Attempt]) -> None:
    """Check that time, node, cause and error of each attempt are recorded, and that a later sweep adds to this list."""
    attempt = hold(begun)
    RetryCounter(runs).record_failure(begun, raised(WorkerLostError("rank 1: its node died")))
    attempt.release()
    RetryCounter(runs).record_failure(begun, raised(OWN))
    lines = [json.loads(line) for line in (runs.run_folder(begun) / "attempts.jsonl").read_text().splitlines()]
    assert [(line["fault"], line["what"]) for line in lines] == [
        ("node or worker", "rank 1: its node died"),
        ("run", "ValueError: a batch of 3"),
    ]
    assert lines[1]["node"] == "10.0.0.7"
    assert lines[0]["time_unix_s"] <= lines[1]["time_unix_s"]


def test_the_record_s_error_takes_precedence_over_ray_s(runs: RunsFolder, tiny: Tiny, write: Write) -> None:
    """Check that the reported reason for a failure is the error in the run's record, not the error that Ray reports."""
    key = write(tiny[0], "failed", error="DiskFullError: no space is left").key
    tried = RetryCounter(runs)
    tried.record_failure(key, raised(OWN))
    assert tried.failure_reason(key).startswith("DiskFullError: no space is left (attempt 1;")


def test_a_storage_error_does_not_lose_an_attempt(
    runs: RunsFolder, begun: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a storage error while an attempt is recorded neither ends the sweep nor loses the attempt."""
    stale = Mock(side_effect=OSError(errno.ESTALE, "Stale file handle"))
    tried = RetryCounter(runs)
    with monkeypatch.context() as storage:
        for look in ("read_bytes", "glob", "iterdir"):
            storage.setattr(Path, look, stale)
        tried.record_failure(begun, raised(OWN))
    assert stale.call_count == 3 * 6, "checkpoint, record and lease are each looked for six times"
    assert tried.failure_reason(begun).startswith("ValueError: a batch of 3 (attempt 1;")


@pytest.mark.parametrize("kept", [True, False])
def test_errors_of_tune_s_trials_are_recorded(runs: RunsFolder, begun: str, tmp_path: Path, kept: bool) -> None:
    """Check that a trial's error is read from Ray Tune's pickled exception or, if there is none, from its text file."""
    error, words = tmp_path / "error.pkl", tmp_path / "error.txt"
    error.write_bytes(pickle.dumps(RayActorError()))
    words.write_text("Failure # 1\nthe runtime environment could not be made\n")
    trial: Any = SimpleNamespace(
        config={"key": begun}, pickled_error_file=str(error) if kept else None, error_file=str(words)
    )
    tried = RetryCounter(runs)
    FailureCallback(tried, pytest.fail, pytest.fail).on_trial_error(0, [trial], trial)
    what = "its process died" if kept else "the runtime environment could not be made"
    assert tried.failure_reason(begun).startswith(what)
    line = json.loads((runs.run_folder(begun) / "attempts.jsonl").read_text())
    assert line["fault"] == "node or worker"


def test_an_unsuitable_node_is_refused(runs: RunsFolder, begun: str, tmp_path: Path) -> None:
    """Check that the sweep learns of such a node from the error alone, and that the run loses none of its retries."""
    error, refused, said = tmp_path / "error.pkl", list[str](), list[str]()
    error.write_bytes(cloudpickle.dumps(raised(UnsuitableNodeError("node b has no folder /data", "b1"))))
    trial: Any = SimpleNamespace(config={"key": begun}, pickled_error_file=str(error))
    tried = RetryCounter(runs, say=said.append)
    for _ in range(20):
        FailureCallback(tried, pytest.fail, refused.append).on_trial_error(0, [trial], trial)
    assert set(refused) == {"b1"}
    assert not tried.is_exhausted(begun)
    assert ["node b has no folder /data" in line for line in said] == [True]
