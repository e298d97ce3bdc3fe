"""Count the failed attempts of each run, and limit the number of retries."""

from __future__ import annotations

import json
import re
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from ray import cloudpickle
from ray.tune import Callback

from harness.core.errors import CustomCodeError
from harness.core.lease import read_lease
from harness.launch.failures import (
    PlacementError,
    UnsuitableNodeError,
    WorkerLostError,
    describe_lost_worker,
    is_worker_lost,
    last_error_line,
)
from harness.tracking.attempt import record_failure
from harness.tracking.record import RecordError
from harness.tracking.runs_folder import RunsFolder

ERROR_RETRIES = 2  # a run that raises an error is tried again twice, from its last checkpoint
# Cloud providers often take nodes away, so only the workers that were lost since the run's last checkpoint count.
# More than ten losses without a new checkpoint mean that the run crashes nodes, or the cluster is unreliable.
LOST_WORKER_RETRIES = 10
PLACEMENT_TIMEOUT_S = 3600.0  # if a run waits this long for free CPUs and GPUs, this counts as one lost worker

# finds the address of a node in Ray's message about an error in another process
NODE_ADDRESS_PATTERN = re.compile(r"\bip=([^,)\s]+)")


class RetryCounter:
    """Counts the failed attempts of each run, and writes them to the file attempts.jsonl of the run.

    In a rehearsal, a run that raised an error is not retried, and a run whose worker was lost is retried once.
    `say` prints a line for the user, and `clock` returns the time in seconds.
    """

    def __init__(
        self,
        runs: RunsFolder,
        rehearsal: bool = False,
        say: Callable[[str], None] = print,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._runs, self._rehearsal, self._say, self._clock = runs, rehearsal, say, clock
        self._unplaced_since: dict[str, float] = {}
        self._errors: Counter[str] = Counter()
        self._lost_workers: Counter[str] = Counter()
        self._failed_attempts: Counter[str] = Counter()
        self._checkpoints: dict[str, str] = {}
        self._reasons: dict[str, str] = {}
        self._mistaken: set[str] = set()

    def record_failure(self, key: str, error: BaseException) -> None:
        """Record that an attempt to execute the run `key` has ended with this error."""
        cause = _unwrap_cause(error)
        if isinstance(cause, PlacementError) and not self._unplaced_too_long(key, cause):
            return
        self._unplaced_since.pop(key, None)  # if the run waits for CPUs and GPUs again, that time is measured from 0
        lost = is_worker_lost(cause)
        checkpoint = self._last_checkpoint(key)
        if lost and checkpoint > self._checkpoints.get(key, "") and not self._rehearsal:
            self._lost_workers[key] = 0
        self._checkpoints[key] = checkpoint
        (self._lost_workers if lost else self._errors)[key] += 1
        self._failed_attempts[key] += 1
        if isinstance(cause, CustomCodeError):
            self._mistaken.add(key)
        self._reasons[key] = reason = (
            str(cause) if isinstance(cause, WorkerLostError) else self._describe_failure(key, cause, lost)
        )
        line = {
            "time_unix_s": time.time(),
            "node": self._find_host(key, error),
            "fault": "node or worker" if lost else "run",
            "what": reason,
        }
        with suppress(OSError), (self._runs.run_folder(key) / "attempts.jsonl").open("a", encoding="utf-8") as file:
            # if the disk is full, attempts.jsonl lacks this attempt, but the attempt still counts
            file.write(json.dumps(line) + "\n")

    def is_exhausted(self, key: str) -> bool:
        """Return whether the run has used up its retries; a run with a mistake in a user's code has none."""
        if key in self._mistaken:
            return True
        error_retries, lost_retries = (0, 1) if self._rehearsal else (ERROR_RETRIES, LOST_WORKER_RETRIES)
        return self._errors[key] > error_retries or self._lost_workers[key] > lost_retries

    def failure_reason(self, key: str) -> str:
        """Return why the last attempt failed, and how many attempts there were."""
        return f"{self._reasons[key]} (attempt {self._failed_attempts[key]}; see attempts.jsonl)"

    def give_up(self, key: str) -> None:
        """Write the reason of the failure to the run's record, because the worker may have died before it could."""
        # if the disk is full or the record is unreadable, the failure is still reported
        with suppress(OSError, RecordError):
            record_failure(self._runs, key, self.failure_reason(key))

    def _unplaced_too_long(self, key: str, error: PlacementError) -> bool:
        """Return whether the run has waited PLACEMENT_TIMEOUT_S for CPUs and GPUs; say when the wait begins."""
        if key not in self._unplaced_since:
            self._unplaced_since[key] = self._clock()
            self._say(f"{self._runs.run_folder(key)}: {error}; the run waits for a place")
        return self._clock() - self._unplaced_since[key] >= PLACEMENT_TIMEOUT_S

    def _last_checkpoint(self, key: str) -> str:
        """Return the name of the run's last checkpoint.

        If the storage does not answer, return the checkpoint name that was read last.
        """
        try:
            names = [path.name for path in self._runs.attempt_folder(key).glob("checkpoints/checkpoint-*.pt")]
        except OSError:
            return self._checkpoints.get(key, "")
        return max(names, default="")

    def _describe_failure(self, key: str, cause: BaseException, lost: bool) -> str:
        if lost:
            return describe_lost_worker(cause)
        with suppress(RecordError, OSError):
            record = self._runs.read(key)
            if record is not None and record.state == "failed" and record.error:
                return record.error
        return f"{type(cause).__name__}: {last_error_line(cause)}"

    def _find_host(self, key: str, error: BaseException) -> str:
        """Return the host on which an attempt ran, according to the lease of its process or Ray's error message."""
        owner = None
        with suppress(OSError):  # shared storage fails now and then
            owner = read_lease(self._runs.attempt_folder(key))
        address = NODE_ADDRESS_PATTERN.search(str(error))
        return owner.host if owner is not None else address[1] if address else "unknown"


class FailureCallback(Callback):
    """Passes errors of failed attempts from Ray Tune to `retries`, and calls `on_start` when a trial starts.

    `exclude_node` is called with the id of each unsuitable node, which may have no access to the files of the driver.

    Ray Tune calls `on_trial_error` only after it has told our scheduler that the attempt has ended.

    An exception in `on_trial_error` would end the driver, so this method must not pass on errors of the storage.
    """

    def __init__(
        self, retries: RetryCounter, on_start: Callable[[str], None], exclude_node: Callable[[str], None]
    ) -> None:
        self._retries, self._on_start, self._exclude_node = retries, on_start, exclude_node

    def on_trial_start(self, iteration: int, trials: list[Any], trial: Any, **_info: Any) -> None:
        self._on_start(trial.trial_id)

    def on_trial_error(self, iteration: int, trials: list[Any], trial: Any, **_info: Any) -> None:
        error = _read_trial_error(trial)
        if isinstance(cause := _unwrap_cause(error), UnsuitableNodeError):
            self._exclude_node(cause.node)
        self._retries.record_failure(trial.config["key"], error)


def _unwrap_cause(error: BaseException) -> BaseException:
    """Return the exception of another process that Ray has wrapped in `error`, or else `error` itself."""
    return getattr(error, "cause", None) or error


def _read_trial_error(trial: Any) -> BaseException:
    """Return the exception that ended an attempt, or a WorkerLostError with Tune's message if the process sent none."""
    if trial.pickled_error_file is not None:
        error: BaseException = cloudpickle.loads(Path(trial.pickled_error_file).read_bytes())
        return error
    return WorkerLostError(Path(trial.error_file).read_text(encoding="utf-8").strip().splitlines()[-1])
