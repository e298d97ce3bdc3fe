"""Write the metrics and progress of a run to its folder, and tell it when to stop; in a smoke test, time it too."""

import json
import math
import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from harness.core.devices import wait_for_gpu
from harness.core.files import shared_path_exists, write_atomically
from harness.core.text import print_notice
from harness.evaluation.work_meter import WorkMeter
from harness.execution.context import KILLED_FILE
from harness.execution.progress_file import COPY_TIME_FILE, read_progress
from harness.specs.base import SMOKE_TEST_STEPS
from harness.specs.diagnosis import Diagnosis, diagnose_pretraining
from harness.tracking.records import METRICS_FILE, PROGRESS_FILE, MetricLog
from harness.training.cuda_graph import CAPTURE_STEP
from harness.training.distributed import world_and_rank
from harness.training.loop import Task, TrainingProgress
from harness.training.method_task import MethodTask

FILE_INTERVAL_S = 1.0
COPY_TIME_INTERVAL_S = 10.0  # every rank may write this file
# the speed of a run counts as known after this many seconds and steps, not counting its first step
STEADY_AFTER_S = 10.0
STEADY_AFTER_UPDATES = 10


def never_stop() -> bool:
    """Return False; this function is used where nothing can request a stop."""
    return False


def skip_takeover_check() -> None:
    """Do nothing, because only the first process of a run checks whether another process has taken over the run."""


class RunObserver:
    """Writes the metrics and progress of a run to its folder, and tells the run when to stop.

    An evaluation counts its images in `meter`. Before a file is written, `guard` is called, which raises an error if
    another process has taken over the run.
    """

    def __init__(
        self,
        folder: Path,
        guard: Callable[[], None],
        stop_requested: Callable[[], bool] = never_stop,
    ) -> None:
        self._guard = guard
        self._stop_requested = stop_requested
        self._stopping = False
        self.notes: list[str] = []

        self._metric_log = MetricLog(folder / METRICS_FILE)
        self.reports: list[dict[str, float]] = []
        self._loss: float | None = None
        self._diagnoses: dict[str, Diagnosis | None] = {}  # of the present reports, by the state of the run

        self._progress_file = folder / PROGRESS_FILE
        self._progress_written_at = 0.0
        self._copy_time_file = folder / COPY_TIME_FILE
        self._copy_time_written_at = -math.inf
        self._first_progress: TrainingProgress | None = None
        self._last_progress = TrainingProgress(done=0, total=0, seconds=0.0, resumed_at=0)
        self.meter = WorkMeter(self._report_phase)

        before = read_progress(folder)
        self._began_at = time.monotonic()
        self._first_update_at: float | None = None
        # the time up to `_counted_until` is in these two sums; the time since is divided among `_run_count` runs
        self._spent_s = before.spent_s if before else 0.0
        self._companions_s = before.companions_s if before else 0.0
        self._counted_until = self._began_at
        self._run_count = 1

    def note(self, line: str) -> None:
        """Add a message for the user to the run's record, and say it at once.

        The output of a sweep's workers is not shown, so the driver reads the message from the next progress file.
        """
        self.notes.append(line)
        self._progress_written_at = 0.0
        print_notice(line)

    def report_copying(self) -> None:
        """Show the watchdog that a copy of the dataset advances, which can take hours."""
        if time.monotonic() - self._copy_time_written_at < COPY_TIME_INTERVAL_S:
            return
        self._copy_time_written_at = time.monotonic()
        with suppress(OSError):  # shared storage can fail temporarily, and the next report follows soon
            self._copy_time_file.write_text(str(time.time()))

    def has_reported(self) -> bool:
        """Return whether the run has reported any metrics, also before an interruption."""
        return bool(self._metric_log.read())

    def resumed(self, step: int) -> None:
        self._guard()
        self._metric_log.drop_after(step)
        self.reports = [point.metrics for point in self._metric_log.read() if not point.is_brief]
        self._diagnoses.clear()

    def report(self, step: int, metrics: dict[str, float]) -> None:
        self._guard()
        self._metric_log.append(step, metrics)
        self.reports.append(metrics)
        self._diagnoses.clear()
        self._keep_loss(metrics)

    def log(self, step: int, metrics: dict[str, float]) -> None:
        self._guard()
        self._metric_log.append(step, metrics, is_brief=True)
        self._keep_loss(metrics)

    def _keep_loss(self, metrics: dict[str, float]) -> None:
        for name, value in metrics.items():
            if name.endswith(".loss"):
                self._loss = value
                return

    def progress(self, progress: TrainingProgress) -> None:
        if self._first_progress is None:
            self._first_update_at = time.monotonic()
            self._first_progress = progress
        self._last_progress = progress
        self.meter.count_updates(progress.done, progress.total)
        self._write_progress(at_once=progress.done == progress.total)

    def _report_phase(self) -> None:
        """Write the progress of a pass over images, which every process counts, but only the first reports."""
        phase = self.meter.phase
        _, rank = world_and_rank()
        if phase is not None and rank == 0:
            self._write_progress(at_once=phase.done in (0, phase.total))

    def _write_progress(self, at_once: bool) -> None:
        now = time.monotonic()
        if now - self._progress_written_at < FILE_INTERVAL_S and not at_once:
            return
        self._progress_written_at = now
        self._guard()
        progress = self._last_progress
        rate = (progress.done - progress.resumed_at) / max(progress.seconds, 1e-9)
        first = self._first_progress or progress
        updates = progress.done - first.done
        seconds = progress.seconds - first.seconds
        is_steady = updates >= STEADY_AFTER_UPDATES and seconds >= STEADY_AFTER_S
        content = {
            "done": progress.done,
            "total": progress.total,
            "updates_per_s": rate,
            "spent_s": self.spent_s,
            "time_unix_s": time.time(),
            "companions_s": self.companions_s,
            "notes": self.notes,
            "steady_updates_per_s": updates / seconds if is_steady else None,
            "loss": self._loss,
            "stalled_share": progress.stalled_share,
        }
        diagnosis = self._diagnose("done" if progress.done == progress.total else "running")
        if diagnosis:
            content |= {"diagnosis": asdict(diagnosis)}
        meter = self.meter
        if meter.counts_images:
            content |= {"share": meter.share, "left_s": meter.left_s, "phase": None}
            if meter.phase is not None:
                content |= {"phase": asdict(meter.phase) | {"images_per_s": meter.phase_images_per_s}}
        write_atomically(self._progress_file, json.dumps(content).encode())

    def _diagnose(self, run_state: str) -> Diagnosis | None:
        """Return the diagnosis, which takes a pass over all reports; progress is written far more often than these."""
        if run_state not in self._diagnoses:
            self._diagnoses[run_state] = diagnose_pretraining(self.reports, run_state)
        return self._diagnoses[run_state]

    def stopping(self) -> bool:
        """Return whether a stop was requested; after the first True, the result is always True."""
        self._stopping = self._stopping or self._stop_requested()
        return self._stopping

    def share_time(self, run_count: int) -> None:
        """From now on, count only 1 / `run_count` of the elapsed time as the cost of this run."""
        self._spent_s = self.spent_s
        self._companions_s = self.companions_s
        self._counted_until = time.monotonic()
        self._run_count = run_count

    @property
    def spent_s(self) -> float:
        """Return the seconds that this run has taken so far, including the time before an interruption."""
        return self._spent_s + (time.monotonic() - self._counted_until) / self._run_count

    @property
    def companions_s(self) -> float:
        """Return the seconds that count as the cost of the runs that are trained together with this run.

        If this run were trained alone, it would take `spent_s` + `companions_s` seconds.
        """
        return self._companions_s + (time.monotonic() - self._counted_until) * (self._run_count - 1) / self._run_count

    @property
    def first_update_s(self) -> float:
        """Return the seconds from the start of the run to the end of its first step, including compilation."""
        return (self._first_update_at or time.monotonic()) - self._began_at


class CheckpointLostError(RuntimeError):
    """Raised if an interrupted run does not find its checkpoint when it starts again."""


class SmokeTestObserver(RunObserver):
    """Measures how long the steps of a run take in a smoke test.

    If `interrupts` is true, the observer also interrupts the run once, after its first checkpoint. The first such run
    of a smoke test is killed, as if its node had failed. The others are asked to stop if they have one worker, which
    resumes in the same process. Runs with several workers continue, because starting the workers again takes minutes.

    Attributes:
        mean_durations: The seconds that a timed step took (`update_s`) and waited for images (`stalled_s`).

    """

    def __init__(
        self,
        folder: Path,
        guard: Callable[[], None],
        stop_requested: Callable[[], bool],
        interrupts: bool,
    ) -> None:
        super().__init__(folder, guard, stop_requested)
        self._interrupts = interrupts
        self._interrupted = folder.parent / "interrupted"  # in the folder of the run
        self._killed = folder.parents[2] / KILLED_FILE  # in the smoke test's folder
        self._task: Task | None = None
        self._start_up_steps = 0
        self._timed_since = 0.0
        self._has_updated = False
        self.mean_durations: dict[str, float] = {}

    def time_updates(self, task: Task) -> None:
        """Time the steps of this task, which is about to start."""
        self._task = task
        if isinstance(task, MethodTask) and task.state.cuda_graph is not None:
            self._start_up_steps = CAPTURE_STEP

    def resumed(self, step: int) -> None:
        """Raise CheckpointLostError if an interrupted run starts again without its checkpoint."""
        super().resumed(step)
        if step == 0 and shared_path_exists(self._interrupted):
            problem = "was interrupted after its first checkpoint and did not find the checkpoint when it resumed"
            raise CheckpointLostError(f"the run {problem}; HARNESS_HOME must be the same folder on every node")

    def progress(self, progress: TrainingProgress) -> None:
        """Read the clock before the first and after the last timed step.

        The timed steps end before an image is read again, and before the report of the last step. The first half
        of the steps up to there is not timed: while the first one compiles, the loader prepares up to six batches,
        and no step waits for images until this lead is used up. The capture of a CUDA graph is not timed either.
        """
        super().progress(progress)
        self._has_updated = True
        last = min(SMOKE_TEST_STEPS, progress.total - 1)
        halfway = (progress.resumed_at + last + 1) // 2
        first = max(halfway, progress.resumed_at + self._start_up_steps)
        if self._task is None or first >= last or progress.done not in (first, last):
            return
        wait_for_gpu()
        now = time.monotonic()
        stalled_ms = self._task.stalled_ms()
        if progress.done == first:
            self._timed_since = now
            return
        self.mean_durations["update_s"] = (now - self._timed_since) / (last - first)
        if stalled_ms is not None:
            self.mean_durations["stalled_s"] = stalled_ms / 1000

    def stopping(self) -> bool:
        """Interrupt the run if it is time to do so.

        This method is called between two steps, after a checkpoint has been written if one was due. It is also called
        while a dataset is copied to the node, when there is no checkpoint yet from which the run could resume.
        """
        if self._interrupts and self._has_updated:
            self._interrupts = False
            if not shared_path_exists(self._interrupted):
                if self._claim_kill():
                    self._interrupted.touch()
                    os.kill(os.getpid(), signal.SIGKILL)
                world, _ = world_and_rank()
                if world == 1:
                    self._interrupted.touch()
                    return True
        return super().stopping()

    def _claim_kill(self) -> bool:
        """Return True for exactly one run of a smoke test."""
        try:
            self._killed.touch(exist_ok=False)
        except FileExistsError:
            return False
        return True
