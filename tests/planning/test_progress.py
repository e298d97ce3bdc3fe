"""Check which lines the live view of a sweep shows, and how often it prints them."""

from __future__ import annotations

import errno
import io
import itertools
import time
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
from rich.console import Console

from harness.config.expand import expand
from harness.config.members import Expansion
from harness.core.units import format_duration
from harness.execution.run_observer import RunObserver, RunProgress
from harness.planning import progress as live_view
from harness.planning.plan import Plan, Status, status
from harness.planning.progress import Board, Line, LiveView, lines, progress, render, title
from harness.tracking.record import Runs
from harness.training.loop import Progress

Planning = Callable[..., Plan]


def seen(done: int, total: int, rate: float) -> RunProgress:
    """Return the contents of a run's progress file."""
    return RunProgress(done=done, total=total, updates_per_s=rate, spent_s=65.0, time_unix_s=0.0)


def test_progress_and_eta_of_a_run(planned: Planning, two_cells: Expansion) -> None:
    """Check the progress and ETA of a run: 300 of 400 updates at 2 per second leave 50 seconds."""
    run = planned(two_cells).runs[0]
    line = Line(run, "interrupted", seen(300, 400, 2.0))
    assert (line.share, line.eta_s) == (0.75, 50.0)
    assert Line(run, "done", None).share == 1.0
    assert Line(run, "diverged", seen(3, 400, 1.0)).share == 1.0
    assert Line(run, "missing", seen(400, 400, 1.0)).share == 0.0, "a retired run starts again at 0"
    assert (Line(run, "missing", None).share, Line(run, "missing", None).eta_s) == (0.0, None)
    assert Line(run, "interrupted", seen(0, 400, 0.0)).eta_s is None


def test_durations() -> None:
    """Check that durations are shown in minutes and seconds, with hours if needed, and as `unknown` if not known."""
    assert [format_duration(s) for s in (None, 0, 59.6, 61, 3661)] == ["unknown", "0:00", "1:00", "1:01", "1:01:01"]


def test_the_progress_counts_diverged_and_failed_runs(planned: Planning, two_cells: Expansion) -> None:
    """Check that diverged runs count as finished, and that failures are mentioned only if there are any."""
    runs = planned(two_cells).runs
    states = ("done", "diverged", "interrupted", "missing", "missing")
    mixed = [Line(run, state, None) for run, state in zip(runs, states, strict=True)]
    assert progress(mixed, 61, None) == "2 of 5 runs finished; elapsed 1:01, ETA unknown"
    mixed[3] = Line(runs[3], "failed", None)
    assert progress(mixed, 61, 120) == "2 of 5 runs finished, 1 failed; elapsed 1:01, ETA 2:00"


def test_the_view_shows_running_runs(planned: Planning, two_cells: Expansion) -> None:
    """Check that each running run has a line with progress, speed and ETA, and waiting runs have none."""
    runs = planned(two_cells).runs
    shown = [Line(runs[0], "running", seen(300, 400, 2.0)), Line(runs[1], "missing", None)]
    console = Console(file=io.StringIO(), width=100)
    console.print(render(shown, 10, 20))
    text = console.file.getvalue()  # type: ignore[attr-defined]
    assert title(runs[0]) in text
    assert title(runs[1]) not in text
    for part in ("75%", "2.0", "0:50", "0 of 2 runs finished"):
        assert part in text


def test_the_title_counts_the_other_cells(planned: Planning, two_cells: Expansion) -> None:
    """Check that if several table cells share a run, its title names one cell and counts the others."""
    from dataclasses import replace  # noqa: PLC0415

    run = planned(two_cells).runs[0]
    assert title(run) == "pretrain table5b:byol seed 0"
    assert title(replace(run, cells=("table5b:byol", "table21:byol"))) == "pretrain table5b:byol (+1) seed 0"


def test_the_eta_depends_on_the_costs_of_the_runs(planned: Planning, two_cells: Expansion, runs: Runs) -> None:
    """Check that the ETA follows from the planned costs of the runs, not from their number."""
    plan = planned(two_cells)
    watching = LiveView(plan, runs, lambda _: None)
    hours = [run.cost.device_hours for run in plan.runs]
    shown = [Line(plan.runs[0], "interrupted", seen(1, 2, 1.0)), *(Line(run, "missing", None) for run in plan.runs[1:])]
    expected = (sum(hours) - hours[0] / 2) / (hours[0] / 2) * 60
    assert watching._left_s(shown, 60.0) == pytest.approx(expected)
    assert watching._left_s([Line(run, "missing", None) for run in plan.runs], 60.0) is None


def test_without_a_terminal_each_end_is_printed_once(
    planned: Planning, two_cells: Expansion, runs: Runs, write: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the end of each run is printed once, but not for runs that had ended before the sweep started."""
    monkeypatch.setattr(live_view, "POLL_SECONDS", 0.02)
    write(two_cells.members[0].subject, "done")
    said: list[str] = []
    with LiveView(planned(two_cells), runs, said.append, console=Console(file=io.StringIO())):
        folder = runs.folder(two_cells.members[1].subject_key)
        folder.mkdir(parents=True)
        RunObserver(folder, lambda: None).progress(Progress(done=1, total=1, seconds=1.0, resumed_at=0))
        write(two_cells.members[1].subject, "done")
        while not said:
            time.sleep(0.01)
    assert said == ["done: pretrain table5b:simclr seed 0 in 0:00"]

    monkeypatch.setattr(live_view, "POLL_SECONDS", 3600)
    with LiveView(planned(two_cells), runs, said.append, console=Console(file=io.StringIO())):
        write(two_cells.members[0].evaluation, "diverged")
    assert said[1:] == ["diverged: linear table5b:byol seed 0"]


def test_the_view_continues_after_a_storage_error(
    planned: Planning, two_cells: Expansion, runs: Runs, write: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the live view continues after an error of a network file system."""
    monkeypatch.setattr(live_view, "POLL_SECONDS", 0.01)
    stumbling = Mock(side_effect=itertools.chain([OSError(errno.ESTALE, "Stale file handle")], itertools.repeat(None)))
    said = list[str]()
    with LiveView(planned(two_cells), runs, said.append, console=Console(file=io.StringIO())):
        monkeypatch.setattr(live_view, "status", lambda *given: stumbling() or status(*given))
        write(two_cells.members[0].subject, "done")
        while not said:
            time.sleep(0.01)
    assert len(said) == 1


def test_the_view_reads_the_state_of_runs_from_disk(
    planned: Planning, two_cells: Expansion, runs: Runs, write: Callable[..., Any]
) -> None:
    """Check that the view reads the state of runs from disk, whichever process executes them."""
    plan = planned(two_cells)
    write(plan.runs[0].spec, "running")
    RunObserver(runs.folder(plan.runs[0].key), lambda: None).progress(
        Progress(done=1, total=1, seconds=1.0, resumed_at=0)
    )
    found = lines(plan, runs)
    assert [line.status for line in found] == ["interrupted", *["missing"] * 4]
    assert found[0].seen is not None


def test_each_look_reads_few_runs(planned: Planning, runs: Runs, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that each refresh reads only a few runs: first those of this sweep, and over time all others."""
    plan, read = planned(expand("5b", "laptop", seeds=20)), list[str]()
    begun = {run.key for run in plan.runs[-2 * live_view.READ_AT_ONCE :]}
    board = Board(plan, runs, begun)

    def read_status(_runs: Runs, key: str, _spec: object) -> Status:
        read.append(key)
        return "running"

    monkeypatch.setattr(live_view, "status", read_status)
    for look in (1, 2):
        board.look()
        assert len(read) == look * live_view.READ_AT_ONCE
    assert set(read) == begun
    while len(set(read)) < len(plan.runs):
        board.look()
    assert len(read) < 100 * len(plan.runs)
    monkeypatch.setattr(live_view, "status", lambda _, __, ___: "done")
    assert {line.status for line in board.look(everything=True)} == {"done"}
    monkeypatch.setattr(live_view, "status", pytest.fail)
    board.look(everything=True)


def test_the_board_keeps_up_with_short_runs(planned: Planning, runs: Runs, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the board does not fall behind if six runs begin between two refreshes, and each lasts for five."""
    plan, begun = planned(expand("5b", "laptop", seeds=20)), dict[str, int]()
    board, now = Board(plan, runs, begun), 0

    def read_status(_runs: Runs, key: str, _spec: object) -> Status:
        return "missing" if key not in begun else "done" if now >= begun[key] + 5 else "running"

    monkeypatch.setattr(live_view, "status", read_status)
    for now in range(50):
        begun |= {run.key: now for run in plan.runs[6 * now : 6 * now + 6]}
        board.look()
    assert sum(line.status == "done" for line in board.lines()) >= 6 * 40


def test_a_run_that_makes_no_more_updates_is_named(
    planned: Planning, runs: Runs, two_cells: Expansion, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a frozen run is reported once, but not a run that is only slow, compiling or being scored."""
    run, clock = planned(two_cells).runs[0], [1000.0]
    made = [(0, 0.0), (100, 0.05), (200, 0.05), (400, 0.05)]  # the number of updates, and updates per second
    monkeypatch.setattr(live_view, "status", lambda *_: "running")
    monkeypatch.setattr(live_view, "read_progress", lambda _: seen(made[0][0], 400, made[0][1]))
    monkeypatch.setattr(live_view.time, "monotonic", lambda: clock[0])
    board = Board(planned(two_cells), runs, {run.key})
    for silent_s, named in ((3600, False), (1900, False), (2100, True), (36000, False)):
        board.look(everything=True)
        clock[0] += silent_s
        board.look(everything=True)
        assert any(line.startswith(f"{title(run)}: no update for 35:00") for line in board.stuck()) == named
        made.pop(0)
