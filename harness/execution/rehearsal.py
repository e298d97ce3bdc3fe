"""Observe a run in a rehearsal (`harness rehearse`): time its updates, and interrupt it once."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

from harness.core.devices import wait_for_gpu
from harness.core.files import shared_path_exists
from harness.execution.context import KILLED_FILE
from harness.execution.run_observer import RunObserver
from harness.specs.base import REHEARSED_UPDATES
from harness.training.distributed import world_and_rank
from harness.training.loop import Task, TrainingProgress


class CheckpointLostError(RuntimeError):
    """Raised if an interrupted run does not find its checkpoint when it starts again."""


class RehearsalObserver(RunObserver):
    """Measures how long the updates of a run take in a rehearsal.

    If `interrupts` is true, the observer also interrupts the run once, after its first checkpoint. The first such run
    of a rehearsal is killed, as if its node had failed. The others are asked to stop if they have one worker, which
    resumes in the same process. Those with several workers go on, because starting the workers again takes minutes.

    Attributes:
        mean_durations: The seconds that a timed update took (`update_s`) and waited for images (`stalled_s`).

    """

    def __init__(
        self,
        folder: Path,
        guard: Callable[[], None],
        stop_requested: Callable[[], bool],
        interrupts: bool,
    ) -> None:
        super().__init__(folder, guard, stop_requested)
        self._interrupted, self._interrupts = folder.parent / "interrupted", interrupts
        self._killed = folder.parents[2] / KILLED_FILE
        self._task: Task | None = None
        self._timed_since, self._has_updated = 0.0, False
        self.mean_durations: dict[str, float] = {}

    def time_updates(self, task: Task) -> None:
        """Time the updates of this task, which is about to start."""
        self._task = task

    def resumed(self, step: int) -> None:
        """Raise CheckpointLostError if an interrupted run starts again without its checkpoint."""
        super().resumed(step)
        if step == 0 and shared_path_exists(self._interrupted):
            problem = "was interrupted after its first checkpoint and did not find the checkpoint when it resumed"
            raise CheckpointLostError(f"the run {problem}; HARNESS_HOME must be the same folder on every node")

    def progress(self, progress: TrainingProgress) -> None:
        """Read the clock before the first and after the last timed update.

        The timed updates end before an image is read again, and before the report of the last update. The first half
        of the updates up to there is not timed: while the first one compiles, the loader prepares up to six batches,
        and no update waits for images until this lead is used up.
        """
        super().progress(progress)
        self._has_updated = True
        last = min(REHEARSED_UPDATES, progress.total - 1)
        first = (progress.resumed_at + last + 1) // 2
        if self._task is None or first >= last or progress.done not in (first, last):
            return
        wait_for_gpu()
        now, stalled_ms = time.monotonic(), self._task.stalled_ms()
        if progress.done == first:
            self._timed_since = now
            return
        self.mean_durations["update_s"] = (now - self._timed_since) / (last - first)
        if stalled_ms is not None:
            self.mean_durations["stalled_s"] = stalled_ms / 1000

    def stopping(self) -> bool:
        """Interrupt the run if it is time to do so.

        This method is called between two updates, after a checkpoint has been written if one was due. It is also called
        while a dataset is copied to the node, when there is no checkpoint yet from which the run could resume.
        """
        if self._interrupts and self._has_updated:
            self._interrupts = False
            if not shared_path_exists(self._interrupted):
                if self._claim_kill():
                    self._interrupted.touch()
                    os.kill(os.getpid(), signal.SIGKILL)
                if world_and_rank()[0] == 1:
                    self._interrupted.touch()
                    return True
        return super().stopping()

    def _claim_kill(self) -> bool:
        """Return True for exactly one run of a rehearsal."""
        try:
            self._killed.touch(exist_ok=False)
        except FileExistsError:
            return False
        return True
