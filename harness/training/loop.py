"""The training loop: resume from a checkpoint, run the steps, save checkpoints, and report progress."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import torch

from harness.core.devices import is_accelerator, wait_for_gpu
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import Ranks

BRIEF_METRICS = ("loss", "learning_rate", "gradient_norm")  # logged between the reports of a long run


class Diverged(Exception):  # noqa: N818  # divergence is an outcome of a run, not an error
    """Raised if the loss is no longer finite. Divergence is a valid result of a run.

    `step` is the step at which this began, counted from 1, and `diagnostics` contains the last metrics.
    """

    def __init__(self, step: int, diagnostics: dict[str, float]) -> None:
        super().__init__(f"the loss is not finite at step {step}")
        self.step = step
        self.diagnostics = diagnostics


class Stopped(Exception):  # noqa: N818  # a requested stop is not an error
    """Raised after a stop was requested and a checkpoint was saved; the run can continue after step `step`."""

    def __init__(self, step: int) -> None:
        super().__init__(f"stopped at step {step}")
        self.step = step


class DeviceFullError(RuntimeError):
    """Raised if a GPU has too little memory for a step; all checkpoints saved before remain valid."""

    def __init__(self, done: int, ranks: Ranks) -> None:
        free, total = torch.cuda.mem_get_info()
        held = torch.cuda.max_memory_allocated()
        images = ranks.plan.microbatch
        others = total - free - torch.cuda.memory_reserved()
        super().__init__(
            f"step {done}: a pass of {images} images needs more than the GPU's {total / 1e9:.0f} GB, of which this "
            f"run used {held / 1e9:.0f} and other processes {others / 1e9:.0f}; split the batch across more GPUs with "
            "HARNESS_DEVICES: the run continues from its last checkpoint"
        )


class Task(Protocol):
    """Something that can be trained: a pretraining run, or an evaluation that trains a network."""

    name: str
    total: int

    def feed(self, first: int) -> Iterator[Any]:
        """Return the batches from step `first` to the last step."""
        ...

    def update(self, step: int, batch: Any) -> None:
        """Run the optimizer step with index `step`."""
        ...

    def measure_next_gradient(self) -> None:
        """Add the gradient norm to the metrics of the next step."""
        ...

    def brief_metrics(self) -> dict[str, float]:
        """Return the cheap metrics of the last step, without changing the task's results."""
        ...

    def last_metrics(self) -> dict[str, float]:
        """Return all metrics of the last step, for a report."""
        ...

    def stalled_ms(self) -> float | None:
        """Return the mean milliseconds that steps have waited for images since the last call, if any has."""
        ...

    def state_dict(self) -> dict[str, Any]: ...

    def load_state_dict(self, state: dict[str, Any]) -> None: ...

    def close(self) -> None:
        """Stop the threads that read images."""
        ...


@dataclass(frozen=True)
class Cadence:
    """How often to report metrics and to save checkpoints, which does not affect the weights."""

    reports: int = 50  # number of reports during the whole run; the last ones decide whether it has collapsed
    log_every: int = 100  # if reports are more steps apart than this, loss and speed are logged between them
    checkpoint_seconds: float = 5.0
    # largest fraction of a run's time that is spent on saving checkpoints, so large checkpoints are saved less often
    checkpoint_share: float = 0.01


@dataclass(frozen=True)
class TrainingProgress:
    """The progress of a run, which is reported after every step and is not part of the results."""

    done: int
    total: int
    seconds: float
    resumed_at: int
    stalled_share: float | None = None  # the part of its recent steps for which a GPU has waited for data


class Observer(Protocol):
    """Receives the progress and metrics of a training run, and can ask it to stop.

    `resumed` is called before the first step, with the number of steps that an earlier attempt has finished.
    `log` gets the brief metrics of a step between two reports.
    """

    def resumed(self, step: int) -> None: ...

    def report(self, step: int, metrics: dict[str, float]) -> None: ...

    def log(self, step: int, metrics: dict[str, float]) -> None: ...

    def progress(self, progress: TrainingProgress) -> None: ...

    def stopping(self) -> bool:
        """Return whether the training should stop; this must be fast, because it is called after every step."""
        ...


class Training:
    """A training run in progress, which continues from the last checkpoint if there is one.

    Only the first of several processes saves checkpoints, reports progress, and stops the training early.
    """

    def __init__(
        self,
        task: Task,
        *,
        checkpoints: Checkpoints,
        observer: Observer,
        cadence: Cadence,
        ranks: Ranks,
    ) -> None:
        self.task = task
        self.done = 0
        self._checkpoints = checkpoints
        self._observer = observer
        self._cadence = cadence
        self._ranks = ranks
        self._is_rank0 = ranks.plan.rank == 0
        saved = checkpoints.latest()
        if saved is not None:
            self.done, state = saved
            task.load_state_dict(state)
        ranks.check_same_step(self.done)
        if self._is_rank0:
            observer.resumed(self.done)
        self._resumed_at = self._saved_step = self._logged_step = self.done
        self._started_s = self._saved_s = self._logged_s = time.monotonic()
        self._stalled_share: float | None = None
        self._report_every = max(1, task.total // cadence.reports)
        self._checkpoint_every_s = cadence.checkpoint_seconds

    def update(self, batch: Any) -> None:
        """Run the next step.

        Raise Diverged if the step is logged and its loss is not finite, and DeviceFullError if GPU memory is full.
        """
        task = self.task
        step = self.done + 1
        is_reported = step % self._report_every == 0 or step == task.total
        log_every = self._cadence.log_every
        is_logged = is_reported or (self._report_every > log_every and step % log_every == 0)
        if is_logged:
            task.measure_next_gradient()
        try:
            task.update(self.done, batch)
        except torch.OutOfMemoryError as error:
            raise DeviceFullError(self.done, self._ranks) from error
        self.done = step
        if is_logged:
            self._log_metrics(is_reported)
        if self._is_rank0:
            seconds = time.monotonic() - self._started_s
            self._observer.progress(
                TrainingProgress(self.done, task.total, seconds, self._resumed_at, self._stalled_share)
            )

    def _log_metrics(self, is_reported: bool) -> None:
        """Pass the metrics of the last step to the observer; all processes compute them, and may exchange data."""
        speed = self._measure_speed()
        if is_reported:
            metrics = self.task.last_metrics()
        else:
            metrics = {name: value for name, value in self.task.brief_metrics().items() if name in BRIEF_METRICS}
        if self._is_rank0:
            write = self._observer.report if is_reported else self._observer.log
            write(self.done, {f"{self.task.name}.{name}": value for name, value in (metrics | speed).items()})
        self._logged_step = self.done
        self._logged_s = time.monotonic()  # a slow report, such as a kNN accuracy, does not count as training time

    def _measure_speed(self) -> dict[str, float]:
        """Return the speed of the steps since the last logged one: the only metrics that differ in a repetition."""
        wait_for_gpu()
        step_s = max(time.monotonic() - self._logged_s, 1e-9) / (self.done - self._logged_step)
        speed = {"images_per_s": self._ranks.plan.batch_size / step_s}
        stalled_ms = self.task.stalled_ms()
        if stalled_ms is not None:
            speed["stalled_ms"] = stalled_ms
            # The first steps wait for compilation. A CPU prepares its batches itself, and is never idle.
            if self._logged_step > self._resumed_at and is_accelerator(self._ranks.device):
                self._stalled_share = min(1.0, stalled_ms / 1000 / step_s)
        return speed

    @property
    def checkpoint_due(self) -> bool:
        """Whether it is time to save a checkpoint."""
        if not self._is_rank0:
            return False
        return time.monotonic() - self._saved_s >= self._checkpoint_every_s or self.done == self.task.total

    @property
    def stopping(self) -> bool:
        """Whether the training was asked to stop."""
        return self._is_rank0 and self._observer.stopping()

    def save(self) -> None:
        """Save a checkpoint, unless a checkpoint of this step exists already."""
        if self._saved_step == self.done:
            return
        begun = time.monotonic()
        self._checkpoints.save(self.done, self.task.state_dict())
        self._saved_step = self.done
        self._saved_s = time.monotonic()
        affordable_s = (self._saved_s - begun) / self._cadence.checkpoint_share
        self._checkpoint_every_s = max(self._cadence.checkpoint_seconds, affordable_s)


def train_to_end(training: Training) -> None:
    """Run all remaining steps of a training run; raise Diverged if its loss is no longer finite."""
    diverged = dict(train_on_shared_batches([training]))
    if diverged:
        raise diverged[training]


def train_on_shared_batches(trainings: Sequence[Training]) -> Iterator[tuple[Training, Diverged]]:
    """Run all remaining steps of several training runs, which use the same batches.

    All training runs must start at the same step; otherwise, ValueError is raised. If a training run diverges, it is
    yielded, and the others continue without it. The checkpoints of all training runs are saved at the same step, so
    that they can continue together after an interruption. If a stop is requested, the last step is saved and the
    exception Stopped is raised. A training run can be stopped even after its final step, because the remaining phases
    of the run, such as scoring, may take long. Only the first of several processes notices a request to stop; all
    others fail when they next exchange data with the first process.
    """
    running = list(trainings)
    total, first = running[0].task.total, running[0].done
    if any((training.task.total, training.done) != (total, first) for training in running):
        steps = [training.done for training in running]
        raise ValueError(f"training runs at different steps cannot share batches: {steps}")
    for _, batch in zip(range(first, total), running[0].task.feed(first), strict=True):
        for training in tuple(running):
            try:
                training.update(batch)
            except Diverged as end:
                running.remove(training)
                yield training, end
        if not running:
            return
        if any(training.checkpoint_due for training in running):
            _save(running)
        if running[0].stopping:
            _save(running)
            raise Stopped(running[0].done)


def _save(trainings: Sequence[Training]) -> None:
    for training in trainings:
        training.save()
