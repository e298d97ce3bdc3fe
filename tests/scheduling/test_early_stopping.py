"""Test which trainings of a search are stopped, with measurements that the tests write themselves."""

from __future__ import annotations

import json
import random
import shutil
import time
import uuid
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

pytest.importorskip("ray.tune")

from harness.cli import main
from harness.config.expand import expand_table
from harness.config.search import SearchConfig, list_rung_updates
from harness.config.search_state import stopped_trainings_path
from harness.execution.run_observer import RunObserver
from harness.planning.plan import Plan
from harness.scheduling.demand import ResourceDemand
from harness.scheduling.early_stopping import make_early_stoppers
from harness.scheduling.retries import RetryCounter
from harness.scheduling.scheduler import STOPPED, Scheduler
from harness.scheduling.search_algorithms import read_accuracies
from harness.specs.base import RunSpec
from harness.specs.datasets import MANIFEST
from harness.specs.run_key import run_key
from harness.study.study import Study
from harness.tracking.attempt import must_start_again
from harness.tracking.inputs import read_inputs
from harness.tracking.metric_log import MetricLog
from harness.tracking.record import Record
from harness.tracking.runs_folder import STOPPED_EARLY_FILE, RunsFolder
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec
from tests.support.sweeps import declare

TRIALS = 12
UPDATES = [*range(41, 405, 41), 405]  # after these updates, the trainings of the tests report their accuracy
SCORES = np.random.RandomState(0).uniform(20, 90, (TRIALS, len(UPDATES)))


class Driver:
    """A sweep of a search with the real scheduler, whose trainings report SCORES instead of training."""

    def __init__(self, planned: Callable[..., Plan], runs: RunsFolder, write: Callable[..., Record]) -> None:
        self.planned, self.runs, self.write = planned, runs, write
        self.said: list[str] = []
        self.scores = SCORES
        self.ends: dict[str, str] = {}  # the states of the runs that end before their first measurement

    def declare(self, *options: str) -> None:
        over = ["--over", "optimizer.base_lr=log:0.01:1", "--trials", str(TRIALS)]
        declare(["search", "byol_r50_300ep", *over, "--name", "mine", *options])
        self.keys = [
            replicate.encoder_key for replicate in expand_table("mine", "laptop").replicates if replicate.pretraining
        ]

    def start(self, places: int = 1, others: tuple[str, ...] = ()) -> None:
        """Start the sweep, or start it again as after a crash of its driver."""
        (expansion,) = Study("mine").selection.expansions
        listed = (replace(expansion.experiment, name=name, search=None) for name in others)
        self.plan = plan = self.planned(expansion, *(replace(expansion, experiment=one) for one in listed))
        (self.search,) = make_early_stoppers(plan, self.runs, self.said.append)
        self.running: dict[str, dict[str, Any]] = {}
        self.scheduler = Scheduler(
            plan.missing,
            plan.keys() - {run.key for run in plan.missing},
            lambda _: "interrupted",
            dict.fromkeys(plan.specs, ResourceDemand(workers=1, cpus=1, gpu=0.0)),
            lambda: {"node": {"CPU": float(places)}},
            RetryCounter(self.runs),
            pytest.fail,
        )
        self.scheduler.early_stoppers = [self.search]

    def work(self, seed: int = 0, attempts: int = 1000) -> None:
        """Let attempts end in a random order, until the sweep is complete."""
        order = random.Random(seed)
        for _ in range(attempts):
            while isinstance(config := self.scheduler.suggest(trial := uuid.uuid4().hex), dict):
                self.running[trial] = config
            if not self.running:
                assert self.scheduler.is_complete
                return
            trial = order.choice(list(self.running))
            self.scheduler.on_trial_complete(trial, {"state": self._attempt(self.running.pop(trial))})

    def _attempt(self, config: dict[str, Any]) -> str:
        key, spec = config["key"], self.plan.specs[config["key"]]
        assert isinstance(spec, RunSpec)
        inputs, earlier = read_inputs(self.runs, spec), self.runs.read(key)
        if earlier is not None and must_start_again(earlier, inputs):
            shutil.rmtree(self.runs.run_folder(key))
        if key in self.keys and key not in self.ends:
            self.write(spec, "running", inputs=inputs)
            observer = RunObserver(self.runs.attempt_folder(key), lambda: None, rung_update=config["rung_update"])
            for update, score in list(zip(UPDATES, self.scores[self.keys.index(key)], strict=True))[self.made(key) :]:
                observer.report(update - 1, {"pretrain.loss": 1.0})
                assert not observer.stopping()
                observer.report(update, {"pretrain.knn_valid": score, "pretrain.knn_valid_top5": 100 - score})
                if observer.stopping():
                    return STOPPED
        return self.write(spec, self.ends.get(key, "done"), inputs=inputs).state

    def made(self, key: str) -> int:
        """Return how many tenths of its updates a training has made."""
        return len(MetricLog(self.runs.attempt_folder(key) / "spool.jsonl").read()) // 2

    def tenths(self) -> list[int]:
        return [self.made(key) for key in self.keys]


@pytest.fixture
def driver(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    planned: Callable[..., Plan],
    runs: RunsFolder,
    write: Callable[..., Record],
) -> Driver:
    monkeypatch.setenv("HARNESS_ROOT", str(CHECKOUT))
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    return Driver(planned, runs, write)


def asha(scores: np.ndarray) -> list[int]:
    """Return after how many tenths each training ends, if it must be in the best quarter of the earlier ones."""
    known: dict[int, list[float]] = {2: [], 6: []}

    def end(own: np.ndarray) -> int:
        for tenth, earlier in known.items():
            earlier.append(own[tenth - 1])
            if len(earlier) > 1 and earlier[-1] < np.percentile(earlier[:-1], 75):
                return tenth
        return 10

    return [end(own) for own in scores]


@pytest.mark.variants
@pytest.mark.parametrize(("places", "crashes"), [(1, 0), (TRIALS, 0), (5, 4)])
def test_only_the_best_quarter_continues(driver: Driver, places: int, crashes: int) -> None:
    """Check the decisions against ASHA's rule, whatever the order in which trainings arrive, and despite crashes."""
    driver.declare()
    for crash in range(crashes):
        driver.start(places)
        driver.work(crash, attempts=3)
        stopped_trainings_path("mine", "laptop").unlink(missing_ok=True)
    driver.start(places)
    driver.work()
    expected = asha(SCORES)
    assert set(expected) == {2, 6, 10}
    assert driver.tenths() == expected
    assert driver.search.describe_rungs() == [
        f"mine, rung at 20%: {TRIALS} compared, {TRIALS - expected.count(2)} continued",
        f"mine, rung at 60%: {TRIALS - expected.count(2)} compared, {expected.count(10)} continued",
    ]


def test_a_method_is_only_compared_with_itself(driver: Driver) -> None:
    """Check that a method whose accuracies are all below the other's is stopped as if alone, despite a crash."""
    slow = (100 - SCORES) / 10
    driver.scores = np.stack([SCORES, slow], axis=1).reshape(2 * TRIALS, -1)
    driver.declare("--method", "simclr")
    for attempts in (9, 1000):
        driver.start(5)
        driver.work(attempts=attempts)
    assert (driver.tenths()[::2], driver.tenths()[1::2]) == (asha(SCORES), asha(slow))


def test_another_metric(driver: Driver) -> None:
    """Check that `--metric` chooses the accuracy by which trainings are compared."""
    driver.declare("--metric", "knn.valid.top5")
    driver.start()
    driver.work()
    assert driver.tenths() == asha(100 - SCORES) != asha(SCORES)


def test_nothing_waits_for_trainings_that_have_ended(driver: Driver) -> None:
    """Check that later trials are judged if earlier ones fail, diverge, or finish without measurements."""
    driver.declare()
    driver.ends = dict(zip(driver.keys, ("failed", "diverged", "done"), strict=False))
    driver.start(TRIALS)
    driver.work()
    assert driver.tenths() == [0, 0, 0, *asha(SCORES[3:])]


@pytest.mark.slow
def test_stopped_trainings_are_written_down(driver: Driver, capsys: pytest.CaptureFixture[str]) -> None:
    """Check that stopped trainings and their evaluations leave the plan, and that the table says at which update."""
    driver.declare()
    driver.start()
    driver.work()
    stopped = {key: UPDATES[end - 1] for key, end in zip(driver.keys, asha(SCORES), strict=True) if end < 10}
    after = expand_table("mine", "laptop")
    assert after.stopped_trainings == stopped
    assert len(driver.said) == len(stopped)
    assert {
        key for key in driver.keys if (driver.runs.attempt_folder(key) / STOPPED_EARLY_FILE).exists()
    } == stopped.keys()
    assert replace(after, stopped_trainings={}).runs().keys() - after.runs().keys() == driver.scheduler.dropped
    assert len(driver.scheduler.dropped) == 2 * len(stopped)
    capsys.readouterr()
    assert main(["report", "mine"]) == 0
    assert capsys.readouterr().out.count("| 82 ") == asha(SCORES).count(2)


@pytest.mark.slow
@pytest.mark.parametrize("trained_by_another_table", [False, True])
def test_a_search_is_judged_again_on_replaced_images(
    driver: Driver, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trained_by_another_table: bool
) -> None:
    """Check that no accuracy or decision outlives the dataset, even if another table has begun the trainings again."""
    driver.runs.datasets = shutil.copytree(data, tmp_path / "data")
    monkeypatch.setenv("HARNESS_DATA", str(tmp_path / "data"))
    driver.declare()
    driver.start()
    driver.work()
    assert len(Study("mine").selection.expansions[0].stopped_trainings) == TRIALS - asha(SCORES).count(10)

    path = tmp_path / "data" / "digits" / MANIFEST
    manifest = json.loads(path.read_text())
    manifest["lists"]["train"]["sha256"] = "0" * 64
    path.write_text(json.dumps(manifest))
    driver.scores = 100 - SCORES
    if trained_by_another_table:
        for replicate in expand_table("mine", "laptop").replicates:
            if spec := replicate.pretraining:
                shutil.rmtree(driver.runs.run_folder(replicate.encoder_key))
                driver.write(spec, "running", inputs=read_inputs(driver.runs, spec))
    driver.start()
    assert {run.key for run in driver.plan.missing} >= set(driver.keys)
    assert not Study("mine").selection.expansions[0].stopped_trainings
    driver.work(attempts=4)
    driver.start()
    driver.work()
    expected = asha(100 - SCORES)
    assert driver.tenths() == expected != asha(SCORES)
    stopped = {key: UPDATES[end - 1] for key, end in zip(driver.keys, expected, strict=True) if end < 10}
    assert Study("mine").selection.expansions[0].stopped_trainings == stopped


@pytest.mark.slow
def test_trainings_of_other_tables_go_on(driver: Driver) -> None:
    """Check that a training is not stopped if another table of the same plan needs it."""
    driver.declare()
    driver.start(others=("other",))
    driver.work()
    assert driver.tenths() == [10] * TRIALS


@pytest.mark.slow
def test_a_budget_of_wall_time(driver: Driver) -> None:
    """Check that time adds up over crashes, that begun trainings end, and that more time lets the others begin."""
    driver.declare("--budget-hours", "3")
    for _ in range(2):
        driver.start()
        driver.work(attempts=2)
        assert 0 not in expand_table("mine", "laptop").stopped_trainings.values()
        driver.search.check_time_budget(time.monotonic() + 2 * 3600)
    driver.work()
    assert driver.tenths() == [*asha(SCORES[:2]), *[0] * (TRIALS - 2)]
    declare(["search", "mine", "--budget-hours", "9"])
    driver.start()
    driver.work()
    assert driver.tenths() == asha(SCORES)


@pytest.mark.slow
def test_a_budget_of_wall_time_leaves_no_half_trial(driver: Driver) -> None:
    """Check that the second recipe of a trial is still trained if the time ends after the first has begun."""
    driver.scores = np.repeat(SCORES, 2, axis=0)
    driver.declare("--budget-hours", "1", "--method", "simclr_r50_300ep", "--scheduler", "none")
    driver.start()
    driver.work(attempts=3)
    driver.search.check_time_budget(time.monotonic() + 2 * 3600)
    driver.work()
    assert driver.tenths() == [10] * 4 + [0] * (2 * TRIALS - 4)


@pytest.mark.slow
def test_a_trial_that_was_stopped_early_has_begun(driver: Driver) -> None:
    """Check that the second method gets a trial if the time ends just after the first was stopped in it."""
    driver.scores = np.repeat(np.sort(SCORES, axis=0)[::-1], 2, axis=0)
    driver.declare("--budget-hours", "1", "--method", "simclr")
    driver.start()
    while not driver.search.has_stopped(driver.keys[2]):
        assert not driver.scheduler.is_complete
        driver.work(attempts=1)
    assert driver.tenths()[3] == 0
    driver.search.check_time_budget(time.monotonic() + 2 * 3600)
    driver.work()
    assert driver.tenths() == [10, 10, 2, 2] + [0] * (2 * TRIALS - 4)


def test_a_shared_training_does_not_begin_every_trial(driver: Driver) -> None:
    """Check that the time also ends if the first recipe ignores the setting, so that all trials share its training."""
    options = ["--over", "objective.tau_base=0.9,0.95,0.99", "--budget-hours", "1", "--scheduler", "none"]
    declare(["search", "simclr_r50_300ep", "--method", "byol_r50_300ep", "--shared", *options, "--name", "mine"])
    replicates = expand_table("mine", "laptop").replicates
    driver.keys = list(dict.fromkeys(replicate.encoder_key for replicate in replicates if replicate.pretraining))
    driver.start()
    driver.work(attempts=1)
    driver.search.check_time_budget(time.monotonic() + 2 * 3600)
    driver.work()
    assert driver.tenths() == [10, 10, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("scheduler", ["median", "none"])
def test_other_schedulers(scheduler: str, driver: Driver) -> None:
    """Check that the median rule stops a training that is worse than most of at least three, and `none` stops none."""
    driver.declare("--scheduler", scheduler)
    driver.start(4)
    driver.work()
    if scheduler == "none":
        assert driver.tenths() == [10] * TRIALS
    else:
        worse = [trial >= 3 and SCORES[trial, 1] < np.median(SCORES[:trial, 1]) for trial in range(TRIALS)]
        assert any(worse)
        assert [end == 2 for end in driver.tenths()] == worse


def test_the_accuracy_before_the_training_is_no_score(runs: RunsFolder) -> None:
    """Check that a training that diverges at once does not get the score of its initial weights, at any rung."""
    spec, search = pretrain_spec(BYOL), SearchConfig(over={"optimizer.base_lr": "log:0.01:1"}, trials=4)
    MetricLog(runs.attempt_folder(run_key(spec)) / "spool.jsonl").append(0, {"pretrain.knn_valid": 97.0})
    assert read_accuracies(runs, spec, search) == []
    assert min(list_rung_updates(2, search)) == 1
