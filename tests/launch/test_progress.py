"""Check the progress display."""

import json
import re
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest

from harness.config.expansion.table_spec import TableSpec
from harness.execution.progress_file import PhaseProgress, RunProgress, read_progress
from harness.execution.run_observer import RunObserver
from harness.launch import progress
from harness.launch.progress import MAX_SILENCE_S, Progress, RemainingTime, RunStatus, count_runs, format_row
from harness.launch.queue import RunQueue
from harness.planning.plan import Plan, run_title
from harness.specs.diagnosis import Diagnosis
from harness.study.study import Study
from harness.tracking.attempts import Attempt
from harness.tracking.records import RunsFolder
from harness.training.loop import TrainingProgress
from tests.support.messages import mentions

Planning = Callable[..., Plan]
DOUBTFUL = Diagnosis("degraded", spread=0.3, effective_rank=2.0, knn=10.0, initial_knn=50.0, highest_spread=0.9)


def seen(done: int, total: int, rate: float) -> RunProgress:
    """Return the contents of a run's progress file."""
    return RunProgress(
        done=done, total=total, updates_per_s=rate, spent_s=65.0, time_unix_s=0.0, steady_updates_per_s=rate, loss=1.25
    )


@pytest.fixture
def queue(plan_tables: Planning, two_cells: TableSpec, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch) -> RunQueue:
    """Return a queue whose progress is shown without pauses."""
    monkeypatch.setattr(progress, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(progress, "RUNS_PER_SECOND", 1000)
    monkeypatch.setattr(progress, "MIN_PAUSE_S", 0.0)
    monkeypatch.setattr(progress, "MAX_SILENCE_S", 0.0)
    return RunQueue(plan_tables(two_cells), runs)


def begin(queue: RunQueue, place: int, hold_run: Callable[[str], Attempt], written: RunProgress) -> None:
    run = queue.plan.runs[place]
    queue.take(run)
    (hold_run(run.key).folder / "progress.json").write_text(json.dumps(asdict(written)))


def test_fraction_and_remaining_time_of_a_run(plan_tables: Planning, two_cells: TableSpec) -> None:
    run = plan_tables(two_cells).runs[0]
    interrupted = RunStatus(run, "interrupted", seen(300, 400, 2.0))
    assert (interrupted.fraction_done, interrupted.eta_s) == (0.75, 50.0)
    assert RunStatus(run, "diverged", seen(100, 400, 1.0)).fraction_done == 0.25
    assert RunStatus(run, "done", None).fraction_done == 1.0
    assert RunStatus(run, "missing", seen(400, 400, 1.0)).fraction_done == 0.0, "such a run starts again at 0"
    assert RunStatus(run, "interrupted", seen(0, 400, 0.0)).eta_s is None


@pytest.mark.parametrize(("share", "is_shown"), [(0.63, True), (0.13, False)])
def test_a_long_wait_for_data_is_shown_in_the_progress_and_the_status(
    share: float, is_shown: bool, plan_tables: Planning, two_cells: TableSpec, tmp_path: Path
) -> None:
    observer = RunObserver(tmp_path, lambda: None)
    observer.progress(TrainingProgress(done=40, total=40, seconds=1.0, resumed_at=0, stalled_share=share))
    run_status = RunStatus(plan_tables(two_cells).runs[0], "running", read_progress(tmp_path))
    for text in (format_row(run_status, 80), run_status.describe()):
        assert (f"{share:.0%}" in text) == is_shown


def test_the_remaining_time_of_a_run_leaves_out_its_compilation(
    plan_tables: Planning, two_cells: TableSpec, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.execution.run_observer.FILE_INTERVAL_S", 0.0)
    run = plan_tables(two_cells).runs[0]
    observer = RunObserver(tmp_path, lambda: None)
    etas = []
    for done in (1, 5, 41):  # the first step takes 40 s, and each later step 0.5 s
        observer.progress(TrainingProgress(done=done, total=401, seconds=40 + (done - 1) / 2, resumed_at=0))
        etas.append(RunStatus(run, "running", read_progress(tmp_path)).eta_s)
    assert etas == [None, None, 180.0]


@pytest.mark.parametrize(("start_s", "end_s", "known_by_s"), [(18, 69, 40), (25, 240, 50), (600, 100_000, 1600)])
def test_the_remaining_time_of_all_runs_is_true_as_soon_as_it_is_shown(
    start_s: int, end_s: int, known_by_s: int
) -> None:
    remaining = RemainingTime(0.0)
    etas = {}
    for now in range(min(end_s, 2000)):
        done = max(0.0, (now - start_s) / (end_s - start_s))
        if (eta_s := remaining.predict_s(done, 1 - done, now)) is not None:
            etas[now] = eta_s
    assert start_s + 20 <= min(etas) <= known_by_s
    assert etas == pytest.approx({now: end_s - now for now in etas}, rel=0.01)


def test_runs_that_were_planned_as_free_do_not_multiply_the_remaining_time() -> None:
    """In each of three seeds, the planned work takes 100 s, and the evaluations take another 200 s."""
    remaining = RemainingTime(0.0)
    for now in range(1, 900):
        seed, second = divmod(now, 300)
        done = seed + min(second, 100) / 100 + now * 1e-6
        eta_s = remaining.predict_s(done, 3.001 - done, now)
        assert eta_s is None or eta_s < 900 - now + 10


def test_diverged_and_stopped_runs_count_as_finished() -> None:
    text = count_runs(["done", "diverged", "stopped", "failed", "missing"])
    assert sorted(re.findall(r"\d+", text)) == ["1", "3", "5"], "1 has failed, and 3 of 5 are finished"


@pytest.mark.parametrize("columns", [60, 100])
def test_a_row_fits_the_terminal_unless_it_has_a_warning(queue: RunQueue, columns: int) -> None:
    run = queue.plan.runs[0]
    phase = PhaseProgress("features of the training images with all their augmentations", 512, 2525)
    row = format_row(RunStatus(run, "running", replace(seen(100, 400, 2.0), phase=phase)), columns)
    assert mentions(row, "25%", 1.25)
    assert len(row) == columns
    row = format_row(RunStatus(run, "running", replace(seen(100, 400, 2.0), diagnosis=DOUBTFUL)), columns)
    assert row.endswith(DOUBTFUL.verdict)


def test_a_long_title_keeps_the_end_in_which_runs_differ(queue: RunQueue) -> None:
    run = replace(queue.plan.runs[0], row_name="BYOL, base learning rate 0.2, weight decay 1e-06, τ base 0.99")
    row = format_row(RunStatus(run, "running", replace(seen(100, 400, 2.0), diagnosis=Diagnosis("learning"))), 80)
    assert mentions(row, "τ base 0.99")
    assert row.endswith(Diagnosis("learning").verdict)
    assert len(row) == 80


def test_a_status_is_one_line_that_prefers_runs_with_a_warning(
    queue: RunQueue, hold_run: Callable[[str], Attempt]
) -> None:
    begin(queue, 0, hold_run, replace(seen(200, 400, 2.0), diagnosis=Diagnosis("learning")))
    begin(queue, 1, hold_run, replace(seen(100, 400, 2.0), diagnosis=DOUBTFUL))
    said = SimpleQueue[str]()
    with Progress(queue, said.put):
        status = said.get()
    assert said.empty()
    assert count_runs(["missing"] * 5) in status
    assert mentions(status, "25%", 1.25, run_title(queue.plan.runs[1]))
    assert DOUBTFUL.verdict in status


def test_status_lines_become_rarer(queue: RunQueue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "MAX_SILENCE_S", MAX_SILENCE_S)
    clock = SimpleNamespace(monotonic=lambda: 0.0, time=lambda: 0.0)
    monkeypatch.setattr(progress, "time", clock)
    minutes = list[float]()
    display = Progress(queue, lambda _: minutes.append(clock.monotonic() / 60))
    for minute in range(150):
        clock.monotonic = partial(float, 60 * minute)
        display.say_status([RunStatus(queue.plan.runs[0], "running", seen(minute, 400, 1.0))])
    assert minutes == [1, 4, 16, 64, 124]


@pytest.mark.parametrize(
    ("options", "shown", "hidden"),
    [
        ({}, 71.2, 83.4),
        ({"grid": {"tau": [0.5, 0.9]}, "test": "all"}, 71.2, 83.4),
        ({"grid": {"tau": [0.5, 0.9]}}, 83.4, 71.2),
        ({"grid": {"tau": [0.5, 0.9]}, "cell": "*0.5"}, 83.4, 71.2),
        ({"over": {"tau": [0.5, 0.9]}}, 83.4, 71.2),
    ],
)
def test_a_finished_run_shows_its_test_score_only_if_the_table_will(
    options: dict[str, Any],
    shown: float,
    hidden: float,
    plan_tables: Planning,
    runs: RunsFolder,
    hold_run: Callable[[str], Attempt],
) -> None:
    (table_spec,) = Study("byol", **options).resolved.requested
    cell_seed = table_spec.cell_seeds[0]
    queue = RunQueue(plan_tables(table_spec), runs)
    run = queue.left[cell_seed.evaluation_key]
    attempt = hold_run(run.key)
    (attempt.folder / "progress.json").write_text(json.dumps(asdict(seen(400, 400, 1.0))))
    choice = {"metric": cell_seed.validation_metric, "candidates": ["a"], "chosen": "a", "scores": [83.4]}
    said = list[str]()
    with Progress(queue, said.append):
        scored = replace(attempt.record, results={cell_seed.test_metric: 71.2}, selection=choice)
        attempt.end(scored.with_end("done", time.time()))
        queue.end(run, "done")
    (line,) = said
    assert mentions(line, shown)
    assert not mentions(line, hidden)


def test_a_finished_candidate_shows_its_validation_score(
    plan_tables: Planning, runs: RunsFolder, hold_run: Callable[[str], Attempt]
) -> None:
    (table_spec,) = Study("byol", evaluate="finetune_semi").resolved.requested
    queue = RunQueue(plan_tables(table_spec), runs)
    run = queue.left[table_spec.cell_seeds[0].keys[1]]
    attempt = hold_run(run.key)
    (attempt.folder / "progress.json").write_text(json.dumps(asdict(seen(400, 400, 1.0))))
    said = list[str]()
    with Progress(queue, said.append):
        attempt.end(replace(attempt.record, results={"finetune.valid.top1": 83.4}).with_end("done", time.time()))
        queue.end(run, "done")
    (line,) = said
    assert mentions(line, 83.4)


def test_a_note_of_several_runs_is_said_once_while_they_run(
    queue: RunQueue, hold_run: Callable[[str], Attempt]
) -> None:
    for place in (0, 1):
        begin(queue, place, hold_run, replace(seen(1, 400, 1.0), notes=("not compiled",)))
    said = SimpleQueue[str]()
    with Progress(queue, said.put):
        lines = [said.get() for _ in range(2)]  # the note and a status line
        queue.end(queue.plan.runs[0], "done")
        lines += [said.get() for _ in range(2)]  # the end and a status line
    (note,) = (line for line in lines if "not compiled" in line)
    assert all(run_title(run) in note for run in queue.plan.runs[:2])


@pytest.mark.parametrize("diagnosis", [Diagnosis("collapsed"), DOUBTFUL])
def test_a_warning_is_repeated_when_its_run_ends(
    diagnosis: Diagnosis, queue: RunQueue, hold_run: Callable[[str], Attempt]
) -> None:
    begin(queue, 0, hold_run, replace(seen(400, 400, 1.0), diagnosis=diagnosis))
    said = list[str]()
    with Progress(queue, said.append):
        queue.end(queue.plan.runs[0], "done")
    assert any(mentions(line, diagnosis.verdict, run_title(queue.plan.runs[0]), "1:05") for line in said)


def test_a_divergence_names_its_nodes_and_how_to_repeat_it(queue: RunQueue, hold_run: Callable[[str], Attempt]) -> None:
    run = queue.plan.runs[0]
    attempt = hold_run(run.key)
    attempt.end(replace(attempt.record, state="diverged", error="at step 17", environment={"nodes": ["n1", "n2"]}))
    said = list[str]()
    with Progress(queue, said.append):
        queue.end(run, "diverged")
    assert any(mentions(line, 17, "n1", "n2", f"harness clean --retire {run.key}") for line in said)


def test_a_table_that_cannot_be_written_ends_no_run(queue: RunQueue) -> None:
    calls = threading.Semaphore(0)
    said = list[str]()

    def write_tables() -> None:
        calls.release()
        raise OSError("the disk is full")

    with Progress(queue, said.append, write_tables):
        for run in queue.plan.runs[:2]:
            queue.end(run, "done")
            calls.acquire()
    assert sum("the disk is full" in line for line in said) == 1


def test_a_terminal_keeps_only_the_warnings_and_the_summary(
    queue: RunQueue, hold_run: Callable[[str], Attempt], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")  # rich then takes the output for a terminal
    for place, diagnosis in enumerate((Diagnosis("learning"), DOUBTFUL)):
        begin(queue, place, hold_run, replace(seen(400, 400, 1.0), diagnosis=diagnosis))
    drawn = threading.Event()
    monkeypatch.setattr("rich.live.Live.update", lambda *_: drawn.set())
    said = list[str]()
    with Progress(queue, said.append):
        drawn.wait()
        for run in queue.plan.runs[:2]:
            queue.end(run, "done")
    warning, summary = said
    assert DOUBTFUL.verdict in warning
    assert count_runs(["done"] * 2 + ["missing"] * 3) in summary
