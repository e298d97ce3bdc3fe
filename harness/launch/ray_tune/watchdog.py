"""Kill the processes of hung runs, which Ray cannot detect, so that the runs are retried.

A process registers itself in the driver's folder as soon as it has its resources, so waiting never counts as a hang.
"""

import json
import signal
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

import ray

from harness.core.lease import LeaseOwner, last_heartbeat_ns, read_lease
from harness.core.text import Say, format_duration
from harness.execution.progress_file import RunProgress, read_last_copy_time, read_progress
from harness.launch import START_TIMEOUT_S
from harness.launch.driver import TrialSetup
from harness.launch.native_output import STACK_SIGNAL
from harness.launch.ray_cluster import pin_to_node
from harness.planning.gpus import Resources
from harness.planning.plan import PlannedRun
from harness.planning.simulation import predict_run_hours

POLL_INTERVAL_S = 60.0
HEARTBEAT_TIMEOUT_S = 900.0  # for a process that does not renew its lease
COMPILE_TIMEOUT_S = 7200.0  # for work that reports no progress, such as compiling before the first step
# Training has stalled after the usual duration of this many steps. The minimum allows for a kNN accuracy.
STALL_UPDATES = 400
MIN_STALL_TIMEOUT_S = 3600.0
SLOWEST_FIT = 10  # a run without steps may be silent for this multiple of its predicted time, as in a logistic fit
SIGNAL_WAIT_S = 60.0  # for a node to deliver a signal
STACK_WRITING_S = 5.0


class _Silence:
    """Measures for how long a value has not changed.

    It counts polls rather than elapsed time, so that suspending the driver does not get healthy runs killed.
    """

    def __init__(self) -> None:
        self._value = object()
        self.seconds = 0.0

    def update(self, value: object) -> float:
        """Record the value at this poll, and return the seconds since it last changed."""
        self.seconds = self.seconds + POLL_INTERVAL_S if value == self._value else 0.0
        self._value = value
        return self.seconds


@dataclass
class _Watched:
    """A trial or a compile check.

    Attributes:
        keys: the runs that are trained together, the trial's own run first; none for a compile check.
        timeout_s: how long the work may be silent, except while it starts or trains.
        is_starting: whether the run has yet to take its lease.
        folder: the folder of the attempt, once one of the processes holds its lease.
        first_step: the first step count that was seen, which may be left from an earlier attempt.
        hang: why the processes were killed; empty until then.

    """

    title: str
    workers: int
    keys: Sequence[str]
    timeout_s: float
    is_starting: bool
    folder: Path | None = None
    first_step: int | None = None
    hang: str = ""
    heartbeat: _Silence = field(default_factory=_Silence)
    activity: _Silence = field(default_factory=_Silence)


class Watchdog:
    """A context manager that monitors this command's trials and compile checks from a background thread."""

    def __init__(self, setup: TrialSetup, say: Say) -> None:
        self._setup = setup
        self._say = say
        self._closed = threading.Event()
        self._watched: dict[str, _Watched] = {}

    def __enter__(self) -> Self:
        threading.Thread(target=self._poll_until_closed, name="watchdog", daemon=True).start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._closed.set()

    def watch_trial(self, name: str, title: str, runs: Sequence[PlannedRun], resources: Resources) -> None:
        """Watch the trial of the first run, with which the other runs are trained."""
        run = runs[0]
        timeout_s = COMPILE_TIMEOUT_S
        if run.only_rescores or not run.spec.updates:
            timeout_s = max(timeout_s, SLOWEST_FIT * 3600 * predict_run_hours(run, resources))
        keys = [run.key for run in runs]
        takes_lease = not run.only_rescores
        self._watched[name] = _Watched(title, resources.workers, keys, timeout_s, is_starting=takes_lease)

    def watch_compile_check(self, name: str) -> None:
        self._watched[name] = _Watched("the compile check", 1, [], COMPILE_TIMEOUT_S, is_starting=False)

    def may_have_timed_out(self, name: str) -> bool:
        """Return whether a trial has been silent for so long that a collective may have reached its timeout."""
        return self._watched[name].activity.seconds >= self._setup.context.silent_rank_s / 2

    def kill_all(self, reason: str) -> None:
        """Treat all watched work as hung from the next poll on."""
        for watched in self._watched.values():
            watched.hang = watched.hang or reason

    def release(self, name: str) -> str:
        """Stop watching; return why the processes were killed, or an empty string if they were not."""
        return self._watched.pop(name).hang

    def _poll_until_closed(self) -> None:
        while not self._closed.wait(POLL_INTERVAL_S):
            self.poll()

    def poll(self) -> None:
        """Kill all processes of each hung trial or check, after its ranks have written their stacks to the log."""
        hung_ranks: list[LeaseOwner] = []
        hung_parents: list[LeaseOwner] = []
        for name, watched in self._watched.copy().items():
            with suppress(OSError):  # shared storage can fail temporarily
                ranks = self._read_processes(name, range(watched.workers))
                parents = self._read_processes(name, [None])
                if not ranks and not parents:  # it waits for resources
                    continue
                if not watched.hang and (hang := self._find_hang(watched, ranks)):
                    watched.hang = hang
                    self._say(f"{watched.title}: {hang}; logging the Python stacks and killing the processes")
                if watched.hang:  # at every poll, because a node may miss the request
                    hung_ranks += ranks
                    hung_parents += parents
        if hung_ranks or hung_parents:
            signal_processes(hung_ranks, STACK_SIGNAL)
            time.sleep(STACK_WRITING_S)
            signal_processes(hung_ranks + hung_parents, signal.SIGKILL)

    def _read_processes(self, name: str, ranks: Iterable[int | None]) -> list[LeaseOwner]:
        processes = []
        for rank in ranks:
            with suppress(FileNotFoundError, ValueError):  # the process has not registered, or is doing so now
                processes.append(LeaseOwner(**json.loads(self._setup.process_file(name, rank).read_bytes())))
        return processes

    def _find_hang(self, watched: _Watched, ranks: Sequence[LeaseOwner]) -> str:
        """Return which time limit the work has exceeded; empty if none."""
        folders = [self._setup.context.runs_folder.attempt_folder(key) for key in watched.keys]
        if watched.is_starting and read_lease(folders[0]) in ranks:
            watched.is_starting = False
            watched.folder = folders[0]
        if watched.is_starting:
            silent_s = watched.activity.update(ranks)
            return f"still starting after {format_duration(silent_s)}" if silent_s >= START_TIMEOUT_S else ""

        if watched.folder and (beat := last_heartbeat_ns(watched.folder)):
            silent_s = watched.heartbeat.update(beat)
            if silent_s >= HEARTBEAT_TIMEOUT_S:
                return f"no heartbeat for {format_duration(silent_s)}"

        progress = [read_progress(folder) for folder in folders]
        silent_s = watched.activity.update((progress, [read_last_copy_time(folder) for folder in folders]))
        timeout_s = _choose_timeout_s(watched, progress[0] if progress else None)
        return f"no progress for {format_duration(silent_s)}" if silent_s > timeout_s else ""


def _choose_timeout_s(watched: _Watched, progress: RunProgress | None) -> float:
    """Return how long the work may be silent now; the limit follows the speed once the attempt is seen to train."""
    if progress is None or progress.updates_per_s <= 0:
        return watched.timeout_s
    if watched.first_step is None:
        watched.first_step = progress.done
    speed = progress.steady_updates_per_s  # `updates_per_s` includes compilation, and would allow days of silence
    if not speed:
        return watched.timeout_s
    is_training = progress.done not in (watched.first_step, progress.total)
    return max(MIN_STALL_TIMEOUT_S if is_training else watched.timeout_s, STALL_UPDATES / speed)


def signal_processes(processes: Sequence[LeaseOwner], number: signal.Signals) -> None:
    """Let the node of each process send it a signal, and wait for the nodes that respond."""
    send = ray.remote(num_cpus=0)(LeaseOwner.send_signal)
    calls = []
    for node in ray.nodes():
        if node["Alive"]:
            pinned = send.options(scheduling_strategy=pin_to_node(node["NodeID"]))
            calls += [
                pinned.remote(process, number) for process in processes if process.host == node["NodeManagerHostname"]
            ]
    if calls:
        ray.wait(calls, num_returns=len(calls), timeout=SIGNAL_WAIT_S)
