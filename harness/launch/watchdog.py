"""Kill the processes of hung runs, which Ray cannot detect, so that the runs are retried."""

from __future__ import annotations

import threading
from contextlib import suppress
from pathlib import Path
from typing import Self

import ray

from harness.core.lease import LeaseOwner, last_heartbeat_ns, read_lease
from harness.core.text import Say, format_duration
from harness.execution.progress_file import read_progress
from harness.launch.cluster import pin_to_node
from harness.launch.queue import RunQueue

POLL_INTERVAL_S = 60.0
HEARTBEAT_TIMEOUT_S = 900.0  # for a process that does not renew its lease
# A run has stalled after the usual duration of this many steps. The minimum allows for compilation and evaluation.
STALL_UPDATES = 400
MIN_STALL_TIMEOUT_S = 3600.0


class Watchdog:
    """A context manager that monitors this command's runs from a background thread.

    It counts polls rather than elapsed time, so that suspending the driver does not get healthy runs killed.
    """

    def __init__(self, queue: RunQueue, say: Say) -> None:
        self._queue = queue
        self._say = say
        self._closed = threading.Event()
        self._last_seen: dict[tuple[Path, str], tuple[int | None, float]] = {}

    def __enter__(self) -> Self:
        threading.Thread(target=self._watch, name="watchdog", daemon=True).start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._closed.set()

    def _watch(self) -> None:
        while not self._closed.wait(POLL_INTERVAL_S):
            self.poll()

    def poll(self) -> None:
        for key in self._queue.list_taken():
            with suppress(OSError):  # shared storage can fail temporarily
                folder = self._queue.runs.attempt_folder(key)
                owner = read_lease(folder)
                if owner and (problem := self._find_problem(folder)):
                    self._say(f"{folder}: {problem}; killing process {owner.pid} on {owner.host}")
                    self._queue.hangs[key] = problem
                    kill_process(owner)

    def _find_problem(self, folder: Path) -> str:
        silent_s = self._count_unchanged_s(folder, "heartbeat", last_heartbeat_ns(folder))
        if silent_s >= HEARTBEAT_TIMEOUT_S:
            return f"no heartbeat for {format_duration(silent_s)}"
        progress = read_progress(folder)
        if progress is None or progress.done == progress.total or progress.updates_per_s <= 0:
            return ""
        # A resumed run inherits its progress, and may then copy its dataset to a new node for hours.
        first_seen, _ = self._last_seen.setdefault((folder, "first"), (progress.done, 0.0))
        if progress.done == first_seen:
            return ""
        stalled_s = self._count_unchanged_s(folder, "updates", progress.done)
        if stalled_s > max(MIN_STALL_TIMEOUT_S, STALL_UPDATES / progress.updates_per_s):
            return f"no training step for {format_duration(stalled_s)}"
        return ""

    def _count_unchanged_s(self, folder: Path, name: str, value: int | None) -> float:
        """Record a value for an attempt, and return for how many seconds it has not changed."""
        unchanged_s = 0.0
        if (folder, name) in self._last_seen:
            last_value, last_unchanged_s = self._last_seen[folder, name]
            if value == last_value:
                unchanged_s = last_unchanged_s + POLL_INTERVAL_S
        self._last_seen[folder, name] = value, unchanged_s
        return unchanged_s


def kill_process(owner: LeaseOwner) -> None:
    """Ask a process's node to kill the process, without waiting for the result."""
    kill = ray.remote(num_cpus=0)(LeaseOwner.kill)
    for node in ray.nodes():
        if node["Alive"] and node["NodeManagerHostname"] == owner.host:
            kill.options(scheduling_strategy=pin_to_node(node["NodeID"])).remote(owner)
