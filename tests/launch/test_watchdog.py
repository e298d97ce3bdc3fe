"""Check that stalled processes are killed, and that slow or starting processes are not."""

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

from harness.core.files import pid_namespace_id
from harness.core.lease import LEASE_FILE, LeaseOwner, _process_start_time, write_lease
from harness.execution.progress_file import RunProgress
from harness.tracking.attempts import Attempt
from harness.tracking.records import RunsFolder
from tests.support.processes import Child

pytest.importorskip("ray.tune")
from harness.launch import watchdog
from harness.launch.cluster import connect_to_ray
from harness.launch.watchdog import POLL_INTERVAL_S, Watchdog, kill_process


@pytest.fixture
def killed(monkeypatch: pytest.MonkeyPatch) -> list[LeaseOwner]:
    owners: list[LeaseOwner] = []
    monkeypatch.setattr(watchdog, "kill_process", owners.append)
    return owners


@pytest.fixture
def hanging(runs: RunsFolder) -> Watchdog:
    return Watchdog(SimpleNamespace(runs=runs, hangs={}, list_taken=lambda: ["run"]), print)


def test_a_stalled_run_is_killed(hanging: Watchdog, killed: list[LeaseOwner], hold: Callable[[str], Attempt]) -> None:
    folder = hold("run").folder
    now = [0.0]

    def wait(hours: float, done: int) -> int:
        """Stall a run for some hours after `done` of 100 steps; return how often it was killed."""
        seen = RunProgress(done=done, total=100, updates_per_s=1.0, spent_s=0.0, time_unix_s=0.0)
        (folder / "progress.json").write_text(json.dumps(asdict(seen)))
        for _ in range(round(hours * 3600 / POLL_INTERVAL_S)):
            now[0] += POLL_INTERVAL_S
            os.utime(folder / LEASE_FILE, (now[0], now[0]))
            hanging.poll()
        return len(killed)

    assert wait(5.0, done=10) == 0, "these updates may be those of the previous attempt"
    assert wait(0.9, done=11) == 0
    assert wait(0.9, done=12) == 0
    assert wait(8 / 60, done=12) == 1
    assert killed == [LeaseOwner.this_process()]
    assert list(hanging._queue.hangs) == ["run"], "the searcher must not take the kill for a crash of rank 0"
    assert wait(0.5, done=99) == 1
    assert wait(5.0, done=100) == 1, "scoring a network takes time"


def test_a_frozen_process_can_be_killed() -> None:
    with Child([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        LeaseOwner("here", process.pid, "1", pid_namespace_id()).kill()
        LeaseOwner("here", process.pid, _process_start_time(process.pid), "another machine").kill()
        assert process.poll() is None
        LeaseOwner("here", process.pid, _process_start_time(process.pid), pid_namespace_id()).kill()
        assert process.wait(60) == -signal.SIGKILL


@pytest.mark.parametrize("scoring", [False, True], ids=["starting", "scoring"])
def test_a_process_that_does_not_renew_its_lease_is_ended(
    hanging: Watchdog, killed: list[LeaseOwner], hold: Callable[[str], Attempt], scoring: bool
) -> None:
    attempt = hold("run")
    attempt.release()
    write_lease(attempt.folder)  # nothing renews this lease
    if scoring:
        seen = RunProgress(done=100, total=100, updates_per_s=1.0, spent_s=0.0, time_unix_s=0.0)
        (attempt.folder / "progress.json").write_text(json.dumps(asdict(seen)))

    def look(times: int) -> list[LeaseOwner]:
        for _ in range(times):
            hanging.poll()
        return killed

    assert look(15) == []
    os.utime(attempt.folder / LEASE_FILE, (1, 1))
    assert look(15) == []
    assert look(1) == [LeaseOwner.this_process()]


@pytest.mark.ray
@pytest.mark.slow
def test_ray_ends_a_frozen_process_on_its_node() -> None:
    with connect_to_ray(None), Child([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        kill_process(replace(LeaseOwner.this_process(), pid=process.pid, began=_process_start_time(process.pid)))
        assert process.wait(60) == -signal.SIGKILL
