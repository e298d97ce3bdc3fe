"""Run a training task to its end and record what it reports."""

from pathlib import Path
from typing import Protocol

from harness.training import loop
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks
from tests.support.curves import drop_speed


class TaskWithRanks(loop.Task, Protocol):
    """A training task whose attribute `ranks` describes its processes."""

    ranks: Ranks


class RecordingObserver:
    """An observer that records the reports of the training loop."""

    def __init__(self) -> None:
        self.reports: dict[int, dict[str, float]] = {}

    def resumed(self, step: int) -> None:
        """Do nothing."""

    def report(self, step: int, metrics: dict[str, float]) -> None:
        self.reports[step] = drop_speed(metrics)

    def log(self, step: int, metrics: dict[str, float]) -> None:
        """Do nothing."""

    def progress(self, progress: loop.TrainingProgress) -> None:
        """Do nothing."""

    def stopping(self) -> bool:
        return False


def run_and_record(task: TaskWithRanks, folder: Path) -> RecordingObserver:
    """Run a task to its end with a checkpoint after every step, and return its reports."""
    observer = RecordingObserver()
    loop.train_to_end(
        loop.Training(
            task,
            checkpoints=Checkpoints(folder),
            observer=observer,
            cadence=loop.Cadence(checkpoint_seconds=0.0, checkpoint_share=1e9),
            ranks=task.ranks,
        )
    )
    return observer
