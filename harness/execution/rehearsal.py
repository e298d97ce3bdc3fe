"""Observe a run in a rehearsal (`harness rehearse`): time its updates, and interrupt it once."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from statistics import fmean

from harness.execution.context import KILLED_FILE
from harness.execution.run_observer import RunObserver
from harness.training.loop import TrainingProgress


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
        self._killed = folder.parents[2] / KILLED_FILE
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

    def progress(self, progress: TrainingProgress) -> None:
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

    def mean_durations(self) -> dict[str, float]:
        """Return the mean duration of an update in seconds, and the mean time that it waited for images."""
        durations = {"update_s": self._updates_s, "stalled_s": self._stalls_s}
        return {name: fmean(values) for name, values in durations.items() if values}
