"""Show the progress of runs while they are executed: as a table on a terminal, and elsewhere as lines of text."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Container, Sequence
from contextlib import suppress

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from harness.core.units import format_duration
from harness.planning.plan import Plan
from harness.planning.progress import ProgressPoller, RunSnapshot, describe_progress, run_title
from harness.tracking.record import FINISHED_STATES
from harness.tracking.runs_folder import RunsFolder

POLL_INTERVAL_S = 1.0
SUMMARY_INTERVAL_S = 20.0


def render_progress(board: list[RunSnapshot], elapsed_s: float, left_s: float | None) -> RenderableType:
    table = Table(box=None, pad_edge=False)
    for name in ("run", "progress", "updates/s", "ETA"):
        table.add_column(name, justify="left" if name == "run" else "right")
    for line in board:
        if line.status == "running":
            speed = f"{line.progress.updates_per_s:.1f}" if line.progress else "-"
            table.add_row(run_title(line.run), f"{line.fraction_done:.0%}", speed, format_duration(line.eta_s))
    return Group(table, Text(describe_progress(board, elapsed_s, left_s)))


class LiveView:
    """Shows the progress of a plan's runs from a background thread; `rungs` return further lines about searches."""

    def __init__(
        self,
        plan: Plan,
        runs: RunsFolder,
        say: Callable[[str], None],
        begun: Container[str] = (),
        dropped: Container[str] = (),
        rungs: Sequence[Callable[[], list[str]]] = (),
        console: Console | None = None,
    ) -> None:
        self._board, self._say, self._rungs = ProgressPoller(plan, runs, begun, dropped), say, rungs
        self._console = console or Console()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="board", daemon=True)
        self._started = time.monotonic()
        self._work_before = self._work(self._board.lines())

    def __enter__(self) -> LiveView:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join()

    def _work(self, board: list[RunSnapshot]) -> float:
        """Return the completed work in device-hours, which shows progress better than the number of runs."""
        return sum(line.fraction_done * line.run.cost.device_hours for line in board)

    def _left_s(self, board: list[RunSnapshot], elapsed_s: float) -> float | None:
        done = self._work(board) - self._work_before
        rest = sum(line.run.cost.device_hours for line in board) - self._work(board)
        return rest / done * elapsed_s if done > 0 else None

    def _watch(self) -> None:
        if self._console.is_terminal:
            self._live()
        else:
            self._plain()

    def _live(self) -> None:
        with Live(console=self._console, refresh_per_second=2, transient=True) as live:
            while not self._stop.wait(POLL_INTERVAL_S):
                # shared storage fails now and then; the next update of the view will show everything
                with suppress(OSError):
                    board, elapsed = self._board.look(), time.monotonic() - self._started
                    shown = render_progress(board, elapsed, self._left_s(board, elapsed))
                    live.update(Group(shown, *map(Text, self._rung_lines())))
                    self._report_stuck()

    def _rung_lines(self) -> list[str]:
        return [line for lines_of in self._rungs for line in lines_of()]

    def _report_stuck(self) -> None:
        for problem in self._board.stuck():
            self._say(problem)

    def _plain(self) -> None:
        """Print a line whenever a run ends, and a summary every PLAIN_SECONDS.

        After the sweep, read all runs once more, so that the runs that ended last are printed too.
        """
        already_shown = {line.run.key for line in self._board.lines() if line.status in FINISHED_STATES}
        spoken, over = time.monotonic(), False
        while not over:
            over = self._stop.wait(POLL_INTERVAL_S)
            try:
                board = self._board.look(everything=over)
            except OSError:
                continue
            elapsed = time.monotonic() - self._started
            self._report_stuck()
            for line in board:
                if line.status in FINISHED_STATES and line.run.key not in already_shown:
                    already_shown.add(line.run.key)
                    spent = f" in {format_duration(line.progress.spent_s)}" if line.progress else ""
                    self._say(f"{line.status}: {run_title(line.run)}{spent}")
            if not over and time.monotonic() - spoken >= SUMMARY_INTERVAL_S:
                spoken = time.monotonic()
                self._say(
                    "; ".join((describe_progress(board, elapsed, self._left_s(board, elapsed)), *self._rung_lines()))
                )
