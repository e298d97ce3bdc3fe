"""End the processes of runs that hang, so that these runs are tried again."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import ray
from ray.tune import Callback

from harness.core.lease import LeaseOwner, last_heartbeat_ns, read_lease
from harness.core.units import format_duration
from harness.execution.progress_file import read_progress
from harness.launch.nodes import pin_to_node
from harness.launch.progress import stall_timeout_s
from harness.tracking.runs_folder import RunsFolder

POLL_INTERVAL_S = 60.0
# Polling a run takes about four file operations, so with more runs than this, they are polled less often.
RUNS_PER_POLL = 120
# The live view reports a run after `stall_timeout_s` seconds without an update. After STALL_TIMEOUT_FACTOR times as
# many seconds, the process of the run is ended.
STALL_TIMEOUT_FACTOR = 4
HEARTBEAT_TIMEOUT_S = 900.0  # a process is ended if it does not renew its lease for this long


def kill_process(owner: LeaseOwner) -> None:
    """Ask the node on which a process runs to end it, without waiting for the answer."""
    kill = ray.remote(num_cpus=0)(LeaseOwner.kill)
    for node in ray.nodes():
        if node["Alive"] and node["NodeManagerHostname"] == owner.host:
            kill.options(scheduling_strategy=pin_to_node(node["NodeID"])).remote(owner)


class Watchdog(Callback):
    """Ends the process of each run that makes no more updates, for example because the process is frozen.

    Ray then reports that the process has died, and the run is tried again like every run that has lost its worker. A
    process that still renews its lease is ended only if this object has seen it make updates, because copying a dataset
    to the node before the first update can take hours. The time is measured in polls, so it does not count while this
    process is stopped too.
    """

    def __init__(
        self,
        runs: RunsFolder,
        say: Callable[[str], None],
        kill: Callable[[LeaseOwner], None] = kill_process,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._runs, self._say, self._kill, self._clock = runs, say, kill, clock
        self._polled_at, self._interval_s = -math.inf, POLL_INTERVAL_S
        # for each attempt: its number of updates, and for how many seconds this number has not changed
        self._updates: dict[Path, tuple[int, float]] = {}
        # for each attempt: the last renewal of its lease, and for how many seconds there was no other
        self._heartbeats: dict[Path, tuple[int | None, float]] = {}

    def on_step_begin(self, iteration: int, trials: list[Any], **_info: Any) -> None:
        """Poll all runs that Ray Tune is executing, unless the last poll was too recent."""
        if self._clock() - self._polled_at < self._interval_s:
            return
        self._polled_at = self._clock()
        updates, self._updates = self._updates, {}
        heartbeats, self._heartbeats = self._heartbeats, {}
        running = [trial.config["key"] for trial in trials if trial.status == "RUNNING"]
        for key in running:
            with suppress(OSError):  # shared storage fails now and then
                folder = self._runs.attempt_folder(key)
                owner = read_lease(folder)
                if owner and (
                    problem := self._check_heartbeat(folder, heartbeats) or self._check_updates(folder, updates)
                ):
                    self._say(f"{folder}: {problem}; its process {owner.pid} on {owner.host} is ended")
                    self._kill(owner)
        self._interval_s = POLL_INTERVAL_S * max(1.0, len(running) / RUNS_PER_POLL)

    def _check_heartbeat(self, folder: Path, before: dict[Path, tuple[int | None, float]]) -> str | None:
        """Describe the problem if the lease was not renewed for HEARTBEAT_TIMEOUT_S."""
        beat = last_heartbeat_ns(folder)
        last, silent_s = before.get(folder, (None, 0.0))
        silent_s = silent_s + self._interval_s if beat == last else 0.0
        if silent_s >= HEARTBEAT_TIMEOUT_S:
            return f"no sign of life for {format_duration(silent_s)}"
        self._heartbeats[folder] = beat, silent_s
        return None

    def _check_updates(self, folder: Path, before: dict[Path, tuple[int, float]]) -> str | None:
        """Describe the problem if the process has made updates, but none for a long time."""
        progress = read_progress(folder)
        if progress is None or progress.done == progress.total or progress.updates_per_s <= 0:
            return None
        done, stalled_s = before.get(folder, (progress.done, -math.inf))
        stalled_s = stalled_s + self._interval_s if done == progress.done else 0.0
        if stalled_s > STALL_TIMEOUT_FACTOR * stall_timeout_s(progress):
            return f"no update for {format_duration(stalled_s)}"
        self._updates[folder] = progress.done, stalled_s
        return None
