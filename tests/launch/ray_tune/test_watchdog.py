"""Check that hung processes are killed in every phase, and that waiting or slow processes are not."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from harness.config.expansion.table_spec import TableSpec
from harness.core.files import pid_namespace_id
from harness.core.lease import LEASE_FILE, LeaseOwner, _process_start_time, write_lease
from harness.execution import run_observer
from harness.execution.context import RunContext
from harness.execution.progress_file import RunProgress
from harness.launch.driver import TrialSetup
from harness.planning.gpus import Resources
from harness.planning.plan import Plan, PlannedRun
from harness.tracking.attempts import Attempt
from harness.training.loop import TrainingProgress
from tests.support.processes import Child

pytest.importorskip("ray.tune")
from harness.launch.driver import register_process
from harness.launch.native_output import STACK_SIGNAL
from harness.launch.ray_cluster import connect_to_ray
from harness.launch.ray_tune import watchdog
from harness.launch.ray_tune.watchdog import POLL_INTERVAL_S, Watchdog, signal_processes

MINUTE = 1 / 60  # all times are in hours


class WatchedTrial:
    """A trial with two ranks in simulated time. This process plays both ranks, and only records their signals."""

    def __init__(self, runs: list[PlannedRun], setup: TrialSetup, hold_run: Callable[[str], Attempt]) -> None:
        self.runs = runs
        self.setup = setup
        self.signals = list[tuple[int, int]]()  # the number of processes, and the signal
        self.watchdog = Watchdog(setup, print)
        self.watchdog.watch_trial("trial", "a run", runs, Resources(workers=2, cpus=1, gpu=1.0))
        self._hold = hold_run
        self._leases = list[Path]()
        self._now_s = 0.0

    def get_resources(self) -> None:
        for rank in (None, 0, 1):
            register_process(self.setup, "trial", rank)

    def begin(self, renews_lease: bool = True) -> None:
        self.get_resources()
        for run in self.runs:
            attempt = self._hold(run.key)
            attempt.release()  # only `wait` renews the lease
            write_lease(attempt.folder)
            if renews_lease:
                self._leases.append(attempt.folder / LEASE_FILE)

    def find_folder(self, place: int = 0) -> Path:
        return self.setup.context.runs_folder.attempt_folder(self.runs[place].key)

    def report(self, done: int, place: int = 0, updates_per_s: float = 1.0) -> None:
        progress = RunProgress(done, 100, updates_per_s, 0.0, 0.0, steady_updates_per_s=updates_per_s)
        (self.find_folder(place) / "progress.json").write_text(json.dumps(asdict(progress)))

    def survives(self, hours: float) -> bool:
        """Let time pass, and return whether no process was ever sent a signal."""
        for _ in range(round(hours * 3600 / POLL_INTERVAL_S)):
            self._now_s += POLL_INTERVAL_S
            for lease in self._leases:
                os.utime(lease, (self._now_s, self._now_s))
            self.watchdog.poll()
        return not self.signals


Watching = Callable[..., WatchedTrial]


@pytest.fixture
def plan(plan_tables: Callable[..., Plan], two_cells: TableSpec) -> Plan:
    return plan_tables(two_cells)


@pytest.fixture
def watch(
    run_context: RunContext, tmp_path: Path, hold_run: Callable[[str], Attempt], monkeypatch: pytest.MonkeyPatch
) -> Watching:
    def make(*runs: PlannedRun) -> WatchedTrial:
        trial = WatchedTrial(list(runs), TrialSetup(run_context, tmp_path, {}), hold_run)
        monkeypatch.setattr(watchdog, "STACK_WRITING_S", 0.0)
        monkeypatch.setattr(watchdog, "signal_processes", lambda own, number: trial.signals.append((len(own), number)))
        return trial

    return make


@pytest.fixture
def trial(watch: Watching, plan: Plan) -> WatchedTrial:
    return watch(next(run for run in plan.runs if run.spec.is_pretraining))


def test_a_run_may_wait_for_resources_but_not_hang_while_it_starts(trial: WatchedTrial) -> None:
    assert trial.survives(5)
    trial.get_resources()
    assert trial.survives(30 * MINUTE)
    assert not trial.survives(MINUTE)
    assert trial.signals == [(2, STACK_SIGNAL), (3, signal.SIGKILL)], "both ranks log their stacks before any dies"
    assert trial.watchdog.release("trial"), "the searcher must not take the kill for a crash"


def test_the_lease_of_another_process_is_not_taken_for_a_start(
    trial: WatchedTrial, hold_run: Callable[[str], Attempt]
) -> None:
    earlier = replace(LeaseOwner.this_process(), began="earlier")
    (hold_run(trial.runs[0].key).folder / LEASE_FILE).write_text(json.dumps(asdict(earlier)))
    trial.get_resources()
    assert trial.survives(30 * MINUTE)
    assert not trial.survives(MINUTE)


@pytest.mark.parametrize("inherited_steps", [None, 10], ids=["new", "resumed"])
def test_the_first_step_may_compile_for_two_hours(trial: WatchedTrial, inherited_steps: int | None) -> None:
    trial.begin()
    if inherited_steps:
        trial.report(inherited_steps)
    assert trial.survives(2)
    assert not trial.survives(2 * MINUTE)


@pytest.mark.parametrize(("done", "updates_per_s", "hours"), [(12, 1.0, 1), (12, 1 / 36, 4), (100, 1.0, 2)])
def test_a_run_that_stalls_in_training_or_scoring_is_killed(
    trial: WatchedTrial, done: int, updates_per_s: float, hours: int
) -> None:
    trial.begin()
    for step in (10, 11):
        trial.report(step)
        assert trial.survives(0.9)
    trial.report(done, updates_per_s=updates_per_s)
    assert trial.survives(hours)
    assert not trial.survives(2 * MINUTE)


def test_a_slow_compilation_is_not_taken_for_the_usual_time_of_a_step(trial: WatchedTrial) -> None:
    trial.begin()
    observer = run_observer.RunObserver(trial.find_folder(), lambda: None)
    observer.progress(TrainingProgress(done=1, total=100, seconds=300.0, resumed_at=0))
    assert trial.survives(2)
    assert not trial.survives(2 * MINUTE)


def test_a_copy_may_take_as_long_as_it_advances(trial: WatchedTrial, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_observer, "COPY_TIME_INTERVAL_S", 0.0)
    trial.begin()
    observer = run_observer.RunObserver(trial.find_folder(), lambda: None)
    for _ in range(5):
        observer.report_copying()
        assert trial.survives(1.5)
    assert not trial.survives(1)


def test_the_rest_of_a_diverged_probes_group_may_continue(watch: Watching, plan: Plan) -> None:
    trial = watch(*[run for run in plan.runs if run.kind == "linear"][:2])
    trial.begin()
    for step in range(1, 5):
        trial.report(step, place=1)
        assert trial.survives(0.9)


def test_a_run_without_steps_gets_a_multiple_of_its_predicted_time(
    watch: Watching, trial: WatchedTrial, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Scoring a finished run again takes no lease, and writes no progress."""
    monkeypatch.setattr(watchdog, "predict_run_hours", lambda *_: 0.5)
    rescoring = watch(replace(trial.runs[0], only_rescores=True))
    rescoring.get_resources()
    assert rescoring.survives(5)
    assert not rescoring.survives(2 * MINUTE)


def test_a_compile_check_gets_two_hours_for_each_configuration(trial: WatchedTrial) -> None:
    trial.watchdog.watch_compile_check("check")
    assert trial.survives(5)
    register_process(trial.setup, "check", rank=0)
    assert trial.survives(2)
    assert not trial.survives(2 * MINUTE)


def test_a_process_that_does_not_renew_its_lease_is_killed(trial: WatchedTrial) -> None:
    trial.begin(renews_lease=False)
    assert trial.survives(15 * MINUTE)
    os.utime(trial.find_folder() / LEASE_FILE, (1, 1))
    assert trial.survives(15 * MINUTE)
    assert not trial.survives(MINUTE)


def test_a_death_after_a_long_silence_may_be_a_timeout_of_nccl(trial: WatchedTrial) -> None:
    trial.begin()
    trial.report(10)
    assert trial.survives(2 * MINUTE)
    assert not trial.watchdog.may_have_timed_out("trial")
    assert trial.survives(12 * MINUTE)
    assert trial.watchdog.may_have_timed_out("trial")


def test_a_process_that_tune_reuses_is_not_killed_for_its_earlier_trial(trial: WatchedTrial) -> None:
    trial.begin()
    assert not trial.watchdog.release("trial")
    assert trial.survives(5)


def test_a_frozen_process_can_be_killed() -> None:
    with Child([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        owner = LeaseOwner("here", process.pid, _process_start_time(process.pid), pid_namespace_id())
        replace(owner, began="1").send_signal(signal.SIGKILL)
        replace(owner, space="another machine").send_signal(signal.SIGKILL)
        assert process.poll() is None
        owner.send_signal(signal.SIGKILL)
        assert process.wait(60) == -signal.SIGKILL


@pytest.mark.ray
def test_ray_ends_a_frozen_process_on_its_node() -> None:
    with connect_to_ray(None), Child([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        owner = replace(LeaseOwner.this_process(), pid=process.pid, began=_process_start_time(process.pid))
        signal_processes([owner], signal.SIGKILL)
        assert process.wait(60) == -signal.SIGKILL
