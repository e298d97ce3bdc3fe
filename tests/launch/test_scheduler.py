"""Check the order in which a sweep starts its runs, by calling the scheduler directly, without Ray."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.launch.plan import Plan, PlannedRun, RunStatus
from harness.specs.base import find_encoder_key

pytest.importorskip("ray.tune")
from ray.tune.search import Searcher

from harness.launch import scheduler
from harness.launch.driver_base import satisfied_dependencies
from harness.launch.gpus import Resources
from harness.launch.scheduler import Scheduler

Planning = Callable[..., Plan]
ONE = Resources(workers=1, cpus=1, gpu=0.0)


class FakeRetryCounter:
    """A replacement for `RetryCounter`; a test sets which runs have no retries left."""

    def __init__(self) -> None:
        self.exhausted: set[str] = set()
        self.given_up: list[str] = []

    def is_exhausted(self, key: str) -> bool:
        return key in self.exhausted

    def give_up(self, key: str) -> None:
        self.given_up.append(key)


class Tune:
    """A replacement for Ray Tune, which asks the scheduler for runs and reports how their trials end."""

    def __init__(self, plan: Plan, finished: set[str], demand: Resources = ONE) -> None:
        self.on_disk: dict[str, RunStatus] = {}
        self.nodes = {"node": {"CPU": float(len(plan.missing))}}
        self.retries, self.said = FakeRetryCounter(), list[str]()
        self.scheduler = Scheduler(
            plan.missing,
            finished,
            lambda run: self.on_disk[run.key],
            {run.key: demand for run in plan.missing},
            lambda: self.nodes,
            self.retries,  # type: ignore[arg-type]  # `FakeRetryCounter` has the methods that the scheduler calls
            self.said.append,
        )
        self.runs = {run.key: run for run in plan.runs}
        self.started: list[PlannedRun] = []
        self.answers: list[dict[str, Any]] = []

    def ask(self) -> Any:
        """Return the next run, or the scheduler's answer if it suggests no run."""
        answer = self.scheduler.suggest(str(len(self.started)))
        if not isinstance(answer, dict):
            return answer
        self.answers.append(answer)
        self.started.append(self.runs[answer["key"]])
        return self.started[-1]

    def end(self, run: PlannedRun, state: str | None) -> None:
        """Report that a run has ended with `state` or, if `state` is None, with an error in its last attempt."""
        if state is None:
            self.retries.exhausted.add(run.key)
            self.on_disk[run.key] = "failed"
        self.end_attempt(run, state)

    def end_attempt(self, run: PlannedRun, state: str | None) -> None:
        """Report that the latest trial of a run has ended with `state` or, if `state` is None, with an error."""
        trial = str(len(self.started) - 1 - self.started[::-1].index(run))
        self.scheduler.on_trial_complete(trial, {"state": state} if state else None, error=state is None)


@pytest.fixture
def tune(planned: Planning, two_cells: ExpandedTable) -> Tune:
    """Return a sweep of two pretrainings, their evaluations and the evaluation of the untrained encoder."""
    plan = planned(two_cells)
    return Tune(plan, {key for key, subject in plan.encoders.items() if subject.kind == "random"})


def test_evaluations_wait_for_their_subjects(tune: Tune) -> None:
    """Check that each run is suggested once, that evaluations wait for their encoder, and that the sweep ends."""
    done = set(tune.scheduler._finished)
    while tune.ask() != Searcher.FINISHED:
        for run in tune.started:
            subject = find_encoder_key(run.spec)
            assert subject is None or subject in done
        if tune.ask() is None:  # no run can start before another one ends, so the oldest is ended
            oldest = next(run for run in tune.started if run.key not in done)
            tune.end(oldest, "done")
            done.add(oldest.key)
        else:
            tune.end(tune.started[-1], "done")
            done.add(tune.started[-1].key)
    assert len({run.key for run in tune.started}) == len(tune.started) == 5
    assert (tune.scheduler.failed, tune.scheduler.skipped) == ([], [])


def test_ready_evaluations_do_not_wait_for_other_pretrainings(tune: Tune) -> None:
    """Check that an evaluation starts as soon as its encoder is trained, without waiting for other pretrainings."""
    first, second, untrained = tune.ask(), tune.ask(), tune.ask()
    assert [first.kind, second.kind, untrained.kind] == ["pretrain", "pretrain", "linear"]
    assert tune.ask() is None
    tune.end(first, "done")
    assert find_encoder_key(tune.ask().spec) == first.key


def test_evaluations_of_a_failed_run_are_skipped(tune: Tune) -> None:
    """Check that the evaluations of a failed run are skipped and reported, while all other runs start."""
    first, second, untrained = tune.ask(), tune.ask(), tune.ask()
    tune.end(first, None)
    tune.end(second, "done")
    evaluation = tune.ask()
    assert find_encoder_key(evaluation.spec) == second.key
    tune.end(evaluation, "done")
    tune.end(untrained, "done")
    assert tune.ask() == Searcher.FINISHED
    assert tune.scheduler.failed == [first]
    assert [find_encoder_key(run.spec) for run in tune.scheduler.skipped] == [first.key]


def test_evaluations_of_a_diverged_run_are_dropped(tune: Tune) -> None:
    """Check that the evaluations of a diverged run are dropped, and count neither as failed nor as skipped."""
    first, second, untrained = tune.ask(), tune.ask(), tune.ask()
    tune.end(first, "diverged")
    for run in (second, untrained):
        tune.end(run, "done")
    tune.end(tune.ask(), "done")
    assert tune.ask() == Searcher.FINISHED
    assert len(tune.started) == 4
    assert (tune.scheduler.failed, tune.scheduler.skipped) == ([], [])


@pytest.fixture
def tuned(planned: Planning) -> Tune:
    """Return a sweep of Table 8's BYOL row: a pretraining, two fine-tunings, and a run that selects the better one."""
    return Tune(planned(expand_table("8", "laptop", seeds=1, cell="byol")), set())


def test_a_choice_waits_for_all_its_candidates(tuned: Tune) -> None:
    """Check that the best fine-tuning is selected only after all fine-tunings have ended, whether done or diverged."""
    pretraining = tuned.ask()
    assert tuned.ask() is None
    tuned.end(pretraining, "done")
    first, second = tuned.ask(), tuned.ask()
    assert [run.kind for run in tuned.started] == ["pretrain", "finetune", "finetune"]
    tuned.end(second, "diverged")
    assert tuned.ask() is None
    tuned.end(first, "done")
    choice = tuned.ask()
    assert set(choice.spec.needs) == {first.key, second.key}
    tuned.end(choice, "done")
    assert tuned.ask() == Searcher.FINISHED
    assert (tuned.scheduler.failed, tuned.scheduler.skipped) == ([], [])


def test_a_choice_with_a_failed_candidate_is_skipped(tuned: Tune) -> None:
    """Check that if a fine-tuning fails, the run that selects the best one is skipped and reported."""
    tuned.end(tuned.ask(), "done")
    first, second = tuned.ask(), tuned.ask()
    tuned.end(first, None)
    tuned.end(second, "done")
    assert tuned.ask() == Searcher.FINISHED
    assert tuned.scheduler.failed == [first]
    assert [run.kind for run in tuned.scheduler.skipped] == ["choice"]


def test_candidates_of_a_diverged_subject_are_dropped(tuned: Tune) -> None:
    """Check that the fine-tunings of a diverged pretraining are dropped, and count neither as failed nor as skipped."""
    tuned.end(tuned.ask(), "diverged")
    assert tuned.ask() == Searcher.FINISHED
    assert len(tuned.started) == 1
    assert (tuned.scheduler.failed, tuned.scheduler.skipped) == ([], [])


def test_subjects_of_earlier_sweeps_count(
    planned: Planning, two_cells: ExpandedTable, write: Callable[..., Any]
) -> None:
    """Check that an evaluation starts immediately if its encoder was trained in an earlier sweep."""
    write(two_cells.replicates[0].encoder, "done")
    plan = planned(two_cells)
    tune = Tune(plan, {two_cells.replicates[0].encoder_key})
    asked = [tune.ask(), tune.ask()]
    assert [run.kind for run in asked] == ["pretrain", "linear"]
    assert asked[1].key == two_cells.replicates[0].evaluation_key


def test_candidates_that_diverged_in_an_earlier_sweep_count(planned: Planning, write: Callable[..., Any]) -> None:
    """Check that the best fine-tuning is selected even if another one diverged in an earlier sweep."""
    cell = expand_table("8", "laptop", seeds=1, cell="byol")
    write(cell.replicates[0].encoder, "done")
    write(cell.replicates[0].candidates[0], "diverged")
    write(cell.replicates[0].candidates[1], "done")
    plan = planned(cell)
    tune = Tune(plan, satisfied_dependencies(plan))
    choice = tune.ask()
    assert choice.kind == "choice"
    tune.end(choice, "done")
    assert tune.ask() == Searcher.FINISHED
    assert tune.scheduler.skipped == []
    write(cell.replicates[0].encoder, "diverged")
    assert cell.replicates[0].encoder_key not in satisfied_dependencies(planned(cell))


def test_a_run_of_another_sweep_is_waited_for(tune: Tune, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a sweep waits for a run that another sweep is executing, and neither repeats it nor gives it up."""
    monkeypatch.setattr(scheduler, "STATUS_POLL_INTERVAL_S", 0.0)
    theirs = tune.ask()
    tune.end(theirs, scheduler.RUNNING_ELSEWHERE)
    tune.on_disk[theirs.key] = "running"
    while isinstance(ours := tune.ask(), PlannedRun):
        assert find_encoder_key(ours.spec) != theirs.key
        tune.end(ours, "done")
    assert ours is None, "the other sweep still executes this run"
    tune.on_disk[theirs.key] = "done"
    evaluation = tune.ask()
    assert find_encoder_key(evaluation.spec) == theirs.key
    tune.end(evaluation, "done")
    assert tune.ask() == Searcher.FINISHED
    assert tune.scheduler.failed == []


@pytest.mark.parametrize("left", ["interrupted", "outdated", "missing"])
def test_a_run_of_a_dead_sweep_is_taken_over(tune: Tune, monkeypatch: pytest.MonkeyPatch, left: RunStatus) -> None:
    """Check that a run is taken over if the sweep that was executing it has died."""
    monkeypatch.setattr(scheduler, "STATUS_POLL_INTERVAL_S", 0.0)
    theirs = tune.ask()
    tune.end(theirs, scheduler.RUNNING_ELSEWHERE)
    tune.on_disk[theirs.key] = left
    assert tune.ask() == theirs


@pytest.fixture
def paired(planned: Planning) -> Tune:
    """Return a sweep of Table 7's four evaluations of one encoder: two pairs that can each share a trial."""
    plan = planned(expand_table("7", "laptop", seeds=1))
    subject = next(run.key for run in plan.runs if run.kind == "pretrain")
    return Tune(replace(plan, runs=tuple(run for run in plan.runs if find_encoder_key(run.spec) == subject)), {subject})


def test_companions_form_one_trial(paired: Tune) -> None:
    """Check that two evaluations share features in one trial, and that the second starts later if it cannot join."""
    leaders = [paired.ask(), paired.ask()]
    assert paired.ask() is None, "the four evaluations must form two trials"
    told = [paired.answers[trial]["companions"] for trial in range(2)]
    assert all(len(keys) == 1 for keys in told)
    assert {leaders[0].key, leaders[1].key, told[0][0], told[1][0]} == set(paired.runs)
    paired.on_disk[told[0][0]] = "done"
    paired.end(leaders[0], "done")
    assert paired.ask() is None
    paired.on_disk[told[1][0]] = "missing"  # the trial could not execute its second evaluation
    paired.end(leaders[1], "done")
    left = paired.ask()
    assert left.key == told[1][0]
    paired.end(left, "done")
    assert paired.ask() == Searcher.FINISHED
    assert paired.scheduler.failed == []


def test_the_companion_of_a_failed_run_gets_its_own_trial(paired: Tune) -> None:
    """Check that if a joint trial of two evaluations fails, the second is retried alone: the first may be the cause."""
    leader = paired.ask()
    (companion,) = paired.answers[0]["companions"]
    paired.on_disk[companion] = "failed"
    paired.end(leader, None)
    alone = paired.ask()
    assert alone.key == companion
    assert paired.answers[1]["companions"] == []
    paired.end(alone, None)
    assert paired.ask().key not in (leader.key, companion)
    assert [run.key for run in paired.scheduler.failed] == [leader.key, companion]


def test_the_run_of_a_dead_node_restarts_after_its_lease_expires(tune: Tune, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that if a node dies, its run is executed again as soon as the run's lease has expired."""
    monkeypatch.setattr(scheduler, "STATUS_POLL_INTERVAL_S", 0.0)
    first = tune.ask()
    tune.on_disk[first.key] = "running"
    tune.end_attempt(first, None)
    others = [tune.ask(), tune.ask()]
    assert first not in others
    for run in others:
        tune.end(run, "done")
    while isinstance(run := tune.ask(), PlannedRun):
        assert find_encoder_key(run.spec) != first.key
        tune.end(run, "done")
    assert run is None, "the lease has not expired yet"
    tune.on_disk[first.key] = "interrupted"
    assert tune.ask() == first
    tune.end_attempt(first, "done")
    assert find_encoder_key(tune.ask().spec) == first.key
    assert (tune.scheduler.failed, tune.retries.given_up) == ([], [])


@pytest.mark.parametrize("left", ["failed", "interrupted", "missing"])
def test_a_run_gets_all_its_attempts_and_no_more(tune: Tune, monkeypatch: pytest.MonkeyPatch, left: RunStatus) -> None:
    """Check that a run is retried until no attempt is left, and is then reported as failed."""
    monkeypatch.setattr(scheduler, "STATUS_POLL_INTERVAL_S", 0.0)
    first = tune.ask()
    tune.on_disk[first.key] = left
    for _ in range(3):
        tune.end_attempt(first, None)
        assert tune.ask() == first
    tune.end(first, None)
    tune.on_disk[first.key] = left
    assert tune.ask() != first
    assert tune.scheduler.failed == [first]
    assert tune.retries.given_up == [first.key]


def test_a_run_that_failed_in_another_sweep_is_not_repeated(tune: Tune, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a run that failed in another sweep is not repeated in this one."""
    monkeypatch.setattr(scheduler, "STATUS_POLL_INTERVAL_S", 0.0)
    theirs = tune.ask()
    tune.end_attempt(theirs, scheduler.RUNNING_ELSEWHERE)
    tune.on_disk[theirs.key] = "failed"
    assert tune.ask() != theirs
    assert tune.scheduler.failed == [theirs]


def test_a_slurm_job_is_requeued_only_for_a_node_that_it_needs(
    tune: Tune, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(scheduler, "NODE_POLL_INTERVAL_S", 0.0)
    monkeypatch.setenv("HARNESS_REQUEUE_FILE", str(tmp_path / "requeue"))
    for nodes, is_requeued in (({"small": {"CPU": 1.0}}, False), ({}, True)):
        tune.nodes = nodes
        tune.ask()
        assert (tmp_path / "requeue").exists() == is_requeued


def test_a_run_that_fits_on_no_node_waits_for_one(
    planned: Planning, two_cells: ExpandedTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run that fits on no node waits while others run, is reported once, and starts on a new node."""
    monkeypatch.setattr(scheduler, "NODE_POLL_INTERVAL_S", 0.0)
    plan = planned(two_cells)
    tune = Tune(plan, {key for key, subject in plan.encoders.items() if subject.kind == "random"})
    pair = Resources(workers=2, cpus=1, gpu=0.0)
    large = next(run for run in plan.missing if run.kind == "pretrain")
    tune.scheduler._demands[large.key] = pair
    tune.on_disk = dict.fromkeys(tune.runs, "running")
    tune.nodes = {"small": {"CPU": 1.0}}
    second = tune.ask()
    assert (second.kind, second == large) == ("pretrain", False), (
        "the second pretraining must start before the large one, which waits"
    )
    tune.nodes = {"other": {"CPU": 1.0}}
    assert tune.ask() != large
    tune.nodes = {}
    assert tune.ask() is None
    assert len([line for line in tune.said if "2 workers of 1 CPU each" in line]) == 1
    assert "Ray's nodes: 1 gone, 1 new, 1 living" in tune.said
    tune.nodes = {"large": {"CPU": 2.0}}
    assert tune.ask() == large
    assert tune.answers[-1]["one_node"]


def test_no_run_starts_after_a_requested_stop(tune: Tune) -> None:
    """Check that no run starts after a requested stop, and that stopped runs do not count as failed."""
    first, second = tune.ask(), tune.ask()
    tune.scheduler.close()
    assert tune.ask() is None
    tune.end(first, scheduler.STOPPED)
    assert tune.ask() is None
    tune.end(second, "done")
    assert tune.ask() == Searcher.FINISHED
    assert (tune.scheduler.failed, tune.scheduler.skipped) == ([], [])


def test_numbers_are_announced_while_runs_remain(planned: Planning, two_cells: ExpandedTable) -> None:
    plan, announced = planned(two_cells), list[PlannedRun]()
    tune = Tune(plan, satisfied_dependencies(plan))
    tune.scheduler.on_result = lambda: announced.append(tune.started[-1])
    while (run := tune.ask()) != Searcher.FINISHED:
        tune.end(run, "done")
    assert announced == [run for run in plan.runs if run.kind == "linear"][:-1]
