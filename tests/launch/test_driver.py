"""Check that runs that cannot finish do not block a sweep, and that a sweep starts its trials quickly."""

from __future__ import annotations

import errno
import json
import os
import signal
import threading
import time
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.core.lease import read_lease
from harness.launch.plan import Plan
from harness.launch.site import Site
from harness.specs.base import find_encoder_key
from harness.tracking.runs_folder import RunsFolder, last_attempt_folder

pytest.importorskip("ray.tune")
from ray import cloudpickle, tune
from ray.tune.experiment import Trial
from ray.tune.search import Searcher

from harness.execution.context import RunContext
from harness.launch import driver, driver_base, ray_cluster, retries, watchdog
from harness.launch.driver import execute_plan
from harness.launch.driver_base import DriverOutcome
from harness.launch.scheduler import Scheduler
from harness.tracking.attempt import Attempt, begin_attempt
from harness.tracking.record import Record

pytestmark = pytest.mark.ray


class Killer(threading.Thread):
    """A thread that kills each process that begins to execute a given run, as if the run had crashed it."""

    def __init__(self, folder: Path) -> None:
        super().__init__(daemon=True)
        self._folder, self.over, self.killed = folder, threading.Event(), set[int]()

    def run(self) -> None:
        while not self.over.wait(0.05):
            owner = read_lease(last_attempt_folder(self._folder))
            if owner is not None and owner.pid not in (*self.killed, os.getpid()):
                self.killed.add(owner.pid)
                os.kill(owner.pid, signal.SIGKILL)


def lines(folder: Path) -> list[dict[str, object]]:
    """Return the recorded attempts of a run."""
    return [json.loads(line) for line in (folder / "attempts.jsonl").read_text().splitlines()]


def test_an_unreadable_status_is_read_again_later(
    runs: RunsFolder, planned: Callable[..., Plan], two_cells: ExpandedTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run whose status cannot be read counts as running and is checked again later."""
    monkeypatch.setattr(
        driver_base, "read_status", Mock(side_effect=[OSError(errno.ESTALE, "Stale file handle"), "done"])
    )
    run = planned(two_cells).runs[0]
    assert [driver_base.poll_status(runs, run) for _ in range(2)] == ["running", "done"]


@pytest.fixture
def driven(
    tmp_path: Path, planned: Callable[..., Plan], two_cells: ExpandedTable, monkeypatch: pytest.MonkeyPatch
) -> Callable[[Callable[[Scheduler], None]], DriverOutcome]:
    """Return a function `drive(tune)`, which runs a sweep on failing storage and calls `tune` instead of Ray Tune."""
    nodes = {"node": {"CPU": 4.0}}
    monkeypatch.setattr(driver, "connect_and_check_nodes", lambda _: nullcontext([*nodes.values()]))
    monkeypatch.setattr("harness.launch.nodes.alive_nodes", lambda: nodes)
    monkeypatch.setattr("harness.launch.nodes.draining_nodes", set)
    monkeypatch.setattr(driver, "head_liveness_check", lambda: lambda: True)
    monkeypatch.setattr(driver_base, "read_status", Mock(side_effect=OSError(errno.ESTALE, "Stale file handle")))

    def drive(tune: Callable[[Scheduler], None]) -> DriverOutcome:
        monkeypatch.setattr(driver, "_run_tuner", lambda scheduler, *_: tune(scheduler))
        return execute_plan(planned(two_cells), Site(home=tmp_path, data=tmp_path, tracking_uri=""), lambda _: None)

    return drive


def finish(scheduler: Scheduler) -> None:
    """Take each run from the scheduler and report it as done."""
    cloudpickle.dumps(scheduler)  # as Tune does when it starts
    while scheduler.suggest("trial") != Searcher.FINISHED:
        scheduler.on_trial_complete("trial", {"state": "done"})


def test_a_finished_sweep_succeeds_despite_storage_errors(driven: Callable[..., DriverOutcome]) -> None:
    """Check that a sweep succeeds if all of its runs were reported as done, even if storage fails afterwards."""
    outcome = driven(finish)
    assert (outcome.failed, outcome.skipped) == ((), ())


def test_nothing_is_written_into_a_run_that_cannot_be_read(
    driven: Callable[..., DriverOutcome], runs: RunsFolder, two_cells: ExpandedTable
) -> None:
    """Check that nothing is written into the folder of a run whose record is unreadable."""
    folder = runs.attempt_folder(two_cells.replicates[0].encoder_key)
    folder.mkdir(parents=True)
    (folder / "record.json").write_text("{")
    driven(finish)
    assert [path.name for path in folder.iterdir()] == ["record.json"]


def test_an_interrupted_sweep_raises_an_error(driven: Callable[..., DriverOutcome]) -> None:
    """Check that a sweep raises KeyboardInterrupt if Ray Tune returns before all runs have ended."""

    def stop_early(scheduler: Scheduler) -> None:
        assert isinstance(scheduler.suggest("trial"), dict)
        scheduler.on_trial_complete("trial", {"state": "done"})

    with pytest.raises(KeyboardInterrupt):
        driven(stop_early)


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_runs_that_always_fail(
    tmp_path: Path,
    data: Path,
    runs: RunsFolder,
    planned: Callable[..., Plan],
    two_cells: ExpandedTable,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check a sweep in which one run kills its worker, one always raises an error, and one succeeds."""
    monkeypatch.setattr(retries, "LOST_WORKER_RETRIES", 1)
    monkeypatch.setattr(retries, "ERROR_RETRIES", 1)
    plan = planned(two_cells)
    poison, raising = (run for run in plan.runs if run.kind == "pretrain")
    runs.attempt_folder(raising.key).mkdir(parents=True)
    (runs.attempt_folder(raising.key) / "spool.jsonl").mkdir()  # makes the run fail, because it cannot write this file
    began_unix_s = time.time()
    site, said = Site(home=tmp_path, data=data, tracking_uri=""), list[str]()
    killer = Killer(runs.attempt_folder(poison.key))
    killer.start()
    outcome = execute_plan(plan, site, said.append)
    killer.over.set()

    assert {run.key for run in outcome.failed} == {poison.key, raising.key}
    assert {find_encoder_key(run.spec) for run in outcome.skipped} == {poison.key, raising.key}
    (untrained,) = (run for run in plan.runs if run not in (*outcome.failed, *outcome.skipped))
    states = {key: (record and record.state) for key in runs.keys() for record in [runs.read(key)]}  # noqa: SIM118
    assert states == {untrained.key: "done", poison.key: "failed", raising.key: "failed"}
    assert len(killer.killed) == 2
    died, raised = lines(runs.run_folder(poison.key)), lines(runs.run_folder(raising.key))
    assert [line["fault"] for line in (*died, *raised)] == ["node or worker"] * 2 + ["run"] * 2
    assert "its process died" in outcome.reasons[poison.key]
    assert "IsADirectoryError" in outcome.reasons[raising.key]
    assert all("(attempt 2; see attempts.jsonl)" in reason for reason in outcome.reasons.values())
    record = runs.read(poison.key)
    assert record is not None
    assert record.error == outcome.reasons[poison.key]
    assert began_unix_s <= float(str(died[0]["time_unix_s"])) <= time.time()
    assert not list((tmp_path / "ray").iterdir()), "Ray's temporary files must be deleted"


@pytest.mark.parametrize(
    ("seeds", "cores", "workers"),
    [pytest.param(1, 2, 1, marks=pytest.mark.slow), pytest.param(4, 4, 2, marks=pytest.mark.soak)],
)
@pytest.mark.timeout(1200)
def test_trials_start_together_and_reuse_processes(
    seeds: int,
    cores: int,
    workers: int,
    tmp_path: Path,
    runs: RunsFolder,
    planned: Callable[..., Plan],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that Tune starts several trials at once, and reuses processes even if other runs have two workers."""
    pending = list[int]()

    def trial_without_training(config: dict[str, Any], context: RunContext, scratch: str) -> None:
        key, began = config["key"], time.time()
        record = Record(
            key=key,
            kind="pretrain",
            state="running",
            spec={},
            commit="",
            environment={"pid": os.getpid()},
            started_unix_s=began,
        )
        attempt = begin_attempt(RunsFolder(Path(context.runs)), key, lambda _: record)
        assert isinstance(attempt, Attempt)
        attempt.end(record.with_end("done", time.time()))
        attempt.release()
        tune.report({"state": "done"})

    def count(_self: object, iteration: int, trials: list[Trial], **_info: object) -> None:
        pending.append(sum(trial.status == "PENDING" for trial in trials))

    monkeypatch.delenv("TUNE_MAX_PENDING_TRIALS_PG", raising=False)
    monkeypatch.setattr(watchdog.Watchdog, "on_step_begin", count)
    monkeypatch.setattr(driver, "_trainable", trial_without_training)
    monkeypatch.setattr(ray_cluster, "usable_cores", lambda: cores)
    plan = planned(expand_table("5b", "laptop", seeds=seeds))
    outcome = execute_plan(plan, Site(home=tmp_path, data=tmp_path, tracking_uri="", workers=workers), lambda _: None)
    assert (outcome.failed, outcome.skipped) == ((), ())
    assert max(pending) > 1
    pids = [record.environment["pid"] for run in plan.runs if run.kind == "linear" and (record := runs.read(run.key))]
    assert len(pids) == 9 * seeds
    assert len(set(pids)) < len(pids) / 2
