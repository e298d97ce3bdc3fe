"""End hanging attempts, decide whether the run or the cluster caused a failure, and limit the number of retries."""

from __future__ import annotations

import json
import math
import re
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ray import cloudpickle
from ray.exceptions import RayError, RayTaskError
from ray.train.v2._internal.exceptions import RayTrainError
from ray.tune import Callback

from harness.core.units import format_duration
from harness.execution.run_observer import read_progress
from harness.planning.progress import patience_s
from harness.scheduling.ray_cluster import kill_process, release_abandoned
from harness.tracking.attempt import fail
from harness.tracking.lease import Owner, last_beat, read_owner
from harness.tracking.record import RecordError, Runs

OWN_RETRIES = 2  # a run that raises an error is tried again twice, from its last checkpoint
# Cloud providers often take nodes away, so only the workers that were lost since the run's last checkpoint count.
# More than ten losses without a new checkpoint mean that the run crashes nodes, or the cluster is unreliable.
LOST_RETRIES = 10
UNPLACED_SECONDS = 3600.0  # if a run waits this long for free CPUs and GPUs, this counts as one lost worker
DIED = "its process died: killed, crashed, or out of memory"
GLOO = "gloo/transport/"  # text by which gloo's errors about broken connections are recognised

WHERE = re.compile(r"\bip=([^,)\s]+)")  # finds the address of a node in Ray's message about an error in another process

LOOK_SECONDS = 60.0
# Looking at a run takes about four file operations, so a sweep of more runs than this looks at them less often.
RUNS_PER_LOOK = 120
# The live view reports a run after `patience_s` seconds without an update. After HANGING times as many seconds, the
# process of the run is ended.
HANGING = 4
FROZEN_SECONDS = 900.0  # a process is ended if it does not renew its lease for this long


class LostError(RuntimeError):
    """Raised if a worker has died or has never started; the run can continue on another node."""


class UnplacedError(LostError):
    """Raised when the workers did not get their CPUs and GPUs in time.

    An UnplacedError counts as a failed attempt only after the run has waited for CPUs and GPUs for an hour.
    """


class UnsuitableError(UnplacedError):
    """Raised on a node that no run of the sweep can use; `node` is Ray's id of this node."""

    def __init__(self, problem: str, node: str = "") -> None:
        super().__init__(problem)
        self.node = node


class Attempts:
    """Counts the failed attempts of a sweep, and writes each of them to the file attempts.jsonl of its run.

    In a rehearsal, a run that raised an error is not retried, and a run whose worker was lost is retried once.
    `say` prints a line for the user, and `clock` returns the time in seconds.
    """

    def __init__(
        self,
        runs: Runs,
        rehearsal: bool = False,
        say: Callable[[str], None] = print,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._runs, self._rehearsal, self._say, self._clock = runs, rehearsal, say, clock
        self._unplaced_since: dict[str, float] = {}
        self._own: Counter[str] = Counter()
        self._lost: Counter[str] = Counter()
        self._made: Counter[str] = Counter()
        self._reached: dict[str, str] = {}
        self._what: dict[str, str] = {}

    def note(self, key: str, error: BaseException) -> None:
        """Record that an attempt to execute the run `key` has ended with this error."""
        cause = _cause(error)
        if isinstance(cause, UnplacedError) and not self._unplaced_too_long(key, cause):
            return
        self._unplaced_since.pop(key, None)  # if the run waits for CPUs and GPUs again, that time is measured from 0
        lost = is_loss(cause)
        reached = self._last_checkpoint(key)
        if lost and reached > self._reached.get(key, "") and not self._rehearsal:
            self._lost[key] = 0
        self._reached[key] = reached
        (self._lost if lost else self._own)[key] += 1
        self._made[key] += 1
        self._what[key] = what = str(cause) if isinstance(cause, LostError) else self._words(key, cause, lost)
        line = {
            "time_unix_s": time.time(),
            "node": self._node(key, error),
            "fault": "node or worker" if lost else "run",
            "what": what,
        }
        with suppress(OSError), (self._runs.base(key) / "attempts.jsonl").open("a", encoding="utf-8") as file:
            # if the disk is full, attempts.jsonl lacks this attempt, but the attempt still counts
            file.write(json.dumps(line) + "\n")

    def spent(self, key: str) -> bool:
        """Return whether the run has used up its retries."""
        own_retries, lost_retries = (0, 1) if self._rehearsal else (OWN_RETRIES, LOST_RETRIES)
        return self._own[key] > own_retries or self._lost[key] > lost_retries

    def failure_reason(self, key: str) -> str:
        """Return why the last attempt failed, and how many attempts there were."""
        return f"{self._what[key]} (attempt {self._made[key]}; see attempts.jsonl)"

    def give_up(self, key: str) -> None:
        """Write the reason of the failure to the run's record, because the worker may have died before it could."""
        # if the disk is full or the record is unreadable, the failure is still reported
        with suppress(OSError, RecordError):
            fail(self._runs, key, self.failure_reason(key))

    def _unplaced_too_long(self, key: str, error: UnplacedError) -> bool:
        """Return whether the run has waited UNPLACED_SECONDS for CPUs and GPUs; tell the user when the wait begins."""
        if key not in self._unplaced_since:
            self._unplaced_since[key] = self._clock()
            self._say(f"{self._runs.base(key)}: {error}; the run waits for a place")
        return self._clock() - self._unplaced_since[key] >= UNPLACED_SECONDS

    def _last_checkpoint(self, key: str) -> str:
        """Return the name of the run's last checkpoint.

        If the storage does not answer, return the checkpoint name that was read last.
        """
        try:
            names = [path.name for path in self._runs.folder(key).glob("checkpoints/checkpoint-*.pt")]
        except OSError:
            return self._reached.get(key, "")
        return max(names, default="")

    def _words(self, key: str, cause: BaseException, lost: bool) -> str:
        if lost:
            return in_words(cause)
        with suppress(RecordError, OSError):
            record = self._runs.read(key)
            if record is not None and record.state == "failed" and record.error:
                return record.error
        return f"{type(cause).__name__}: {_last_line(cause)}"

    def _node(self, key: str, error: BaseException) -> str:
        """Return the host on which an attempt ran, according to the lease of its process or Ray's error message."""
        owner = read_owner(self._runs.folder(key))
        failure_reason = WHERE.search(str(error))
        return owner.host if owner is not None else failure_reason[1] if failure_reason else "unknown"


class Noting(Callback):
    """Passes errors of failed attempts from Ray Tune to `attempts`, and calls `started` when a trial starts.

    `refuse` is called with the id of each unsuitable node, which may have no access to the files of the sweep.

    Ray Tune calls `on_trial_error` only after it has told our scheduler that the attempt has ended.

    An exception in `on_trial_error` would end the whole sweep, so this method must not pass on errors of the storage.
    """

    def __init__(self, attempts: Attempts, started: Callable[[str], None], refuse: Callable[[str], None]) -> None:
        self._attempts, self._started, self._refuse = attempts, started, refuse

    def on_trial_start(self, iteration: int, trials: list[Any], trial: Any, **_info: Any) -> None:
        self._started(trial.trial_id)

    def on_trial_error(self, iteration: int, trials: list[Any], trial: Any, **_info: Any) -> None:
        error = _error_of(trial)
        if isinstance(cause := _cause(error), UnsuitableError):
            self._refuse(cause.node)
        self._attempts.note(trial.config["key"], error)


class AbandonedPlaces(Callback):
    """Regularly releases the places of runs that have died, so that their next attempts can use these places."""

    EVERY_SECONDS = 15.0

    def __init__(self) -> None:
        self._looked = time.monotonic()

    def on_step_begin(self, iteration: int, trials: list[Any], **_info: Any) -> None:
        if time.monotonic() - self._looked >= self.EVERY_SECONDS:
            release_abandoned()
            self._looked = time.monotonic()


def _cause(error: BaseException) -> BaseException:
    """Return the exception of another process that Ray has wrapped in `error`, or else `error` itself."""
    return getattr(error, "cause", None) or error


def _error_of(trial: Any) -> BaseException:
    """Return the exception that ended an attempt, or a LostError with Tune's message if the process sent none."""
    if trial.pickled_error_file is not None:
        error: BaseException = cloudpickle.loads(Path(trial.pickled_error_file).read_bytes())
        return error
    return LostError(Path(trial.error_file).read_text(encoding="utf-8").strip().splitlines()[-1])


def is_loss(error: BaseException) -> bool:
    """Return whether an error means that a process, node or connection was lost; otherwise the run itself failed."""
    if isinstance(error, RayTaskError):
        return is_loss(error.cause)
    if isinstance(error, RayError | RayTrainError | LostError):
        return True
    from torch.distributed import DistError  # noqa: PLC0415  # a sweep without failures never imports torch

    return isinstance(error, DistError) or (isinstance(error, RuntimeError) and GLOO in str(error))


def loss_among(failures: Mapping[int, BaseException]) -> str | None:
    """Name the lost process or connection that made all workers fail; return None if the run itself raised an error.

    If a process fails, all other processes of the run lose their connections to it. If a lost process and broken
    connections are reported, the lost process is therefore named as the cause.
    """
    if not all(is_loss(error) for error in failures.values()):
        return None
    gone = {rank: error for rank, error in failures.items() if isinstance(error, RayError | RayTrainError)} or failures
    rank, error = min(gone.items())
    words = in_words(error)
    waited = ", or another rank did not answer in time" if words == DIED else ""  # NCCL ends ranks that wait too long
    return f"rank {rank}: {words}{waited}"


def in_words(error: BaseException) -> str:
    """Summarise an error from Ray or torch in one line."""
    text = str(error)
    if "node has died" in text:
        return "its node died"
    if "low on memory" in text:
        return "its node ran low on memory, and Ray killed it"
    if isinstance(error, RayError | RayTrainError):
        return DIED
    if "Timed out" in text:
        return "another rank did not answer in time: it hung or was stopped"
    return f"the connection to another rank broke: {_last_line(error)}"


def _last_line(error: BaseException) -> str:
    lines = str(error).strip().splitlines()
    return lines[-1] if lines else "no message"


class HangingRuns(Callback):
    """Ends the process of each run that makes no more updates, for example because the process is frozen.

    Ray then reports that the process has died, and the run is tried again like every run that has lost its worker. A
    process that still renews its lease is ended only if this object has seen it make updates, because copying a dataset
    to the node before the first update can take hours. The time is measured in looks, so it does not count while this
    process is stopped too.
    """

    def __init__(
        self,
        runs: Runs,
        say: Callable[[str], None],
        kill: Callable[[Owner], None] = kill_process,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._runs, self._say, self._kill, self._clock = runs, say, kill, clock
        self._looked, self._every_s = -math.inf, LOOK_SECONDS
        # for each attempt: its number of updates, and for how many seconds this number has not changed
        self._seen: dict[Path, tuple[int, float]] = {}
        # for each attempt: the last renewal of its lease, and for how many seconds there was no other
        self._beats: dict[Path, tuple[int | None, float]] = {}

    def on_step_begin(self, iteration: int, trials: list[Any], **_info: Any) -> None:
        """Look at all runs that Ray Tune is executing, unless the last look was too recent."""
        if self._clock() - self._looked < self._every_s:
            return
        self._looked = self._clock()
        before, self._seen = self._seen, {}
        beats, self._beats = self._beats, {}
        running = [trial.config["key"] for trial in trials if trial.status == "RUNNING"]
        for key in running:
            with suppress(OSError):  # shared storage fails now and then
                folder = self._runs.folder(key)
                owner = read_owner(folder)
                if owner and (problem := self._frozen(folder, beats) or self._stuck(folder, before)):
                    self._say(f"{folder}: {problem}; its process {owner.pid} on {owner.host} is ended")
                    self._kill(owner)
        self._every_s = LOOK_SECONDS * max(1.0, len(running) / RUNS_PER_LOOK)

    def _frozen(self, folder: Path, before: dict[Path, tuple[int | None, float]]) -> str | None:
        """Describe the problem if the lease was not renewed for FROZEN_SECONDS."""
        beat = last_beat(folder)
        last, silent_s = before.get(folder, (None, 0.0))
        silent_s = silent_s + self._every_s if beat == last else 0.0
        if silent_s >= FROZEN_SECONDS:
            return f"no sign of life for {format_duration(silent_s)}"
        self._beats[folder] = beat, silent_s
        return None

    def _stuck(self, folder: Path, before: dict[Path, tuple[int, float]]) -> str | None:
        """Describe the problem if the process has made updates, but none for a long time."""
        seen = read_progress(folder)
        if seen is None or seen.done == seen.total or seen.updates_per_s <= 0:
            return None
        done, still_s = before.get(folder, (seen.done, -math.inf))
        still_s = still_s + self._every_s if done == seen.done else 0.0
        if still_s > HANGING * patience_s(seen):
            return f"no update for {format_duration(still_s)}"
        self._seen[folder] = seen.done, still_s
        return None
