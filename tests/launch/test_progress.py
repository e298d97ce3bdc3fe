"""Check how the progress of runs is read from disk and summarised."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.core.units import format_duration
from harness.execution.progress_file import RunProgress, read_progress
from harness.execution.run_observer import RunObserver
from harness.launch import progress as progress_module
from harness.launch.plan import Plan, RunStatus
from harness.launch.progress import ProgressPoller, RunSnapshot, describe_progress, read_snapshots, run_title
from harness.tracking.runs_folder import RunsFolder
from harness.training.loop import TrainingProgress

Planning = Callable[..., Plan]


def seen(done: int, total: int, rate: float) -> RunProgress:
    """Return the contents of a run's progress file."""
    return RunProgress(
        done=done, total=total, updates_per_s=rate, spent_s=65.0, time_unix_s=0.0, steady_updates_per_s=rate, loss=1.25
    )


def test_progress_and_eta_of_a_run(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check the progress and ETA of a run: 300 of 400 updates at 2 per second leave 50 seconds."""
    run = planned(two_cells).runs[0]
    line = RunSnapshot(run, "interrupted", seen(300, 400, 2.0))
    assert (line.fraction_done, line.eta_s) == (0.75, 50.0)
    assert RunSnapshot(run, "done", None).fraction_done == 1.0
    assert RunSnapshot(run, "diverged", seen(3, 400, 1.0)).fraction_done == 1.0
    assert RunSnapshot(run, "missing", seen(400, 400, 1.0)).fraction_done == 0.0, "a retired run starts again at 0"
    assert (RunSnapshot(run, "missing", None).fraction_done, RunSnapshot(run, "missing", None).eta_s) == (0.0, None)
    assert RunSnapshot(run, "interrupted", seen(0, 400, 0.0)).eta_s is None


def test_durations() -> None:
    """Check that durations are shown in minutes and seconds, with hours if needed, and as `unknown` if not known."""
    assert [format_duration(s) for s in (0, 59.6, 61, 3661)] == ["0:00", "1:00", "1:01", "1:01:01"]


def test_the_progress_counts_diverged_and_failed_runs(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that diverged runs count as finished, and that failures are mentioned only if there are any."""
    runs = planned(two_cells).runs
    states = ("done", "diverged", "interrupted", "missing", "missing")
    mixed = [RunSnapshot(run, state, None) for run, state in zip(runs, states, strict=True)]
    assert describe_progress(mixed, 61, None) == "2 of 5 runs finished; elapsed 1:01"
    mixed[3] = RunSnapshot(runs[3], "failed", None)
    assert describe_progress(mixed, 61, 120) == "2 of 5 runs finished, 1 failed; elapsed 1:01, about 2 minutes left"


def test_the_title_counts_the_other_cells(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that if several table cells share a run, its title names one cell and counts the others."""
    run = planned(two_cells).runs[0]
    assert run_title(run) == "pretrain table5b:byol seed 0"
    assert run_title(replace(run, cells=("table5b:byol", "table21:byol"))) == "pretrain table5b:byol (+1) seed 0"


def test_the_view_reads_the_state_of_runs_from_disk(
    planned: Planning, two_cells: ExpandedTable, runs: RunsFolder, write: Callable[..., Any]
) -> None:
    """Check that the view reads the state of runs from disk, whichever process executes them."""
    plan = planned(two_cells)
    write(plan.runs[0].spec, "running")
    RunObserver(runs.attempt_folder(plan.runs[0].key), lambda: None).progress(
        TrainingProgress(done=1, total=1, seconds=1.0, resumed_at=0)
    )
    found = read_snapshots(plan, runs)
    assert [line.status for line in found] == ["interrupted", *["missing"] * 4]
    assert found[0].progress is not None


def test_each_look_reads_few_runs(planned: Planning, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that each refresh reads only a few runs: first those of this sweep, and over time all others."""
    plan, read = planned(expand_table("5b", "laptop", seeds=20)), list[str]()
    begun = {run.key for run in plan.runs[-2 * progress_module.RUNS_PER_POLL :]}
    board = ProgressPoller(plan, runs, begun)

    def read_status(_runs: RunsFolder, key: str, _spec: object) -> RunStatus:
        read.append(key)
        return "running"

    monkeypatch.setattr(progress_module, "read_status", read_status)
    for look in (1, 2):
        board.poll()
        assert len(read) == look * progress_module.RUNS_PER_POLL
    assert set(read) == begun
    while len(set(read)) < len(plan.runs):
        board.poll()
    assert len(read) < 100 * len(plan.runs)
    monkeypatch.setattr(progress_module, "read_status", lambda _, __, ___: "done")
    assert {line.status for line in board.poll(everything=True)} == {"done"}
    monkeypatch.setattr(progress_module, "read_status", pytest.fail)
    board.poll(everything=True)


def test_the_board_keeps_up_with_short_runs(
    planned: Planning, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the board does not fall behind if six runs begin between two refreshes, and each lasts for five."""
    plan, begun = planned(expand_table("5b", "laptop", seeds=20)), dict[str, int]()
    board, now = ProgressPoller(plan, runs, begun), 0

    def read_status(_runs: RunsFolder, key: str, _spec: object) -> RunStatus:
        return "missing" if key not in begun else "done" if now >= begun[key] + 5 else "running"

    monkeypatch.setattr(progress_module, "read_status", read_status)
    for now in range(50):
        begun |= {run.key: now for run in plan.runs[6 * now : 6 * now + 6]}
        board.poll()
    assert sum(line.status == "done" for line in board.snapshots()) >= 6 * 40


def test_a_note_is_said_while_the_run_goes_on(
    planned: Planning,
    runs: RunsFolder,
    two_cells: ExpandedTable,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Check that the user learns at once, and not days later, that a run is not compiled."""
    run = planned(two_cells).runs[0]
    board, folder = ProgressPoller(planned(two_cells), runs, {run.key}), runs.attempt_folder(run.key)
    monkeypatch.setattr(progress_module, "read_status", lambda *_: "running")
    folder.mkdir(parents=True, exist_ok=True)
    observer = RunObserver(folder, lambda: None)
    observer.note("updates are not compiled")
    assert "updates are not compiled" in capsys.readouterr().err
    observer.progress(TrainingProgress(done=1, total=400, resumed_at=0, seconds=1.0))
    for said in ([f"{run_title(run)}: updates are not compiled"], []):
        board.poll(everything=True)
        assert list(board.describe_new_notes()) == said


def test_a_run_that_makes_no_more_updates_is_named(
    planned: Planning, runs: RunsFolder, two_cells: ExpandedTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a frozen run is reported once, but not a run that is only slow, compiling or being scored."""
    run, clock = planned(two_cells).runs[0], [1000.0]
    made = [(0, 0.0), (100, 0.05), (200, 0.05), (400, 0.05)]  # the number of updates, and updates per second
    monkeypatch.setattr(progress_module, "read_status", lambda *_: "running")
    monkeypatch.setattr(progress_module, "read_progress", lambda _: seen(made[0][0], 400, made[0][1]))
    monkeypatch.setattr(progress_module.time, "monotonic", lambda: clock[0])
    board = ProgressPoller(planned(two_cells), runs, {run.key})
    for silent_s, named in ((3600, False), (1900, False), (2100, True), (36000, False)):
        board.poll(everything=True)
        clock[0] += silent_s
        board.poll(everything=True)
        assert (
            any(line.startswith(f"{run_title(run)}: no update for 35:00") for line in board.describe_stalled_runs())
            == named
        )
        made.pop(0)


def test_a_note_of_many_runs_is_said_once(
    planned: Planning, runs: RunsFolder, two_cells: ExpandedTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a missing scratch folder gives one line, and no further one when later runs have the same note."""
    plan = planned(two_cells)
    running = {run.key for run in plan.runs[:4]}
    monkeypatch.setattr(progress_module, "read_status", lambda _, key, __: "running" if key in running else "missing")
    monkeypatch.setattr(progress_module, "read_progress", lambda _: replace(seen(1, 2, 1.0), notes=("no scratch",)))
    board = ProgressPoller(plan, runs)
    assert list(board.describe_new_notes()) == [f"{', '.join(map(run_title, plan.runs[:3]))} and 1 more: no scratch"]
    running.add(plan.runs[4].key)
    board.poll(everything=True)
    assert not list(board.describe_new_notes())


def test_the_eta_of_a_run_leaves_out_its_compilation(
    planned: Planning, two_cells: ExpandedTable, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check a run whose first update takes 40 s and all others 0.5 s: no ETA at first, then the true one."""
    monkeypatch.setattr("harness.execution.run_observer.FILE_INTERVAL_S", 0.0)
    run, observer, etas = planned(two_cells).runs[0], RunObserver(tmp_path, lambda: None), []
    observer.report(1, {"pretrain.loss": 3.5, "pretrain.tau": 0.99})
    for done in (1, 5, 41):
        observer.progress(TrainingProgress(done=done, total=401, seconds=40 + (done - 1) / 2, resumed_at=0))
        snapshot = RunSnapshot(run, "running", read_progress(tmp_path))
        etas.append(snapshot.eta_s)
    assert etas == [None, None, 180.0]
    assert snapshot.describe() == "pretrain table5b:byol seed 0, loss 3.5, starting, about 3 minutes left"
