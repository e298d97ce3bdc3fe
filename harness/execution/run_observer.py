"""Write the metrics and progress of a run to its folder, and tell the run when to stop.

In a rehearsal (`harness rehearse`), the duration of the run's updates is also measured.
"""

from __future__ import annotations

import json
import math
import os
import signal
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING

from harness.config.search_space import RUNG_METRICS
from harness.core.atomic_write import write_whole
from harness.tracking.metric_log import MetricLog

if TYPE_CHECKING:  # `harness plan` also uses this module, and must not import torch
    from harness.training.loop import Progress

EVERY_SECONDS = 1.0


@dataclass(frozen=True)
class RunProgress:
    """The content of the file that records the progress of a run.

    If several runs are trained together, the elapsed time is divided among them. `spent_s` counts as the time of this
    run, and `companions_s` as the time of the runs that are trained together with it.
    """

    done: int
    total: int
    updates_per_s: float
    spent_s: float
    time_unix_s: float
    companions_s: float = 0.0


def never_requested() -> bool:
    """Return False; this function is used where nothing can request a stop."""
    return False


def unguarded() -> None:
    """Do nothing, because only the first process of a run checks whether another process has taken over the run."""


class RunObserver:
    """Writes the metrics and progress of a run to its folder, and tells the run when to stop.

    Before a file is written, `guard` is called, which raises an error if another process has taken over the run.

    A stop is requested if `stop_requested` returns True or one of the files in `stop_files` exists. The observer looks
    for these files at most once a second, because shared storage may be slow. With `rung_update`, the run also stops
    after the first report of its accuracy from this update on.
    """

    def __init__(
        self,
        folder: Path,
        guard: Callable[[], None],
        stop_requested: Callable[[], bool] = never_requested,
        stop_files: Collection[str] = (),
        rung_update: int | None = None,
    ) -> None:
        self.guard, self._rung_update = guard, rung_update
        self._stop_requested, self._stop_files = stop_requested, stop_files
        self._stopping, self._looked = False, -math.inf
        self._spool = MetricLog(folder / "spool.jsonl")
        self._path = folder / "progress.json"
        before = read_progress(folder)
        self._spent_s, self._companions_s = (before.spent_s, before.companions_s) if before else (0.0, 0.0)
        self._run_count = 1
        self._written = 0.0
        self._first: float | None = None
        self._began = self._since = time.monotonic()
        self.notes: list[str] = []

    def note(self, line: str) -> None:
        """Add a message for the user to the run's record."""
        self.notes.append(line)

    def resumed(self, step: int) -> None:
        self.guard()
        self._spool.drop_after(step)

    def report(self, step: int, metrics: dict[str, float]) -> None:
        self.guard()
        self._spool.append(step, metrics)
        if self._rung_update is not None and step >= self._rung_update and metrics.keys() & RUNG_METRICS.values():
            self._stopping, self._written = True, 0.0  # the progress of this last update is written too

    def progress(self, progress: Progress) -> None:
        now = time.monotonic()
        if self._first is None:
            self._first = now
        if now - self._written < EVERY_SECONDS and progress.done != progress.total:
            return
        self._written = now
        self.guard()
        rate = (progress.done - progress.resumed_at) / max(progress.seconds, 1e-9)
        seen = {
            "done": progress.done,
            "total": progress.total,
            "updates_per_s": rate,
            "spent_s": self.spent_s,
            "time_unix_s": time.time(),
            "companions_s": self.companions_s,
        }
        write_whole(self._path, json.dumps(seen).encode())

    def stopping(self) -> bool:
        """Return whether a stop was requested; after the first True, the result is always True."""
        self._stopping = self._stopping or self._stop_requested() or self._stop_file_exists()
        return self._stopping

    def _stop_file_exists(self) -> bool:
        now = time.monotonic()
        if now - self._looked < EVERY_SECONDS:
            return False
        self._looked = now
        return any(os.path.exists(path) for path in self._stop_files)

    def share(self, run_count: int) -> None:
        """From now on, count only 1 / `run_count` of the elapsed time as the cost of this run."""
        self._spent_s, self._companions_s = self.spent_s, self.companions_s
        self._since, self._run_count = time.monotonic(), run_count

    @property
    def spent_s(self) -> float:
        """Return the seconds that this run has taken so far, including the time before an interruption."""
        return self._spent_s + (time.monotonic() - self._since) / self._run_count

    @property
    def companions_s(self) -> float:
        """Return the seconds that count as the cost of the runs that are trained together with this run.

        If this run were trained alone, it would take `spent_s` + `companions_s` seconds.
        """
        return self._companions_s + (time.monotonic() - self._since) * (self._run_count - 1) / self._run_count

    @property
    def first_update_s(self) -> float:
        """Return the seconds from the start of the run to the end of its first update, including compilation."""
        return (self._first or time.monotonic()) - self._began


def read_progress(folder: Path) -> RunProgress | None:
    """Return the last progress of a run; None if there is no progress file that can be read."""
    try:
        raw = json.loads((folder / "progress.json").read_text(encoding="utf-8"))
        return RunProgress(**raw)
    except (OSError, ValueError, TypeError):
        return None


KILLED = "killed"  # the name of a file that exists once a rehearsal has killed one of its runs on purpose


class CheckpointLostError(RuntimeError):
    """Raised if an interrupted run does not find its checkpoint when it starts again."""


class RehearsalObserver(RunObserver):
    """Measures how long the updates of a run take in a rehearsal.

    If `interrupts` is true, the observer also interrupts the run once, after its first checkpoint.

    The first run that a rehearsal interrupts is killed, as if its node had failed. All other runs that a rehearsal
    interrupts are only asked to stop, which is faster, because they can resume in the same process.
    """

    def __init__(
        self,
        folder: Path,
        guard: Callable[[], None],
        stop_requested: Callable[[], bool],
        stop_files: Collection[str],
        interrupts: bool,
    ) -> None:
        super().__init__(folder, guard, stop_requested, stop_files)
        self._interrupted, self._interrupts = folder.parent / "interrupted", interrupts
        self._killed = folder.parents[2] / KILLED
        self._update_began: float | None = None
        self._updates_s: list[float] = []
        self._stalls_s: list[float] = []

    def resumed(self, step: int) -> None:
        """Raise CheckpointLostError if an interrupted run starts again without its checkpoint."""
        super().resumed(step)
        if step == 0 and self._interrupted.exists():
            problem = "was interrupted after its first checkpoint and did not find the checkpoint when it resumed"
            raise CheckpointLostError(f"the run {problem}; HARNESS_HOME must be the same folder on every node")

    def report(self, step: int, metrics: dict[str, float]) -> None:
        """Write the metrics, and record how long an update waited for images."""
        super().report(step, metrics)
        self._stalls_s += [value / 1000 for name, value in metrics.items() if name.endswith(".stalled_ms")]

    def progress(self, progress: Progress) -> None:
        """Record how long the last update took.

        The first update after each start of the run is not measured, because it includes compilation.
        """
        if self._update_began is not None:
            self._updates_s.append(time.monotonic() - self._update_began)
        super().progress(progress)

    def stopping(self) -> bool:
        """Interrupt the run if it is time to do so; otherwise record when the next update starts.

        This method is called between two updates, after a checkpoint has been written if one was due.
        """
        if self._interrupts and not self._interrupted.exists():
            self._interrupted.touch()
            with suppress(FileExistsError):
                self._killed.touch(exist_ok=False)
                os.kill(os.getpid(), signal.SIGKILL)
            return True
        self._update_began = time.monotonic()
        return super().stopping()

    def measured(self) -> dict[str, float]:
        """Return the mean duration of an update in seconds, and the mean time that it waited for images."""
        found = {"update_s": self._updates_s, "stalled_s": self._stalls_s}
        return {name: fmean(values) for name, values in found.items() if values}
