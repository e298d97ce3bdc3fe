"""Check which lines the live view shows, and how often it prints them."""

from __future__ import annotations

import errno
import io
import itertools
import re
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from rich.console import Console

from harness.config.expanded_table import ExpandedTable
from harness.execution.progress_file import PhaseProgress, read_progress
from harness.execution.run_observer import RunObserver
from harness.launch import live_view, progress
from harness.launch.live_view import LiveView, render_progress
from harness.launch.plan import read_status
from harness.launch.progress import RunSnapshot, run_title
from harness.launch.remaining_time import RemainingTime
from harness.tracking.runs_folder import RunsFolder
from harness.training.loop import TrainingProgress
from tests.launch.test_progress import Planning, seen


def test_the_view_shows_running_runs(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that each running run has a line with progress, loss, speed and ETA, and waiting runs have none."""
    runs = planned(two_cells).runs
    shown = [RunSnapshot(runs[0], "running", seen(300, 400, 2.0)), RunSnapshot(runs[1], "missing", None)]
    console = Console(file=io.StringIO(), width=100)
    console.print(render_progress(shown, 10, 20))
    text = console.file.getvalue()  # type: ignore[attr-defined]
    assert run_title(runs[0]) in text
    assert run_title(runs[1]) not in text
    for part in ("75%", "1.25", "2.0", "0:50", "0 of 2 runs finished"):
        assert part in text
    line = "0 of 2 runs finished; elapsed 0:10; pretrain table5b:byol seed 0 at 75%, loss 1.25"
    assert live_view.summarize_progress(shown, 10, None) == line


def test_an_evaluation_shows_its_images(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that an evaluation after its last update shows its images, and the share and time left of all its work."""
    run, phase = planned(two_cells).runs[0], PhaseProgress("features of test", 1520, 6084, 8.4)
    snapshot = RunSnapshot(run, "running", replace(seen(46, 46, 2.0), share=0.5, left_s=540.0, phase=phase, loss=None))
    images, console = "features of test: 1,520 of 6,084 images", Console(file=io.StringIO(), width=160)
    with console.capture() as captured:
        console.print(render_progress([snapshot], 10, None))
    assert all(part in captured.get() for part in ("50%", "9:00", f"{images}, 8.4 a second"))
    assert live_view.summarize_progress([snapshot], 10, None).endswith(f"at 50%, {images}, 8.4 a second")
    assert snapshot.describe().endswith(f"{images}, about 9 minutes left"), "this is the line of `harness status`"
    assert RemainingTime([snapshot]).predict_s([snapshot], 10) == 540
    starting = replace(snapshot, progress=replace(snapshot.progress, phase=replace(phase, done=0)))
    assert live_view.summarize_progress([starting], 10, None).endswith("6,084 images"), "it has no speed yet"
    assert starting.phase == "features of test: preparing the first batch of 6,084 images"


def test_without_a_terminal_each_end_is_printed_once(
    planned: Planning,
    two_cells: ExpandedTable,
    runs: RunsFolder,
    write: Callable[..., Any],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that the end of each run is printed once, but not for runs that had ended before the sweep started."""
    monkeypatch.setattr(live_view, "POLL_INTERVAL_S", 0.02)
    write(two_cells.replicates[0].encoder, "done")
    said: list[str] = []
    with LiveView(planned(two_cells), runs, said.append, console=Console(file=io.StringIO())):
        folder = runs.attempt_folder(two_cells.replicates[1].encoder_key)
        folder.mkdir(parents=True)
        RunObserver(folder, lambda: None).progress(TrainingProgress(done=1, total=1, seconds=1.0, resumed_at=0))
        write(two_cells.replicates[1].encoder, "done")
        while not said:
            time.sleep(0.01)
    assert said == ["done: pretrain table5b:simclr seed 0 in 0:00"]

    monkeypatch.setattr(live_view, "POLL_INTERVAL_S", 3600)
    with LiveView(planned(two_cells), runs, said.append, console=Console(file=io.StringIO())):
        write(two_cells.replicates[0].evaluation, "diverged")
    assert said[1:] == ["diverged: linear table5b:byol seed 0"]


def test_the_view_continues_after_a_storage_error(
    planned: Planning,
    two_cells: ExpandedTable,
    runs: RunsFolder,
    write: Callable[..., Any],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that the live view continues after an error of a network file system."""
    monkeypatch.setattr(live_view, "POLL_INTERVAL_S", 0.01)
    stumbling = Mock(side_effect=itertools.chain([OSError(errno.ESTALE, "Stale file handle")], itertools.repeat(None)))
    said = list[str]()
    with LiveView(planned(two_cells), runs, said.append, console=Console(file=io.StringIO())):
        monkeypatch.setattr(progress, "read_status", lambda *given: stumbling() or read_status(*given))
        write(two_cells.replicates[0].encoder, "done")
        while not said:
            time.sleep(0.01)
    assert len(said) == 1


def test_a_run_is_named_before_its_first_update(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that a log shows which runs have begun while they load and compile."""
    begun = [RunSnapshot(planned(two_cells).runs[0], "running", None)]
    line = live_view.summarize_progress(begun, 10, None)
    assert line.endswith("; pretrain table5b:byol seed 0 at 0%, preparing the first batch")


def test_the_elapsed_time_counts_from_the_start_of_the_command(
    planned: Planning, two_cells: ExpandedTable, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the hour which a command has spent before its first run is part of the elapsed time."""
    monkeypatch.setattr(live_view, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(live_view, "SUMMARY_INTERVAL_S", 0.0)
    said, started = list[str](), time.monotonic() - 3600
    with LiveView(planned(two_cells), runs, said.append, started=started, console=Console(file=io.StringIO())):
        while not said:
            time.sleep(0.01)
    assert re.search(r"elapsed 1:\d\d:\d\d$", said[0])


def test_a_collapse_reaches_the_view_also_after_a_resume(
    planned: Planning, two_cells: ExpandedTable, tmp_path: Path
) -> None:
    """Check that the reports of two attempts give one diagnosis, and that runs which ended badly stay in the view."""
    report = {"pretrain.loss": 0.01, "pretrain.spread": 0.02, "pretrain.effective_rank": 3.0}
    for steps in ((1, 2, 3), (4, 5)):
        observer = RunObserver(tmp_path, lambda: None)
        observer.resumed(steps[0] - 1)
        for step in steps:
            observer.report(step, report)
    observer.progress(TrainingProgress(done=5, total=50, seconds=1.0, resumed_at=3))
    first, second = (run for run in planned(two_cells).runs if run.kind == "pretrain")
    running, words = RunSnapshot(first, "running", read_progress(tmp_path)), "collapsed: spread 0.02, rank 3.0"
    assert live_view.summarize_progress([running], 10, None).endswith(f"loss 0.01, {words}")
    assert words in running.describe()
    console = Console(file=io.StringIO(), width=160)
    with console.capture() as captured:
        console.print(render_progress([running], 10, None))
        console.print(render_progress([replace(running, status="done"), RunSnapshot(second, "diverged", None)], 1, 1))
    for part in (words, f"collapsed: {run_title(first)}", f"diverged: {run_title(second)}"):
        assert part in captured.get()
