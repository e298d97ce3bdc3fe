"""Show the progress of runs while they are executed: as a table on a terminal, and elsewhere as lines of text."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Container, Iterator
from contextlib import suppress

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from harness.core.units import format_duration
from harness.launch.plan import Plan
from harness.launch.progress import ProgressPoller, RunSnapshot, describe_progress, name_runs, run_title
from harness.launch.remaining_time import RemainingTime
from harness.tracking.record import FINISHED_STATES
from harness.tracking.runs_folder import RunsFolder

POLL_INTERVAL_S = 1.0
SUMMARY_INTERVAL_S = 20.0
RUNS_IN_SUMMARY = 2


def render_progress(snapshots: list[RunSnapshot], elapsed_s: float, remaining_s: float | None) -> RenderableType:
    table = Table(box=None, pad_edge=False)
    for name in ("run", "progress", "loss", "updates/s", "time left", ""):
        table.add_column(name, justify="left" if name in ("run", "") else "right")
    for snapshot in snapshots:
        if snapshot.status == "running":
            speed = f"{snapshot.progress.updates_per_s:.1f}" if snapshot.progress and not snapshot.phase else "-"
            loss = "" if snapshot.loss is None else f"{snapshot.loss:.4g}"
            eta = "" if snapshot.eta_s is None else format_duration(snapshot.eta_s)
            remark = _describe_phase(snapshot) or (snapshot.diagnosis.describe() if snapshot.diagnosis else "")
            table.add_row(run_title(snapshot.run), f"{snapshot.fraction_done:.0%}", loss, speed, eta, remark)
    lines = [*_describe_bad_ends(snapshots), describe_progress(snapshots, elapsed_s, remaining_s)]
    return Group(table, *map(Text, lines))


def _describe_bad_ends(snapshots: list[RunSnapshot]) -> Iterator[str]:
    """Name the pretrainings that have ended collapsed or diverged, which the table of running runs no longer shows."""
    ended = [(one.run, one.diagnosis.state) for one in snapshots if one.status in FINISHED_STATES and one.diagnosis]
    for bad_state in ("collapsed", "diverged"):
        if runs := [run for run, state in ended if state == bad_state]:
            yield f"{bad_state}: {name_runs(runs)}"


def summarize_progress(snapshots: list[RunSnapshot], elapsed_s: float, remaining_s: float | None) -> str:
    """Return the progress as one line for a log, with the first runs that are running and their losses, if known."""
    running = [
        f"{run_title(snapshot.run)} at {snapshot.fraction_done:.0%}"
        + (f", {phase}" if (phase := _describe_phase(snapshot)) else "")
        + ("" if snapshot.loss is None else f", loss {snapshot.loss:.4g}")
        + ("" if snapshot.diagnosis is None else f", {snapshot.diagnosis.describe()}")
        for snapshot in snapshots
        if snapshot.status == "running"
    ]
    return "; ".join((describe_progress(snapshots, elapsed_s, remaining_s), *running[:RUNS_IN_SUMMARY]))


def _describe_phase(snapshot: RunSnapshot) -> str:
    """Return at which images a run is, with its speed if that is known; empty while the run makes updates."""
    if snapshot.progress is None:  # compiling the loader takes up to a minute of a core when it is first used
        return "preparing the first batch"
    phase = snapshot.progress.phase
    speed = f", {phase.images_per_s:,.1f} a second" if phase and phase.done and phase.images_per_s else ""
    return f"{snapshot.phase}{speed}" if snapshot.phase else ""


class LiveView:
    """Shows the progress of a plan's runs from a background thread.

    The elapsed time counts from `started`, a value of `time.monotonic`; by default, from now.
    """

    def __init__(
        self,
        plan: Plan,
        runs: RunsFolder,
        say: Callable[[str], None],
        begun: Container[str] = (),
        started: float | None = None,
        console: Console | None = None,
    ) -> None:
        self._poller = ProgressPoller(plan, runs, begun)
        self._say = say
        self._console = console or Console(markup=False)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="board", daemon=True)
        self._started = time.monotonic() if started is None else started
        self._remaining = RemainingTime(self._poller.snapshots())

    def __enter__(self) -> LiveView:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join()

    def _watch(self) -> None:
        if self._console.is_terminal:
            self._show_table()
        else:
            self._print_lines()

    def _show_table(self) -> None:
        with Live(console=self._console, refresh_per_second=2, transient=True) as live:
            while not self._stop.wait(POLL_INTERVAL_S):
                # shared storage fails now and then; the next update of the view will show everything
                with suppress(OSError):
                    snapshots, elapsed = self._poller.poll(), time.monotonic() - self._started
                    table = render_progress(snapshots, elapsed, self._remaining.predict_s(snapshots, elapsed))
                    live.update(table)
                    self._report_problems()

    def _report_problems(self) -> None:
        for problem in (*self._poller.describe_new_notes(), *self._poller.describe_stalled_runs()):
            self._say(problem)

    def _print_lines(self) -> None:
        """Print a line whenever a run ends, and a summary every SUMMARY_INTERVAL_S.

        At the end, read all runs once more, so that the runs that ended last are printed too.
        """
        already_shown = {
            snapshot.run.key for snapshot in self._poller.snapshots() if snapshot.status in FINISHED_STATES
        }
        summarized_at, stopped = time.monotonic(), False
        while not stopped:
            stopped = self._stop.wait(POLL_INTERVAL_S)
            try:
                snapshots = self._poller.poll(everything=stopped)
            except OSError:
                continue
            elapsed = time.monotonic() - self._started
            remaining_s = self._remaining.predict_s(snapshots, elapsed)
            self._report_problems()
            for snapshot in snapshots:
                if snapshot.status in FINISHED_STATES and snapshot.run.key not in already_shown:
                    already_shown.add(snapshot.run.key)
                    spent = f" in {format_duration(snapshot.progress.spent_s)}" if snapshot.progress else ""
                    self._say(f"{snapshot.status}: {run_title(snapshot.run)}{spent}")
            if not stopped and time.monotonic() - summarized_at >= SUMMARY_INTERVAL_S:
                summarized_at = time.monotonic()
                self._say(summarize_progress(snapshots, elapsed, remaining_s))
