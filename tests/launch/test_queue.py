"""Check in which order the runs of a plan become ready, also beside a second command."""

import errno
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.core.job_progress import PROGRESS_VARIABLE
from harness.launch.progress import Progress
from harness.launch.queue import RunQueue
from harness.planning.plan import Plan, PlannedRun
from harness.specs.base import find_encoder_key
from harness.tracking.attempts import Attempt
from harness.tracking.records import Record, RunsFolder

Planning = Callable[..., Plan]
Holding = Callable[[str], Attempt]


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.launch.queue.POLL_INTERVAL_S", 0.0)


@pytest.fixture
def queue(plan_tables: Planning, two_cells: TableSpec, runs: RunsFolder) -> RunQueue:
    return RunQueue(plan_tables(two_cells), runs)


def take_ready(queue: RunQueue) -> list[PlannedRun]:
    return [run for run in queue.list_ready() if queue.take(run)]


def find_probe(queue: RunQueue, pretraining: PlannedRun) -> PlannedRun:
    (probe,) = (run for run in queue.plan.runs if find_encoder_key(run.spec) == pretraining.key)
    return probe


def end_attempt(attempt: Attempt, state: str) -> None:
    attempt.end(attempt.record.with_end(state, 1.0))
    attempt.release()


def test_an_evaluation_waits_only_for_its_own_encoder(queue: RunQueue) -> None:
    byol, simclr, untrained = take_ready(queue)
    assert [byol.kind, simclr.kind, untrained.kind] == ["pretrain", "pretrain", "linear"]
    assert take_ready(queue) == []
    queue.end(simclr, "done")
    assert take_ready(queue) == [find_probe(queue, simclr)]


@pytest.mark.parametrize(("end", "of_probe"), [("failed", "skipped"), ("diverged", "diverged"), ("stopped", "stopped")])
def test_an_encoder_without_a_result_is_not_evaluated(queue: RunQueue, end: str, of_probe: str) -> None:
    byol, *_ = take_ready(queue)
    queue.end(byol, end)
    assert queue.ended == {byol.key: end, find_probe(queue, byol).key: of_probe}
    assert take_ready(queue) == []


@pytest.mark.parametrize(("end", "is_chosen"), [("done", True), ("diverged", True), ("failed", False)])
def test_a_choice_needs_an_outcome_of_every_candidate(
    plan_tables: Planning, runs: RunsFolder, end: str, is_chosen: bool
) -> None:
    table = expand_table("8", "laptop", seeds=1, cell_id="byol")
    cell_seed = table.cell_seeds[0]
    queue = RunQueue(plan_tables(table), runs)
    (pretraining,) = take_ready(queue)
    queue.end(pretraining, "done")
    *others, last = take_ready(queue)
    for candidate in others:
        queue.end(candidate, "done")
    assert take_ready(queue) == []
    queue.end(last, end)
    assert [run.key for run in take_ready(queue)] == ([cell_seed.evaluation_key] if is_chosen else [])


def test_a_run_that_is_put_back_keeps_its_place(queue: RunQueue) -> None:
    byol, simclr, _ = take_ready(queue)
    queue.end(simclr, "done")
    queue.put_back(byol)
    assert take_ready(queue) == [byol, find_probe(queue, simclr)]


def test_probes_of_the_same_features_are_taken_together(
    plan_tables: Planning, runs: RunsFolder, write_record: Callable[..., Record]
) -> None:
    table = expand_table("7", "laptop", seeds=1)
    for cell_seed in table.cell_seeds:
        if cell_seed.pretraining:
            write_record(cell_seed.encoder, "done")
    queue = RunQueue(plan_tables(table), runs)
    groups = [queue.take(run) for run in queue.list_ready()]
    assert max(map(len, groups)) > 1
    assert sum(map(len, groups)) == len(queue.left)
    for group in groups:
        assert len({run.spec.shared_features for run in group}) == 1


def test_the_run_of_another_command_is_waited_for(queue: RunQueue, hold_run: Holding) -> None:
    byol = queue.plan.runs[0]
    other = hold_run(byol.key)
    assert byol not in take_ready(queue)
    assert byol.key in queue.list_running()
    end_attempt(other, "done")
    assert take_ready(queue) == [find_probe(queue, byol)]


def test_the_run_of_a_command_that_has_ended_is_continued(queue: RunQueue, hold_run: Holding) -> None:
    byol = queue.plan.runs[0]
    other = hold_run(byol.key)
    take_ready(queue)
    other.release()
    assert take_ready(queue) == [byol]


def test_a_run_that_has_failed_in_another_command_is_tried_here(queue: RunQueue, hold_run: Holding) -> None:
    byol = queue.plan.runs[0]
    end_attempt(hold_run(byol.key), "failed")
    assert byol in take_ready(queue)


def test_a_run_whose_state_cannot_be_read_is_asked_again(queue: RunQueue, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("harness.launch.queue.read_status", Mock(side_effect=OSError(errno.ESTALE, "Stale file handle")))
        assert take_ready(queue) == []
    assert len(take_ready(queue)) == 3


def test_a_full_disk_is_not_waited_for(queue: RunQueue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "harness.launch.queue.read_status", Mock(side_effect=OSError(errno.EDQUOT, "Disk quota exceeded"))
    )
    assert take_ready(queue) == []
    assert not queue.left
    assert all("quota" in error for error in queue.errors.values())


def test_the_record_of_a_dead_run_gets_the_reason(queue: RunQueue, hold_run: Holding, runs: RunsFolder) -> None:
    byol, *_ = take_ready(queue)
    hold_run(byol.key).release()
    queue.fail(byol, "its process died")
    record = runs.read(byol.key)
    assert (record.state, record.error) == ("failed", "its process died")


@pytest.fixture
def progress_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv(PROGRESS_VARIABLE, str(tmp_path / "progress"))
    return tmp_path / "progress"


@pytest.mark.parametrize("is_put_back", [True, False], ids=["the run stops", "the command ends first"])
def test_only_a_checkpoint_beyond_the_first_step_is_progress_of_a_job(
    queue: RunQueue, hold_run: Holding, progress_file: Path, is_put_back: bool
) -> None:
    """The slow first step is saved at once, so a job whose head then always crashes would be requeued for ever."""
    run = queue.plan.runs[0]
    attempt = hold_run(run.key)
    checkpoints = attempt.folder / "checkpoints"
    checkpoints.mkdir()
    (checkpoints / "checkpoint-000000007.pt").touch()
    attempt.release()
    assert queue.take(run)
    queue.put_back(run)
    assert not queue.has_progressed

    assert queue.take(run)
    (checkpoints / "checkpoint-000000008.pt").touch()
    queue.look_for_progress()
    assert (queue.has_progressed, progress_file.exists()) == (True, False)
    (checkpoints / "checkpoint-000000020.pt").touch()
    if is_put_back:
        queue.put_back(run)
    else:
        with Progress(queue, print):
            pass
    assert progress_file.exists()


@pytest.mark.parametrize(
    ("status", "is_smoke_test", "counts"), [("done", False, True), ("failed", False, False), ("done", True, False)]
)
def test_a_finished_run_is_progress_of_a_job_unless_it_would_be_repeated(
    queue: RunQueue, progress_file: Path, status: str, is_smoke_test: bool, counts: bool
) -> None:
    queue = RunQueue(queue.plan, queue.store, is_smoke_test=is_smoke_test)
    run, *_ = take_ready(queue)
    queue.end(run, status)
    assert progress_file.exists() == counts
