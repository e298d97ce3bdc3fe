"""Read from disk how far the runs of a plan have come."""

from __future__ import annotations

import heapq
import time
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import dataclass

from harness.core.redaction import escape_controls
from harness.core.units import format_duration, format_time_left
from harness.execution.progress_file import RunProgress, read_progress
from harness.launch.plan import Plan, PlannedRun, read_status
from harness.specs.diagnosis import Diagnosis
from harness.tracking.record import FINISHED_STATES
from harness.tracking.runs_folder import RunsFolder

# A run is reported if it makes no update for the usual time of STALL_UPDATES updates, and for at least
# MIN_STALL_TIMEOUT_S, because compiling or scoring a network can take several minutes.
STALL_UPDATES, MIN_STALL_TIMEOUT_S = 100, 900.0
# number of runs whose state is read from shared storage at each refresh; each run takes about eight file operations
RUNS_PER_POLL = 8


@dataclass(frozen=True)
class RunSnapshot:
    """The state of one run, as `harness run` and `harness status` show it."""

    run: PlannedRun
    status: str
    progress: RunProgress | None

    @property
    def fraction_done(self) -> float:
        if self.status in FINISHED_STATES:
            return 1.0
        if self.status in ("missing", "outdated"):  # the run starts again, so its old progress does not count
            return 0.0
        return self.progress.fraction_done if self.progress else 0.0

    @property
    def eta_s(self) -> float | None:
        """Return the seconds that the run still needs; None until its speed is known."""
        if self.progress and self.progress.share is not None:
            return self.progress.left_s
        if self.progress is None or not self.progress.steady_updates_per_s:
            return None
        return (self.progress.total - self.progress.done) / self.progress.steady_updates_per_s

    @property
    def loss(self) -> float | None:
        return self.progress.loss if self.progress else None

    @property
    def diagnosis(self) -> Diagnosis | None:
        """Return whether a pretraining is learning; None for other runs, and if its progress does not count."""
        if self.status == "diverged" and self.run.spec.is_pretraining:
            return Diagnosis("diverged")
        return self.progress.diagnosis if self.progress and self.status in ("running", "done") else None

    @property
    def phase(self) -> str | None:
        """Return at which images a running evaluation is, such as `features of train: 512 of 2,525 images`."""
        phase = self.progress.phase if self.progress and self.status == "running" else None
        if phase is None:
            return None
        # the first batch of a process waits until loader and network are compiled, which can take a minute
        so_far = f"{phase.done:,} of" if phase.done else "preparing the first batch of"
        return f"{escape_controls(phase.name)}: {so_far} {phase.total:,} images"

    def describe(self) -> str:
        """Return the run's title and, while it is running, its phase, loss, diagnosis and remaining time."""
        parts = [run_title(self.run)]
        if self.status == "running":
            parts += [] if self.phase is None else [self.phase]
            parts += [] if self.loss is None else [f"loss {self.loss:.4g}"]
            parts += [] if self.diagnosis is None else [self.diagnosis.describe()]
            parts += [] if self.eta_s is None else [format_time_left(self.eta_s)]
        elif self.diagnosis and self.diagnosis.state == "collapsed":
            parts.append(self.diagnosis.describe())
        return ", ".join(parts)


def stall_timeout_s(progress: RunProgress) -> float:
    """Return for how many seconds a run may make no update before it is reported."""
    return max(MIN_STALL_TIMEOUT_S, STALL_UPDATES / progress.updates_per_s)


def read_snapshots(plan: Plan, runs: RunsFolder) -> list[RunSnapshot]:
    """Return the current state of every run in the plan.

    The state is read from disk, so it does not matter which process executes the run.
    """
    return [read_snapshot(run, runs) for run in plan.runs]


def read_snapshot(run: PlannedRun, runs: RunsFolder) -> RunSnapshot:
    return RunSnapshot(run, read_status(runs, run.key, run.spec), read_progress(runs.attempt_folder(run.key)))


def run_title(run: PlannedRun) -> str:
    """Return a title such as `pretrain table5b:byol seed 0`; add how many other table cells need the same run."""
    more = f" (+{len(run.cells) - 1})" if len(run.cells) > 1 else ""
    cell = f"{run.cells[0].partition(':')[0]} ({run.row_name})" if run.row_name else run.cells[0]
    return f"{run.kind} {cell}{more} seed {run.seed}"


def name_runs(runs: Sequence[PlannedRun]) -> str:
    """Return the titles of the first three runs, and the number of the others; empty if there are no runs."""
    return ", ".join(map(run_title, runs[:3])) + (f" and {len(runs) - 3} more" if len(runs) > 3 else "")


def describe_notes(notes: Iterable[tuple[PlannedRun, str]]) -> list[str]:
    """Return one line for each different note, which names the runs that have it."""
    runs_by_note: dict[str, dict[str, PlannedRun]] = {}
    for run, note in notes:
        runs_by_note.setdefault(note, {})[run.key] = run
    return [f"{name_runs([*runs.values()])}: {escape_controls(note)}" for note, runs in runs_by_note.items()]


def describe_run_counts(snapshots: list[RunSnapshot]) -> str:
    """Return a text that says how many runs have finished and how many have failed."""
    done = sum(snapshot.status in FINISHED_STATES for snapshot in snapshots)
    failed = sum(snapshot.status == "failed" for snapshot in snapshots)
    failures = f", {failed} failed" if failed else ""
    return f"{done} of {len(snapshots)} runs finished{failures}"


def describe_progress(snapshots: list[RunSnapshot], elapsed_s: float, remaining_s: float | None) -> str:
    """Return the same text as `describe_run_counts`, followed by the elapsed time and, if known, the remaining time."""
    eta = "" if remaining_s is None else f", {format_time_left(remaining_s)}"
    return f"{describe_run_counts(snapshots)}; elapsed {format_duration(elapsed_s)}{eta}"


class ProgressPoller:
    """The last known state of every run in a plan.

    Storage that many machines share cannot answer thousands of requests a second. Each call of `poll` therefore reads
    only RUNS_PER_POLL runs again: first those that have not been read for the longest time. Runs that are being
    executed are read before all others, and finished runs are not read again.
    """

    def __init__(self, plan: Plan, runs: RunsFolder, begun: Container[str] = ()) -> None:
        """Read all runs once; `begun` contains the keys of the runs that this driver has begun so far."""
        self._runs, self._begun = runs, begun
        self._snapshots = {snapshot.run.key: snapshot for snapshot in read_snapshots(plan, runs)}
        # for each run, the number of the last call of `poll` that read it
        self._read_in_poll = dict.fromkeys(self._snapshots, 0)
        self._polls = 0
        self._queued: set[str] = set()  # the runs in `begun` that `poll` has noticed
        # for each run: its number of updates, and when it last changed
        self._last_change: dict[str, tuple[int, float]] = {}
        self._reported: set[str] = set()
        self._said_notes: set[str] = set()

    def snapshots(self) -> list[RunSnapshot]:
        return list(self._snapshots.values())

    def poll(self, everything: bool = False) -> list[RunSnapshot]:
        """Read some unfinished runs again, or all with `everything`, and return the last known state of every run."""
        self._polls += 1
        unfinished = [snapshot.run.key for snapshot in self.snapshots() if snapshot.status not in FINISHED_STATES]
        for key in unfinished:
            # a run that has just begun waits for its turn; otherwise, new short runs would take all turns
            if key in self._begun and key not in self._queued:
                self._queued.add(key)
                self._read_in_poll[key] = self._polls - 1
        for key in unfinished if everything else heapq.nsmallest(RUNS_PER_POLL, unfinished, self._read_priority):
            self._read_in_poll[key] = self._polls
            snapshot = self._snapshots[key] = read_snapshot(self._snapshots[key].run, self._runs)
            done = snapshot.progress.done if snapshot.progress else 0
            if snapshot.status != "running" or self._last_change.get(key, (-1, 0.0))[0] != done:
                self._last_change[key] = done, time.monotonic()
        return self.snapshots()

    def describe_new_notes(self) -> list[str]:
        """Report each note of running runs, such as that they are not compiled, only once however many have it."""
        new_notes = [
            (snapshot.run, note)
            for snapshot in self._snapshots.values()
            if snapshot.progress and snapshot.status == "running"
            for note in snapshot.progress.notes
            if note not in self._said_notes
        ]
        self._said_notes.update(note for _, note in new_notes)
        return describe_notes(new_notes)

    def describe_stalled_runs(self) -> Iterator[str]:
        """Report each run that makes no more updates, for example because its node is frozen, but only once."""
        for key, (done, since) in self._last_change.items():
            snapshot, stalled_s = self._snapshots[key], time.monotonic() - since
            progress = snapshot.progress
            if snapshot.status != "running" or key in self._reported or progress is None or progress.updates_per_s <= 0:
                continue
            if done < progress.total and stalled_s > stall_timeout_s(progress):
                self._reported.add(key)
                usual = f"{1 / progress.updates_per_s:.2g} s"
                problem = f"no update for {format_duration(stalled_s)}, although an update usually takes {usual}"
                remedy = "if its process hangs, end it, and the sweep continues the run"
                yield f"{run_title(snapshot.run)}: {problem}; {remedy}"

    def _read_priority(self, key: str) -> tuple[bool, int]:
        # every tenth call of `poll` first reads the runs that were not being executed so far, because other drivers may
        # have begun them
        executed = self._snapshots[key].status == "running" or key in self._begun
        return executed == (self._polls % 10 == 0), self._read_in_poll[key]
