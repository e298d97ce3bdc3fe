"""Check that processes which make no more updates are ended, and that slow or starting processes are not."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest

from harness.core.lease import LEASE_FILE, LeaseOwner, _process_start_time, write_lease
from harness.core.processes import pid_namespace_id
from harness.execution.progress_file import RunProgress
from harness.tracking.attempt import Attempt
from harness.tracking.runs_folder import RunsFolder
from tests.support.processes import Child

pytest.importorskip("ray.tune")
from harness.launch import watchdog
from harness.launch.ray_cluster import connect_to_ray
from harness.launch.watchdog import POLL_INTERVAL_S, Watchdog, kill_process


def test_a_run_that_makes_no_more_updates_is_ended(runs: RunsFolder, hold: Callable[[str], Attempt]) -> None:
    """Check that a process is ended an hour after its last update, but neither before its first nor after its last."""
    folder, now = hold("run").folder, [0.0]
    killed, said = list[LeaseOwner](), list[str]()
    hanging = Watchdog(runs, said.append, killed.append, lambda: now[0])
    trials = [SimpleNamespace(status=status, config={"key": "run"}) for status in ("TERMINATED", "RUNNING")]

    def wait(hours: float, done: int) -> int:
        """Let a run that has made `done` of 100 updates make no more for some hours; return how often it was ended."""
        seen = RunProgress(done=done, total=100, updates_per_s=1.0, spent_s=0.0, time_unix_s=0.0)
        (folder / "progress.json").write_text(json.dumps(asdict(seen)))
        for _ in range(round(hours * 3600 / POLL_INTERVAL_S)):
            now[0] += POLL_INTERVAL_S
            os.utime(folder / LEASE_FILE, (now[0], now[0]))
            hanging.on_step_begin(0, trials)
        return len(killed)

    assert wait(5.0, done=10) == 0, "these updates may be those of the previous attempt"
    assert wait(0.9, done=11) == 0
    now[0] += 36_000  # the sweep itself was stopped
    assert wait(0.9, done=12) == 0
    assert wait(0.2, done=12) == 1
    assert killed == [LeaseOwner.this_process()]
    assert f"its process {os.getpid()} on" in said[0]
    assert wait(0.5, done=99) == 1
    assert wait(5.0, done=100) == 1, "scoring a network takes time"


def test_a_frozen_process_can_be_killed() -> None:
    """Check that a process that was stopped is killed, and that a later process with the same id is not."""
    with Child([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        LeaseOwner("here", process.pid, "1", pid_namespace_id()).kill()
        LeaseOwner("here", process.pid, _process_start_time(process.pid), "another machine").kill()
        assert process.poll() is None
        LeaseOwner("here", process.pid, _process_start_time(process.pid), pid_namespace_id()).kill()
        assert process.wait(60) == -signal.SIGKILL


@pytest.mark.parametrize("scoring", [False, True], ids=["starting", "scoring"])
def test_a_process_that_does_not_renew_its_lease_is_ended(
    runs: RunsFolder, hold: Callable[[str], Attempt], scoring: bool
) -> None:
    """Check that a process is ended if it freezes at a time at which no updates are expected."""
    attempt, now, killed, said = hold("run"), [0.0], list[LeaseOwner](), list[str]()
    attempt.release()
    write_lease(attempt.folder)  # nothing renews this lease
    if scoring:
        seen = RunProgress(done=100, total=100, updates_per_s=1.0, spent_s=0.0, time_unix_s=0.0)
        (attempt.folder / "progress.json").write_text(json.dumps(asdict(seen)))
    hanging = Watchdog(runs, said.append, killed.append, lambda: now[0])

    def look(times: int) -> list[LeaseOwner]:
        for _ in range(times):
            now[0] += 100 * POLL_INTERVAL_S  # only the number of looks counts
            hanging.on_step_begin(0, [SimpleNamespace(status="RUNNING", config={"key": "run"})])
        return killed

    assert look(15) == []
    os.utime(attempt.folder / LEASE_FILE, (1, 1))
    assert look(15) == []
    assert look(1) == [LeaseOwner.this_process()]
    assert "no sign of life for 15" in said[0]


@pytest.mark.parametrize("running", [120, 512, 4000])
def test_more_runs_do_not_cost_more_reads(runs: RunsFolder, monkeypatch: pytest.MonkeyPatch, running: int) -> None:
    """Check that shared storage is asked about two runs a second on average, however large the cluster is."""
    now, read = [0.0], list[object]()
    monkeypatch.setattr(watchdog, "read_lease", read.append)
    hanging = Watchdog(runs, pytest.fail, pytest.fail, lambda: now[0])
    trials = [SimpleNamespace(status="RUNNING", config={"key": "run"})] * running
    for now[0] in range(4000):
        hanging.on_step_begin(0, trials)
    assert len(read) == pytest.approx(2 * 4000, abs=running / 2)


@pytest.mark.ray
@pytest.mark.slow
def test_ray_ends_a_frozen_process_on_its_node() -> None:
    """Check that the node that a lease names ends a process that was stopped and is never continued."""
    with connect_to_ray(None), Child([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        kill_process(replace(LeaseOwner.this_process(), pid=process.pid, began=_process_start_time(process.pid)))
        assert process.wait(60) == -signal.SIGKILL
