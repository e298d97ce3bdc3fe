"""Display the progress of runs. Each run writes its progress to its folder, so any process can read it."""

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Self

from rich.console import Console
from rich.live import Live
from rich.text import Text

from harness.core.errors import describe_error
from harness.core.text import Say, escape_controls, format_duration, format_time_left
from harness.execution.progress_file import RunProgress, read_progress
from harness.launch.queue import RunQueue
from harness.planning.plan import ENDED_STATUSES, NeededRun, Plan, name_runs, run_title
from harness.specs.diagnosis import Diagnosis
from harness.specs.kinds import find_metric
from harness.specs.metrics import is_test_metric
from harness.specs.run_key import run_key
from harness.tracking.attempts import attempt_seems_over
from harness.tracking.records import RunsFolder
from harness.tracking.results import list_scores

POLL_INTERVAL_S = 1.0
RUNS_PER_SECOND = 8  # limits reads of progress files, because shared storage is easily overloaded
# A log gets a status line once it has been silent three times as long as it had run before, within these limits.
MIN_SILENCE_S = 60.0
MAX_SILENCE_S = 3600.0
WARNINGS_IN_STATUS = 3
DATA_WAIT_ADVICE = "it needs more CPU cores per GPU or faster storage, and `harness doctor` measures both"
# Long titles are shortened, down to MIN_TITLE_COLUMNS, to leave REMARK_COLUMNS for the remark that follows.
REMARK_COLUMNS = 20
MIN_TITLE_COLUMNS = 32
# After calling `on_result`, wait this multiple of the call's duration, so that it uses at most 2 % of a core.
PAUSE_FACTOR = 50
MIN_PAUSE_S = 10.0
# The remaining time is shown after observing MIN_WATCHED_S of progress and MIN_FRACTION of the work. In a sweep that
# lasts days, that fraction takes hours, so the time is also shown after LONG_WATCHED_S.
MIN_WATCHED_S = 20.0
MIN_FRACTION = 0.05
LONG_WATCHED_S = 900.0


def label_run(run: NeededRun) -> str:
    """Return a run's title for progress output, which prefers the row's display name to the cell id."""
    return run_title(replace(run, row_name=run.row_name or run.paper_name))


def describe_notes(notes: Iterable[tuple[NeededRun, str]]) -> list[str]:
    """Return one line per distinct note, prefixed with the runs to which it applies."""
    runs_by_note: dict[str, dict[str, NeededRun]] = {}
    for run, note in notes:
        runs_by_note.setdefault(note, {})[run.key] = run
    return [f"{name_runs([*runs.values()])}: {escape_controls(note)}" for note, runs in runs_by_note.items()]


def count_runs(statuses: Sequence[str]) -> str:
    """Return a text such as `3 of 17 runs finished, 1 failed`."""
    finished = sum(status in ENDED_STATUSES for status in statuses)
    text = f"{finished} of {len(statuses)} runs finished"
    if failed := statuses.count("failed"):
        text += f", {failed} failed"
    return text


@dataclass(frozen=True)
class RunStatus:
    """The state of one run, as `harness run` and `harness status` show it."""

    run: NeededRun
    status: str
    progress: RunProgress | None
    divergence: str = ""  # the message that says at which step and on which nodes the run diverged

    @property
    def fraction_done(self) -> float:
        if self.status == "done":
            return 1.0
        if self.status in ("missing", "outdated"):  # the run starts again, so its old progress does not count
            return 0.0
        return self.progress.fraction_done if self.progress else 0.0

    @property
    def eta_s(self) -> float | None:
        """Return the run's remaining seconds; None until its speed is known."""
        if self.progress and self.progress.share is not None:
            return self.progress.left_s
        if self.progress is None or not self.progress.steady_updates_per_s:
            return None
        return (self.progress.total - self.progress.done) / self.progress.steady_updates_per_s

    @property
    def diagnosis(self) -> Diagnosis | None:
        """Return whether a pretraining run is learning; None for other runs, or if the progress is stale."""
        if self.status == "diverged" and self.run.spec.is_pretraining:
            return Diagnosis("diverged")
        if self.progress and self.status in ("running", "done"):
            return self.progress.diagnosis
        return None

    @property
    def warning(self) -> str:
        """Return what is wrong with the training, or an empty string."""
        return self.diagnosis.verdict if self.diagnosis and self.diagnosis.is_warning else ""

    @property
    def data_wait(self) -> str:
        """Return how much of its time a running run waits for data, if that is much; otherwise an empty string."""
        return self.progress.describe_data_wait() if self.status == "running" and self.progress else ""

    @property
    def phase(self) -> str | None:
        """Return the current phase of an evaluation run, such as `features of train: 512 of 2,525 images`."""
        if self.status != "running" or self.progress is None or self.progress.phase is None:
            return None
        phase = self.progress.phase
        # the first batch of a process waits until loader and network are compiled, which can take a minute
        so_far = f"{phase.done:,} of" if phase.done else "preparing the first batch of"
        return f"{escape_controls(phase.name)}: {so_far} {phase.total:,} images"

    def describe(self) -> str:
        """Return the run's title and, while it is running, its loss, phase, diagnosis and remaining time."""
        parts = [run_title(self.run)]
        if self.status == "running" and self.progress:
            if self.progress.loss is not None:
                parts.append(f"loss {self.progress.loss:.4g}")
            if self.phase:
                parts.append(self.phase)
            if self.diagnosis:
                parts.append(self.diagnosis.describe())
            if self.data_wait:
                parts.append(self.data_wait)
            if self.eta_s is not None:
                parts.append(format_time_left(self.eta_s))
        elif self.divergence:
            parts.append(self.divergence)
        elif self.diagnosis and self.warning and self.status == "done":
            parts.append(self.diagnosis.describe())
        return ", ".join(parts)


def _read_divergence(store: RunsFolder, key: str, status: str) -> str:
    """Return the divergence message in a run's record; empty unless this run itself diverged."""
    if status != "diverged":
        return ""
    record = store.read_all([key]).get(key)  # unreadable records are reported later, when the results are read
    if record is None or record.state != "diverged":
        return ""
    nodes = ", ".join(record.environment.get("nodes", ["an unknown node"]))
    repeat = f"to repeat it, run `harness clean --retire {key} --reason TEXT` and then the same command"
    return escape_controls(f"{record.error} (on {nodes}; {repeat})")


def read_run_status(run: NeededRun, store: RunsFolder) -> RunStatus:
    """Return the current progress of a run whose status was just read."""
    progress = read_progress(store.attempt_folder(run.key))
    return RunStatus(run, run.status, progress, _read_divergence(store, run.key, run.status))


def _choose_metrics(plan: Plan) -> dict[str, str]:
    """Return the metric to print for each evaluation run: the validation score if a table may hide the test score."""
    metrics: dict[str, str] = {}
    for table_spec in plan.table_specs:
        for cell_seed in table_spec.cell_seeds:
            for key in cell_seed.keys[1:]:
                if key == cell_seed.evaluation_key and table_spec.shows_all_test_results:
                    metrics.setdefault(key, cell_seed.test_metric)
                else:
                    metrics[key] = cell_seed.validation_metric
            if cell_seed.validation_metric:  # a candidate names its score after its kind, not after its evaluation
                score = cell_seed.validation_metric.partition(".")[2]
                metrics |= {run_key(run): f"{run.kind}.{score}" for run in cell_seed.candidates}
    return metrics


class RemainingTime:
    """Estimates the remaining time from the observed rate of progress.

    The rate is measured over all the time since the first progress. A shorter window would at times contain only one
    kind of run, whose planned cost may be far off.
    """

    def __init__(self, hours_before: float) -> None:
        self._hours_before = hours_before
        self._first: tuple[float, float] | None = None  # the elapsed seconds and the work at the first progress

    def predict_s(self, hours_done: float, hours_left: float, elapsed_s: float) -> float | None:
        """Record the progress in planned device-hours, and return the remaining seconds if they are known."""
        if self._first is None:
            if hours_done <= self._hours_before:
                return None
            self._first = elapsed_s, hours_done
        first_s, first_hours = self._first
        watched_hours = hours_done - first_hours
        has_seen_much = watched_hours >= MIN_FRACTION * (watched_hours + hours_left)
        needed_s = MIN_WATCHED_S if has_seen_much else LONG_WATCHED_S
        if elapsed_s - first_s < needed_s or watched_hours <= 0:
            return None
        return hours_left * (elapsed_s - first_s) / watched_hours


def _describe_training(run_status: RunStatus) -> tuple[str, str]:
    """Return the loss of an active run, and its wait for data and its phase or diagnosis; either may be empty."""
    if run_status.progress is None:
        return "", "starting"
    loss = "" if run_status.progress.loss is None else f"loss {run_status.progress.loss:.4g}"
    remark = run_status.phase
    if diagnosis := run_status.diagnosis:
        remark = diagnosis.verdict if diagnosis.knn is None else f"kNN {diagnosis.knn:.1f}, {diagnosis.verdict}"
    return loss, ", ".join(filter(None, (run_status.data_wait, remark)))


def format_row(run_status: RunStatus, columns: int) -> str:
    """Format an active run as a row, such as ` 42%  loss 1.234  pretrain table5b:byol seed 0  learning`.

    Only a row with a warning may be wider than `columns`; the terminal wraps it.
    """
    loss, remark = _describe_training(run_status)
    numbers = f"{run_status.fraction_done:4.0%}  {loss:11}"
    room = columns - len(f"{numbers}    {remark[:REMARK_COLUMNS]}")
    title = _shorten_title(run_status.run, max(room, MIN_TITLE_COLUMNS))
    row = f"{numbers}  {title}  {remark}".rstrip()
    return row if run_status.warning or len(row) <= columns else f"{row[: columns - 1]}…"


def _shorten_title(run: NeededRun, columns: int) -> str:
    """Shorten a title by cutting out its middle, because the titles in a sweep differ at the end."""
    title = label_run(run)
    if len(title) <= columns:
        return title
    start = f"{run.kind} …"
    return start + title[len(start) - columns :]


class Progress:
    """A context manager that displays the progress of a queue from a background thread.

    A terminal shows one row per active run, redrawn every second. A log gets one line per finished run, and a status
    line after a long silence. While runs remain, `on_result` is called periodically if there are new results.
    """

    def __init__(
        self, queue: RunQueue, say: Say, on_result: Callable[[], None] | None = None, *, redraws: bool = True
    ) -> None:
        self._queue = queue
        self._say = say
        self._report = PreliminaryReport(queue, say, on_result)
        self._console = Console(markup=False)
        self._redraws = redraws and self._console.is_terminal
        self._run_statuses = {run.key: RunStatus(run, run.status, None) for run in queue.plan.runs}
        for run in queue.plan.missing:
            if run.status in ("interrupted", "running"):
                self._read(run, run.status)
        hours_done, _ = self._count_hours()
        self._remaining = RemainingTime(hours_done)
        self._remaining_s: float | None = None
        self._ended_before = len(queue.plan.runs) - len(queue.plan.missing)
        self._metrics = _choose_metrics(queue.plan)
        self._started_unix_s = time.time()
        self._started = self._said_at = time.monotonic()
        self._last_described: list[RunStatus] | None = None
        self._said_ends: set[str] = set()
        self._said_notes: set[str] = set()
        self._stalled_kinds: set[str] = set()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="progress", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._closed.set()
        self._thread.join()
        self._queue.look_for_progress()
        self._say_ends()
        if self._redraws:
            self._say(self._summarize())

    def _watch(self) -> None:
        live = Live(console=self._console, transient=True)
        with live if self._redraws else nullcontext():
            while not self._closed.wait(self._choose_pause_s()):
                self._say_ends()
                running = self._read_running()
                self._say_notes(running)
                self._say_data_waits(running)
                self._predict_remaining(running)
                running.sort(key=lambda run_status: not run_status.warning)  # there may be room for only the first runs
                if self._redraws:
                    rows = [format_row(run_status, self._console.width) for run_status in running]
                    live.update(Text("\n".join([self._summarize(), *rows])))
                else:
                    self.say_status(running)
                self._report.update()
                self._queue.look_for_progress()  # now, because a job may be killed before its runs end

    def _choose_pause_s(self) -> float:
        return max(POLL_INTERVAL_S, len(self._queue.list_running()) / RUNS_PER_SECOND)

    def _read(self, run: NeededRun, status: str) -> RunStatus:
        progress = self._run_statuses[run.key].progress
        with suppress(OSError):  # shared storage can fail temporarily
            folder = self._queue.store.attempt_folder(run.key)
            if status != "running" or not attempt_seems_over(folder):  # otherwise the next attempt has not started yet
                progress = read_progress(folder)
        divergence = _read_divergence(self._queue.store, run.key, status)
        self._run_statuses[run.key] = RunStatus(run, status, progress, divergence)
        return self._run_statuses[run.key]

    def _read_running(self) -> list[RunStatus]:
        keys = set(self._queue.list_running())
        return [self._read(run, "running") for run in self._queue.plan.runs if run.key in keys]

    def _say_ends(self) -> None:
        """Print the runs that have ended since the last call; on a terminal, omit those without a problem."""
        for key, status in dict(self._queue.ended).items():
            if key in self._said_ends:
                continue
            self._said_ends.add(key)
            run = self._run_statuses[key].run
            run_status = self._read(run, status)
            if (
                run_status.progress is None and status != "failed" and not run_status.divergence
            ):  # the run never started
                continue
            if status != "done" or run_status.warning or not self._redraws:
                self._say(self._describe_end(run_status))
                self._said_at = time.monotonic()

    def _describe_end(self, run_status: RunStatus) -> str:
        """Return a line such as `[9/17] done: linear table5b (BYOL) seed 0 in 0:15, Top-1 96.2; about 48 s left`."""
        run = run_status.run
        word, remark = run_status.status, run_status.divergence or run_status.warning
        if remark in ("collapsed", "diverged"):
            word, remark = remark, ""
        title = label_run(run)
        if run_status.progress and not run.only_rescores:  # rescoring would show the original training time
            title += f" in {format_duration(run_status.progress.spent_s)}"
        details = ", ".join(filter(None, (title, self._describe_score(run_status), remark)))
        ended = self._ended_before + len(self._said_ends)
        line = f"[{ended}/{len(self._run_statuses)}] {word}: {details}"
        if ended == len(self._run_statuses):
            return f"{line}; {format_duration(time.monotonic() - self._started)} in total"
        return line if self._remaining_s is None else f"{line}; {format_time_left(self._remaining_s)}"

    def _describe_score(self, run_status: RunStatus) -> str:
        if run_status.status != "done":
            return ""
        if run_status.diagnosis and run_status.diagnosis.knn is not None:
            return f"validation kNN {run_status.diagnosis.knn:.1f}"
        key = run_status.run.key
        record = self._queue.store.read_all([key]).get(key)
        # shared storage may still show the record of an outdated result
        if record is None or (record.ended_unix_s or 0.0) < self._started_unix_s:
            return ""
        name = self._metrics.get(key, "")
        score = list_scores(record).get(name)
        metric = find_metric(name.replace(".valid.", "."))
        if score is None or metric is None:
            return ""
        split = "test" if is_test_metric(name) else "validation"
        return f"{split} {metric.title} {metric.format_value(score)}"

    def _say_notes(self, running: list[RunStatus]) -> None:
        """Print each note once, even if several runs report it."""
        notes = []
        for run_status in running:
            if run_status.progress:
                notes += [(run_status.run, note) for note in run_status.progress.notes if note not in self._said_notes]
        self._said_notes.update(note for _, note in notes)
        for line in describe_notes(notes):
            self._say(line)

    def _say_data_waits(self, running: list[RunStatus]) -> None:
        """Name the first run of each kind that spends much of its time waiting for data."""
        for run_status in running:
            if run_status.data_wait and run_status.run.kind not in self._stalled_kinds:
                self._stalled_kinds.add(run_status.run.kind)
                self._say(f"{label_run(run_status.run)}: {run_status.data_wait}; {DATA_WAIT_ADVICE}")

    def _count_hours(self) -> tuple[float, float]:
        """Return the planned device-hours of the work that is done, and of the work that is left."""
        done = left = 0.0
        for run in self._queue.plan.runs:
            fraction = self._run_statuses[run.key].fraction_done
            done += run.cost.device_hours * fraction
            if run.key in self._queue.left:
                left += run.cost.device_hours * (1 - fraction)
        return done, left

    def _predict_remaining(self, running: list[RunStatus]) -> None:
        self._remaining_s = self._remaining.predict_s(*self._count_hours(), time.monotonic() - self._started)
        own_ends_s = [run_status.eta_s for run_status in running if run_status.eta_s is not None]
        if own_ends_s and len(own_ends_s) == len(self._queue.left):  # no run is queued, so use the per-run ETAs
            self._remaining_s = max(own_ends_s)

    def _summarize(self) -> str:
        statuses = [run_status.status for run_status in self._run_statuses.values()]
        summary = f"{count_runs(statuses)} in {format_duration(time.monotonic() - self._started)}"
        if self._remaining_s is not None and self._queue.left:
            summary += f", {format_time_left(self._remaining_s)}"
        return summary

    def say_status(self, running: list[RunStatus]) -> None:
        """After a long silence, print one line with the runs that have a warning, or else with the first run."""
        now = time.monotonic()
        silence_s = min(max(MIN_SILENCE_S, 3 * (self._said_at - self._started)), MAX_SILENCE_S)
        if now - self._said_at < silence_s or running == self._last_described:  # a run may be paused in pdb
            return
        self._said_at = now
        self._last_described = running
        shown = [run_status for run_status in running[:WARNINGS_IN_STATUS] if run_status.warning] or running[:1]
        parts = [self._summarize()]
        for run_status in shown:
            details = filter(None, (label_run(run_status.run), *_describe_training(run_status)))
            parts.append(f"{run_status.fraction_done:.0%} of {', '.join(details)}")
        if others := len(running) - len(shown):
            parts.append(f"{others} more running")
        self._say("; ".join(parts))


class PreliminaryReport:
    """Calls `on_result` if there are new results while runs remain, with pauses that limit its share of the time."""

    def __init__(self, queue: RunQueue, say: Say, on_result: Callable[[], None] | None) -> None:
        self._queue = queue
        self._say = cache(say)  # says each line once
        self._on_result = on_result
        self._with_results = {run.key for run in queue.plan.runs if not run.spec.is_candidate}
        self._reported: set[str] = set()
        self._next_call_at = 0.0

    def update(self) -> None:
        began = time.monotonic()
        ended = self._with_results.intersection(dict(self._queue.ended))
        if not (self._on_result and self._queue.left) or ended == self._reported or began < self._next_call_at:
            return
        self._reported = ended
        try:
            self._on_result()
        except Exception as error:  # a failed preliminary report must not end days of training
            self._say(f"could not report the preliminary results ({describe_error(error)}); the runs continue")
        now = time.monotonic()
        self._next_call_at = now + max(MIN_PAUSE_S, PAUSE_FACTOR * (now - began))
