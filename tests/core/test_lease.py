"""Check that a living process does not count as dead, and how soon a dead process is noticed."""

import errno
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import asdict, replace
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.core import lease
from harness.core.files import pid_namespace_id
from harness.core.lease import (
    Heartbeat,
    LeaseOwner,
    find_abandoned,
    is_abandoned,
    read_lease,
    seems_abandoned,
    write_lease,
)
from tests.support.programs.slurm import write_program

OWNER = """
import sys
from pathlib import Path
from harness.core import lease
lease.HEARTBEAT_SECONDS = 0.05
lease.write_lease(Path(sys.argv[1]))
heartbeat = lease.Heartbeat(Path(sys.argv[1]))
print("here", flush=True)
sys.stdin.readline()
heartbeat.stop()
"""


@pytest.fixture
def owner(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """Start another process that holds the lease of the folder tmp_path until it reads a line from stdin."""
    command = [sys.executable, "-c", OWNER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "here\n"
        yield process
        if process.poll() is None:
            process.communicate("\n", timeout=20)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Return the time on the clock of this process, which a test can advance."""
    now = [1000.0]
    monkeypatch.setattr(lease.time, "monotonic", lambda: now[0])
    return now


def elsewhere(folder: Path) -> None:
    """Write a lease that seems to belong to a process on another machine."""
    there = replace(LeaseOwner.this_process(), space="another machine")
    (folder / lease.LEASE_FILE).write_text(json.dumps(asdict(there)))


def test_a_process_deletes_its_lease_when_it_stops(tmp_path: Path, owner: subprocess.Popen[str]) -> None:
    assert not is_abandoned(tmp_path)
    owner.communicate("\n", timeout=20)
    assert is_abandoned(tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.skipif(sys.platform != "linux", reason="only /proc tells a zombie from a living process")
def test_a_killed_process_is_noticed_at_once(tmp_path: Path, owner: subprocess.Popen[str]) -> None:
    os.kill(owner.pid, signal.SIGKILL)
    os.waitid(os.P_PID, owner.pid, os.WEXITED | os.WNOWAIT)  # it stays a zombie
    assert is_abandoned(tmp_path)
    owner.wait(timeout=10)
    assert is_abandoned(tmp_path)
    assert seems_abandoned(tmp_path)


@pytest.mark.parametrize("years", [-30, 0, 30])
def test_the_clock_of_another_machine_does_not_matter(tmp_path: Path, clock: list[float], years: int) -> None:
    elsewhere(tmp_path)
    beat = time.time() + years * 365 * 86_400
    for _ in range(3):
        beat += 5
        os.utime(tmp_path / lease.LEASE_FILE, (beat, beat))
        assert not is_abandoned(tmp_path)
        clock[0] += lease.LEASE_TIMEOUT_SECONDS - 1
        assert not is_abandoned(tmp_path)
    clock[0] += 1
    assert is_abandoned(tmp_path)


def test_a_guess_trusts_the_age_of_a_lease_but_a_decision_watches_it(tmp_path: Path, clock: list[float]) -> None:
    elsewhere(tmp_path)
    before = (tmp_path / lease.LEASE_FILE).stat()
    assert not seems_abandoned(tmp_path)
    long_ago = time.time() - lease.LEASE_TIMEOUT_SECONDS - lease.MAX_CLOCK_SKEW_SECONDS - 1
    os.utime(tmp_path / lease.LEASE_FILE, (long_ago, long_ago))
    assert seems_abandoned(tmp_path)
    assert not is_abandoned(tmp_path), "the lease must be watched for the timeout first"
    assert (tmp_path / lease.LEASE_FILE).stat().st_ino == before.st_ino


def test_waiting_ends_when_a_lease_is_renewed_or_has_expired(
    tmp_path: Path, owner: subprocess.Popen[str], clock: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    dead = tmp_path / "dead"
    dead.mkdir()
    elsewhere(dead)
    monkeypatch.setattr(lease.time, "sleep", lambda seconds: clock.__setitem__(0, clock[0] + seconds))
    monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 1e6)
    assert find_abandoned([tmp_path]) == set()
    monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 30.0)
    assert find_abandoned([dead]) == {dead}


def test_heartbeats_continue_after_a_storage_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    beats = Mock(side_effect=chain([OSError(errno.ESTALE, "Stale file handle")], repeat(None)))
    monkeypatch.setattr(lease.os, "utime", beats)
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.01)
    heartbeat = Heartbeat(tmp_path)
    while beats.call_count < 3:
        time.sleep(0.01)
    heartbeat.stop()
    assert {call.args for call in beats.call_args_list} == {(tmp_path / lease.LEASE_FILE,)}


@pytest.mark.parametrize("hidden", [errno.EMFILE, errno.ENOENT], ids=["no file can be opened", "/proc hides it"])
def test_an_owner_counts_as_alive_if_proc_is_unreadable(
    tmp_path: Path, owner: subprocess.Popen[str], monkeypatch: pytest.MonkeyPatch, hidden: int
) -> None:
    read = Path.read_text

    def no_proc(path: Path, *arguments: str, **options: str) -> str:
        if path.is_relative_to("/proc"):
            raise OSError(hidden, os.strerror(hidden))
        return read(path, *arguments, **options)

    monkeypatch.setattr(Path, "read_text", no_proc)
    assert not is_abandoned(tmp_path)
    with monkeypatch.context() as kernel:
        kernel.setattr(os, "kill", Mock(side_effect=PermissionError))
        assert not is_abandoned(tmp_path), "a process of another user counts as alive"
    os.kill(owner.pid, signal.SIGKILL)
    owner.wait(timeout=10)
    assert is_abandoned(tmp_path)


@pytest.mark.parametrize("visible", [True, False])
def test_an_owner_in_another_container_counts_as_alive(tmp_path: Path, visible: bool) -> None:
    with subprocess.Popen([sys.executable, "-c", ""]) as ended:
        pass
    space = pid_namespace_id() if visible else "another boot or namespace"
    theirs = replace(LeaseOwner.this_process(), pid=ended.pid, began="1", space=space)
    (tmp_path / lease.LEASE_FILE).write_text(json.dumps(asdict(theirs)))
    assert is_abandoned(tmp_path) == visible


def test_a_folder_that_only_another_user_may_read_counts_as_in_use(
    tmp_path: Path, forbid: Callable[[Path], None]
) -> None:
    write_lease(tmp_path)
    forbid(tmp_path)
    assert not is_abandoned(tmp_path)
    assert not seems_abandoned(tmp_path)
    assert find_abandoned([tmp_path]) == set()


@pytest.mark.parametrize("content", ["", "{", "[]", '{"token": "1"}'])
def test_an_incomplete_lease_has_to_expire(tmp_path: Path, clock: list[float], content: str) -> None:
    (tmp_path / lease.LEASE_FILE).write_text(content)
    assert read_lease(tmp_path) is None
    assert not is_abandoned(tmp_path)
    clock[0] += lease.LEASE_TIMEOUT_SECONDS
    assert is_abandoned(tmp_path)


def test_a_lock_has_one_holder_until_it_dies_on_another_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lock = tmp_path / "lock"
    refuse = Mock(side_effect=BlockingIOError)
    monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 0.0)
    with ExitStack() as first:
        held = first.enter_context(lease.hold_lease(lock))
        with pytest.raises(BlockingIOError):
            first.enter_context(lease.hold_lease(lock, refuse))
        (held / lease.LEASE_FILE).write_text(json.dumps(asdict(replace(LeaseOwner.this_process(), space="far"))))
        with lease.hold_lease(lock, refuse) as successor:
            first.close()  # it was only frozen, and must not release the lock of its successor
            assert list(lock.iterdir()) == [successor]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("job", "state"), [("71", "CANCELLED"), ("72", "PENDING"), ("73", "RUNNING"), ("74", "")])
def test_a_fresh_lease_of_an_ended_slurm_job_seems_abandoned(
    job: str, state: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another job of the same array has been cancelled in any case."""
    write_program(tmp_path / "squeue", f"print('{job} {state}'); print('70 CANCELLED')")
    monkeypatch.setenv("PATH", str(tmp_path))
    with monkeypatch.context() as in_job:
        in_job.setenv("SLURM_JOB_ID", job)
        in_job.setenv("SLURMD_NODENAME", "node1")
        elsewhere(tmp_path)
    assert lease.seems_abandoned(tmp_path) == (state in ("CANCELLED", "PENDING"))


def test_a_login_shell_outlives_the_job_whose_id_it_has(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_program(tmp_path / "squeue", "print('75 COMPLETED')")
    monkeypatch.setenv("PATH", str(tmp_path))
    with monkeypatch.context() as in_salloc:
        in_salloc.setenv("SLURM_JOB_ID", "75")
        elsewhere(tmp_path)
    assert not lease.seems_abandoned(tmp_path)
