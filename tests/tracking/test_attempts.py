"""Check that only one process works on a run, and that a process mistaken for dead cannot change the run's result."""

import errno
import os
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.core import lease
from harness.tracking import attempts as module
from harness.tracking.attempts import (
    MAX_DEATHS_IN_A_ROW,
    Attempt,
    TakenOverError,
    attempt_is_over,
    attempt_seems_over,
    begin_attempt,
    end_dead_attempt,
    end_idle_run,
)
from harness.tracking.records import MetricLog, Record, RunsFolder
from tests.support.messages import mentions, raises_naming

KEY = "a" * 16
Make = Callable[..., Record]


@pytest.fixture
def start(runs: RunsFolder, record: Make) -> Callable[..., Attempt]:
    """Return a function that starts a new attempt to execute a run."""

    def made(commit: str = "c0ffee") -> Attempt:
        found = begin_attempt(
            runs, KEY, lambda _: record(KEY, state="running", commit=commit, ended_unix_s=None, results={})
        )
        assert isinstance(found, Attempt)
        return found

    return made


@pytest.fixture
def die(monkeypatch: pytest.MonkeyPatch) -> Callable[[Attempt], None]:
    """Return a function that makes the process of an attempt seem dead, although it continues."""

    def seem_dead(attempt: Attempt) -> None:
        monkeypatch.setattr(
            module, "is_abandoned", lambda folder: folder == attempt.folder or lease.is_abandoned(folder)
        )

    return seem_dead


def steps(folder: Path) -> list[int]:
    return [point.step for point in MetricLog(folder / "spool.jsonl").read()]


def test_only_one_process_works_on_a_run(runs: RunsFolder, record: Make, start: Callable[..., Attempt]) -> None:
    first = start()
    assert begin_attempt(runs, KEY, lambda _: record(KEY)) is None
    assert not attempt_is_over(first.folder)
    assert not attempt_seems_over(first.folder)
    first.raise_if_taken_over()
    first.release()
    second = start()
    assert (first.folder.name, second.folder.name) == ("attempt-1", "attempt-2")
    done = record(KEY)
    second.end(done)
    second.release()
    assert runs.read(KEY) == done
    assert begin_attempt(runs, KEY, lambda _: record(KEY)) == done, "a finished run must not be repeated"
    assert not list(runs.path.rglob("lease.json"))
    assert not list(runs.path.rglob(".*"))


def test_a_frozen_process_adds_no_metrics(
    start: Callable[..., Attempt], runs: RunsFolder, die: Callable[..., None]
) -> None:
    woken = start()
    log = MetricLog(woken.folder / "spool.jsonl")
    log.append(1, {"loss": 1.0})
    with log.path.open("ab") as file:  # here, the process freezes between opening the file and writing to it
        die(woken)
        successor = start()
        MetricLog(successor.folder / "spool.jsonl").append(2, {"loss": 2.0})
        file.write(b'{"time_unix_ms": 1, "step": 2, "metrics": {"loss": -1.0}}\n')
    assert steps(runs.attempt_folder(KEY)) == [1, 2]
    assert MetricLog(runs.attempt_folder(KEY) / "spool.jsonl").read()[1].metrics == {"loss": 2.0}
    successor.release()
    woken.release()


def test_a_frozen_process_changes_no_result(
    start: Callable[..., Attempt], runs: RunsFolder, record: Make, die: Callable[..., None]
) -> None:
    woken = start(commit="old")
    die(woken)
    successor = start(commit="new")
    done = record(KEY, commit="new")
    for state in ("done", "failed"):
        with raises_naming(TakenOverError, woken.folder):
            woken.end(record(KEY, commit="old", state=state))
        with pytest.raises(TakenOverError):
            woken.raise_if_taken_over()
        if state == "done":
            assert getattr(runs.read(KEY), "commit", None) == "new"
            successor.end(done)
    assert runs.read(KEY) == done
    successor.release()
    woken.release()


def test_a_frozen_process_adds_no_checkpoint(
    start: Callable[..., Attempt], runs: RunsFolder, die: Callable[..., None]
) -> None:
    woken = start()
    saved = woken.folder / "checkpoints"
    saved.mkdir()
    (saved / "checkpoint-000000010.pt").write_bytes(b"ten")
    die(woken)
    successor = start()
    assert not saved.exists(), "old checkpoints must not take up space"
    saved.mkdir()
    (saved / "checkpoint-000000020.pt").write_bytes(b"twenty")
    die(successor)
    third = start()
    assert [path.read_bytes() for path in (third.folder / "checkpoints").iterdir()] == [b"ten"]
    for attempt in (woken, successor, third):
        attempt.release()


def test_only_one_process_takes_over_a_run(
    start: Callable[..., Attempt], runs: RunsFolder, die: Callable[..., None]
) -> None:
    dead = start()
    die(dead)
    together = threading.Barrier(8)
    won: list[Attempt] = []

    def take() -> None:
        together.wait()
        found = begin_attempt(runs, KEY, lambda known: known or pytest.fail("it has begun"))
        if isinstance(found, Attempt):
            won.append(found)

    threads = [threading.Thread(target=take) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    (winner,) = won
    winner.raise_if_taken_over()
    winner.release()
    dead.release()
    assert sorted(path.name for path in runs.run_folder(KEY).iterdir()) == ["attempt-1", "attempt-2"]


def test_a_sweep_can_end_the_attempt_of_a_dead_process(
    start: Callable[..., Attempt], runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a new process can begin a run as soon as a sweep has ended the attempt of a dead process."""
    silent = start()
    monkeypatch.setattr(module, "is_abandoned", lambda _: False)
    assert not end_dead_attempt(silent.folder)
    assert begin_attempt(runs, KEY, lambda known: known or pytest.fail("it has begun")) is None
    monkeypatch.setattr(module, "is_abandoned", lambda _: True)
    assert end_dead_attempt(silent.folder)
    monkeypatch.setattr(module, "is_abandoned", lambda _: False)
    start().release()
    silent.release()


def test_a_run_fails_if_every_process_dies(
    start: Callable[..., Attempt], runs: RunsFolder, record: Make, die: Callable[..., None]
) -> None:
    attempts = []
    for number in range(MAX_DEATHS_IN_A_ROW + 3):
        attempts.append(start())
        die(attempts[-1])
        if number == 2:  # a new checkpoint resets the count of dead processes
            saved = attempts[-1].folder / "checkpoints"
            saved.mkdir()
            (saved / "checkpoint-000000010.pt").touch()
            later = (attempts[-1].folder / "started.json").stat().st_mtime_ns + 1
            os.utime(saved / "checkpoint-000000010.pt", ns=(later, later))
    parked = begin_attempt(runs, KEY, lambda known: known or pytest.fail("it has begun"))
    assert isinstance(parked, Record)
    assert parked.state == "failed"
    assert mentions(parked.error, MAX_DEATHS_IN_A_ROW, os.getpid())
    start().release()
    for attempt in attempts:
        attempt.release()


def test_a_retired_run_starts_from_scratch(start: Callable[..., Attempt], runs: RunsFolder, record: Make) -> None:
    first = start()
    MetricLog(first.folder / "spool.jsonl").append(1, {"loss": 1.0})
    first.end(record(KEY))
    first.release()
    runs.write(record(KEY, state="retired"))
    second = start()
    assert steps(second.folder) == []
    assert steps(first.folder) == [1]
    second.release()


def test_a_run_without_attempts_continues(start: Callable[..., Attempt], runs: RunsFolder, record: Make) -> None:
    """Check that a run continues from files that lie directly in its folder, as in tests/golden/home."""
    runs.write(record(KEY, state="running", ended_unix_s=None))
    MetricLog(runs.attempt_folder(KEY) / "spool.jsonl").append(1, {"loss": 1.0})
    assert runs.attempt_folder(KEY) == runs.run_folder(KEY)
    attempt = start()
    assert steps(attempt.folder) == [1]
    assert runs.keys() == [KEY]
    attempt.release()


def test_checkpoints_are_copied_where_links_across_folders_fail(
    start: Callable[..., Attempt], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that checkpoints are copied if storage allows no hard links between folders, as on some BeeGFS systems."""
    first = start()
    (first.folder / "checkpoints").mkdir()
    (first.folder / "checkpoints" / "checkpoint-000000010.pt").write_bytes(b"ten")
    first.release()
    link = os.link

    def within(file: Path, name: Path) -> None:
        if Path(file).parent != Path(name).parent:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        link(file, name)

    monkeypatch.setattr(os, "link", within)
    second = start()
    assert (second.folder / "checkpoints" / "checkpoint-000000010.pt").read_bytes() == b"ten"
    second.release()


def test_a_run_whose_dead_process_still_holds_the_lease_gets_a_reason_for_its_end(
    runs: RunsFolder, start: Callable[..., Attempt], monkeypatch: pytest.MonkeyPatch
) -> None:
    attempt = start()
    attempt.release()
    lease.write_lease(attempt.folder)  # its process seems to live, but nothing renews it
    monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 0.2)
    end_idle_run(runs, KEY, "failed", "its process died")
    found = runs.read(KEY)
    assert found is not None
    assert (found.state, found.error) == ("failed", "its process died")


def test_only_an_idle_run_gets_a_reason_for_its_end(
    runs: RunsFolder, start: Callable[..., Attempt], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.05)
    end_idle_run(runs, "b" * 16, "failed", "nothing")
    assert runs.read("b" * 16) is None
    attempt = start()
    end_idle_run(runs, KEY, "failed", "it is busy")
    attempt.raise_if_taken_over()
    attempt.release()
    end_idle_run(runs, KEY, "failed", "rank 1 is gone")
    end_idle_run(runs, KEY, "failed", "something else")
    found = runs.read(KEY)
    assert found is not None
    assert (found.state, found.error) == ("failed", "rank 1 is gone")


def test_a_lost_answer_of_the_server_is_no_failure(
    runs: RunsFolder, start: Callable[..., Attempt], record: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that an operation on NFS counts as successful if it was executed, even if the server reports an error."""
    rename, link = Path.rename, os.link

    def renamed(path: Path, target: Path) -> None:
        rename(path, target)
        raise FileNotFoundError(errno.ENOENT, "No such file or directory")

    def linked(file: Path, name: Path) -> None:
        link(file, name)
        raise FileExistsError(errno.EEXIST, "File exists")

    with monkeypatch.context() as server:
        server.setattr(Path, "rename", renamed)
        server.setattr(os, "link", linked)
        attempt = start()
        attempt.end(record(KEY))
    assert runs.read(KEY) == record(KEY)
    attempt.release()


def test_dead_processes_are_counted_until_one_releases_the_run(
    start: Callable[..., Attempt], runs: RunsFolder, die: Callable[..., None]
) -> None:
    first = start()
    die(first)
    second = start()
    assert replace(second.record, deaths_in_a_row=0) == first.record
    assert second.record.deaths_in_a_row == 1
    second.release()
    third = start()
    assert third.record.deaths_in_a_row == 0
    third.release()
    first.release()
