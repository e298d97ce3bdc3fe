"""Check what the searcher gives Ray Tune: order, retries, and early stopping. No Ray is started."""

import json
import math
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from harness import Study
from harness.config.expansion.expand import expand_table
from harness.core.errors import PROCESS_DIED
from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup
from harness.launch.queue import RunQueue
from harness.planning.gpus import Resources
from harness.planning.plan import Plan
from harness.specs.base import find_encoder_key
from harness.tracking.attempts import Attempt, begin_attempt, end_idle_run
from harness.tracking.early_stopping import ASHA_METRIC, ASHA_TENTHS
from harness.tracking.records import METRICS_FILE, Record, RunsFolder, RunState
from tests.support.messages import mentions

pytest.importorskip("ray.tune")
from ray.tune.search import Searcher

from harness.launch import ray_cluster
from harness.launch.ray_train import placement_groups
from harness.launch.ray_tune import searcher
from harness.launch.ray_tune.node_health import RETRIES

pytestmark = pytest.mark.usefixtures("without_placement_groups")
Planning = Callable[..., Plan]
NODE = {"CPU": 8.0, "GPU": 8.0}


def on_gpus(count: int) -> Resources:
    return Resources(workers=count, cpus=1, gpu=1.0, compiles=False)


class Handout:
    """Asks a searcher for trials as Tune does, on nodes that only report their resources."""

    def __init__(self, plan: Plan, widths: list[int], folder: Path, runs: RunsFolder, smoke_test: bool = False) -> None:
        self.queue = RunQueue(plan, runs)
        self.said = list[str]()
        self.keys = [run.key for run in plan.missing]
        resources = dict.fromkeys(self.keys, on_gpus(1)) | dict(zip(self.keys, map(on_gpus, widths), strict=False))
        self.setup = TrialSetup(RunContext(runs=str(runs.path), data="", commit="", smoke_test=smoke_test), folder, {})
        self.searcher = searcher.PlanSearcher(self.queue, resources, self.setup, self.said.append)
        self.configs: dict[str, dict[str, Any]] = {}
        self._trial_ids: dict[int, str] = {}

    def start(self) -> list[int]:
        """Return the places in the plan of all runs that are handed out now."""
        places = []
        while isinstance(config := self.searcher.suggest(trial_id := str(len(self.configs))), dict):
            self.configs[trial_id] = config
            places.append(self.keys.index(config["run"]["key"]))
            self._trial_ids[places[-1]] = trial_id
        return places

    def trial(self, place: int) -> SimpleNamespace:
        """Return a trial's id, and the part of its config that the worker gets."""
        return SimpleNamespace(trial_id=self._trial_ids[place], config=self.configs[self._trial_ids[place]]["run"])

    def report(self, place: int, state: str, **facts: object) -> None:
        self.searcher.on_trial_result(self._trial_ids[place], {"state": state, **facts})

    def end(self, place: int, state: str = "done", error: bool = False) -> None:
        self.report(place, state)
        self.searcher.on_trial_complete(self._trial_ids[place], error=error)

    def end_on(self, node: str, place: int, error: str = "") -> None:
        self.report(place, "failed" if error else "done", nodes=[node], error=error)
        self.searcher.on_trial_complete(self._trial_ids[place], error=bool(error))

    def measure(self, place: int, accuracy: float, tenths: int = ASHA_TENTHS) -> None:
        """Log a trial's kNN accuracy in a new attempt, and report the accuracy to Tune."""
        config = self.trial(place).config
        record = Record(
            key=config["key"], kind="", state="running", spec={}, commit="", environment={}, started_unix_s=0.0
        )
        attempt = begin_attempt(self.queue.store, record.key, lambda _: record)
        assert isinstance(attempt, Attempt)
        step = math.ceil(config["updates"] * tenths / 10)
        point = {"time_unix_ms": 0, "step": step, "metrics": {ASHA_METRIC: accuracy}}
        with (attempt.folder / METRICS_FILE).open("a") as log:
            print(json.dumps(point), file=log)
        attempt.release()
        self.report(place, "running", tenths=tenths, **{ASHA_METRIC: accuracy})

    def list_stopped(self) -> list[int]:
        return [place for place, key in enumerate(self.keys) if self.setup.stop_file(key).exists()]

    def list_avoided(self, place: int) -> list[str]:
        return self.trial(place).config["avoided_nodes"]


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> dict[str, dict[str, float]]:
    living = {"a": NODE, "b": NODE}
    monkeypatch.setattr(searcher, "list_nodes", living.copy)
    for module in (searcher, ray_cluster):
        monkeypatch.setattr(module, "name_hosts", lambda nodes: ", ".join(f"host-{node}" for node in nodes))
    monkeypatch.setattr(searcher, "NODE_POLL_INTERVAL_S", 0.0)
    return living


@pytest.fixture
def hand_out(plan_tables: Planning, runs: RunsFolder, tmp_path: Path, nodes: object) -> Callable[..., Handout]:
    """Return a function that queues pretrainings of Table 5b, one for each width."""

    def make(*widths: int, smoke_test: bool = False) -> Handout:
        plan = plan_tables(expand_table("5b", "laptop", seeds=3))
        pretrainings = tuple(run for run in plan.runs if run.spec.is_pretraining)[: len(widths)]
        return Handout(replace(plan, runs=pretrainings), list(widths), tmp_path, runs, smoke_test)

    return make


def test_no_narrow_run_takes_the_node_for_which_a_wide_one_waits(hand_out: Callable[..., Handout]) -> None:
    trials = hand_out(1, 1, 1, 1, 8, 1)
    assert trials.start() == [0, 1, 2, 3, 4]
    assert trials.trial(4).config["one_node"]
    trials.report(4, "interrupted")  # Ray Train gives up after a minute
    assert trials.start() == []
    trials.end(4, "interrupted")
    assert trials.start() == [4]


@pytest.mark.parametrize(
    ("sizes", "width", "on_one_node"),
    [((8, 8), 8, [True, True]), ((8, 8), 16, [False]), ((8, 4, 4), 8, [True, False]), ((8, 8, 7), 8, [True, True])],
)
def test_a_run_spans_nodes_only_if_their_gpus_would_stay_idle(
    hand_out: Callable[..., Handout],
    nodes: dict[str, dict[str, float]],
    sizes: tuple[int, ...],
    width: int,
    on_one_node: list[bool],
) -> None:
    nodes |= {name: {"CPU": size, "GPU": size} for name, size in zip("abc", sizes, strict=False)}
    trials = hand_out(width, width, width)
    assert [trials.trial(place).config["one_node"] for place in trials.start()] == on_one_node


def test_no_narrow_run_overtakes_a_wide_one(hand_out: Callable[..., Handout]) -> None:
    trials = hand_out(8, 1, 8, 1)
    trials.start()
    trials.report(0, "running")
    assert trials.start() == [1]
    trials.end(0)
    assert trials.start() == [2]
    assert trials.start() == [], "Ray has not yet found the GPUs of the wide run"
    trials.report(2, "running")
    assert trials.start() == [3]


def test_a_run_that_fits_on_no_node_waits_for_a_new_one(
    hand_out: Callable[..., Handout], nodes: dict[str, dict[str, float]]
) -> None:
    trials = hand_out(16, 8)
    del nodes["b"]
    assert trials.start() == [1]
    trials.end(1)
    assert trials.searcher.suggest("trial") is None
    nodes["c"] = NODE
    assert trials.start() == [0]
    assert mentions(trials.said[-1], 1, 2), "1 node is new, and 2 are in use"


@pytest.mark.parametrize(("width", "is_requeued"), [(8, False), (16, True)])
def test_a_slurm_job_is_requeued_only_for_a_node_that_it_needs(
    hand_out: Callable[..., Handout],
    nodes: dict[str, dict[str, float]],
    width: int,
    is_requeued: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("HARNESS_REQUEUE_FILE", str(tmp_path / "requeue"))
    trials = hand_out(width)
    trials.start()
    del nodes["b"]
    trials.start()
    assert (tmp_path / "requeue").exists() == is_requeued


def leave_checkpoint(attempt: Attempt, update: int) -> None:
    """End an attempt that has saved a checkpoint at this step."""
    (attempt.folder / "checkpoints").mkdir(exist_ok=True)
    (attempt.folder / "checkpoints" / f"checkpoint-{update:09d}.pt").touch()
    attempt.release()


def test_a_run_that_advances_survives_any_number_of_failed_trials(
    hand_out: Callable[..., Handout], hold_run: Callable[[str], Attempt]
) -> None:
    trials = hand_out(1)
    one_percent = math.ceil(trials.queue.plan.runs[0].spec.updates / 100)
    for percent in range(30):
        assert trials.start() == [0]
        leave_checkpoint(hold_run(trials.keys[0]), percent * one_percent)
        trials.end(0, "running", error=True)
    for _ in range(RETRIES):
        assert trials.start() == [0]
        trials.end(0, "running", error=True)
    assert trials.queue.ended == {trials.keys[0]: "failed"}


def test_a_smoke_tested_run_earns_no_retry_by_a_checkpoint(
    hand_out: Callable[..., Handout], hold_run: Callable[[str], Attempt]
) -> None:
    trials = hand_out(1, smoke_test=True)
    for update in range(searcher.SMOKE_TEST_RETRIES + 1):
        assert trials.start() == [0]
        leave_checkpoint(hold_run(trials.keys[0]), update)
        trials.end(0, "running", error=True)
    assert trials.queue.ended == {trials.keys[0]: "failed"}


def test_waiting_for_a_lease_does_not_wipe_out_earlier_failures(hand_out: Callable[..., Handout]) -> None:
    trials = hand_out(8)
    for _ in range(RETRIES + 1):
        assert trials.start() == [0]
        trials.end(0, "interrupted")
        assert trials.start() == [0]
        trials.end_on("a", 0, "rank 3 has raised this")
    assert "rank 3 has raised this" in trials.queue.errors[trials.keys[0]]


def test_a_faulty_node_fails_no_run_and_is_then_avoided(hand_out: Callable[..., Handout]) -> None:
    """In each round, the node `a` fails the first run that may go there, and `b` finishes the other run."""
    trials = hand_out(*[8] * 12)
    failures = 0
    while places := trials.start():
        if welcome := [place for place in places if "a" not in trials.list_avoided(place)]:
            trials.end_on("a", welcome[0], "ECC error")
            places.remove(welcome[0])
            failures += 1
        for place in places:
            trials.end_on("b", place)
    assert trials.queue.ended == dict.fromkeys(trials.keys, "done")
    assert failures == 3, "two runs show that it is faulty, and a third has started by then"


def test_later_runs_pass_a_waiting_retry_only_on_the_node_that_it_avoids(hand_out: Callable[..., Handout]) -> None:
    trials = hand_out(8, 4, 4, 4, 4, 4)
    trials.start()
    trials.report(0, "running", nodes=["a"] * 8)
    for place in trials.start():
        trials.report(place, "running", nodes=["b"] * 4)
    trials.end_on("a", 0, "a read error")
    assert trials.start() == [3, 4]
    assert trials.list_avoided(3) == trials.list_avoided(4) == ["b"]
    trials.end_on("b", 1)
    assert trials.start() == [], "half of b is free, and is kept for the retry"
    trials.end_on("b", 2)
    assert (trials.start(), trials.list_avoided(0)) == ([0], ["a"])


def test_runs_that_fail_everywhere_ban_no_node(hand_out: Callable[..., Handout], runs: RunsFolder) -> None:
    trials = hand_out(8, 8, 8, 8)
    for key in trials.keys:
        runs.run_folder(key).mkdir(parents=True)
    for pair in ("ba", "ab", "ab"):
        assert trials.start() == [0, 1]
        for place, node in enumerate(pair):
            trials.end_on(node, place, "a mistake")
    assert trials.queue.ended == dict.fromkeys(trials.keys[:2], "failed")
    assert [trials.list_avoided(place) for place in trials.start()] == [[], []]
    assert "host-a" in trials.queue.errors[trials.keys[0]]
    assert "host-b" in runs.log_file(trials.keys[0]).read_text()


def test_a_failure_shows_its_node_its_log_and_the_last_output(
    hand_out: Callable[..., Handout], runs: RunsFolder
) -> None:
    trials = hand_out(1)
    log = runs.log_file(trials.keys[0])
    log.parent.mkdir(parents=True)
    for _ in range(RETRIES + 1):
        trials.start()
        output = log.with_name(f"output-{trials.trial(0).trial_id}-rank-0.log")
        output.write_text("free(): invalid pointer\nFatal Python error: Aborted\n")
        trials.said.clear()
        trials.end_on("a", 0, PROCESS_DIED)
        assert mentions("\n".join(trials.said), "host-a", log, "invalid pointer")
    assert mentions(trials.queue.errors[trials.keys[0]], "host-a", "Aborted")
    assert log.read_text().count("invalid pointer") == RETRIES + 1


def test_the_gpus_of_a_dead_trial_are_freed_once_no_starting_trial_can_own_them(
    hand_out: Callable[..., Handout], monkeypatch: pytest.MonkeyPatch
) -> None:
    trials = hand_out(8, 8)
    assert trials.start() == [0, 1]
    dead, starting = "aa" * 18, "bb" * 18
    groups = {dead, starting}
    monkeypatch.setattr(placement_groups, "list_groups", groups.copy)
    monkeypatch.setattr(placement_groups, "remove_placement_group", lambda group: groups.remove(group.id.hex()))
    trials.end(0, "failed", error=True)
    trials.setup.placement_file(trials.trial(1).trial_id).write_text(json.dumps({"group": starting}))
    trials.report(1, "running")
    assert groups == {starting}


def test_the_node_of_rank_0_is_not_blamed_alone_for_a_kill_by_the_watchdog(
    hand_out: Callable[..., Handout], nodes: dict[str, dict[str, float]], monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes |= {"c": NODE, "d": NODE}
    trials = hand_out(16)
    trials.start()
    trials.setup.placement_file(trials.trial(0).trial_id).write_text(json.dumps({"group": "?", "nodes": ["a", "b"]}))
    monkeypatch.setattr(trials.searcher.watchdog, "release", lambda _: "no training step")
    trials.end_on("a", 0, PROCESS_DIED)
    assert (trials.start(), trials.list_avoided(0)) == ([0], ["a", "b"])
    assert "no training step" in trials.said[-1]


def test_failures_by_chance_ban_no_node_on_which_runs_finish(hand_out: Callable[..., Handout]) -> None:
    trials = hand_out(*[8] * 7)
    for first in (0, 2):
        assert trials.start() == [first, first + 1]
        trials.end_on("a", first, "a read error")
        trials.end_on("a", first + 1)
        assert trials.start() == [first, first + 2]
        trials.end_on("b", first)
        trials.end(first + 2, "interrupted")
    assert [trials.list_avoided(place) for place in trials.start()] == [[], []]


def test_the_only_node_that_holds_a_run_is_tried_again(
    hand_out: Callable[..., Handout], nodes: dict[str, dict[str, float]]
) -> None:
    nodes["b"] = {"CPU": 8.0}
    trials = hand_out(1)
    for _ in range(RETRIES + 1):
        assert (trials.start(), trials.list_avoided(0)) == ([0], [])
        trials.end_on("a", 0, "ECC error")
    assert trials.queue.ended == {trials.keys[0]: "failed"}


def test_a_run_that_has_advanced_waits_for_no_other_node(
    hand_out: Callable[..., Handout], hold_run: Callable[[str], Attempt]
) -> None:
    trials = hand_out(8)
    trials.start()
    leave_checkpoint(hold_run(trials.keys[0]), 100)
    for avoided in ([], ["a"]):
        trials.end_on("a", 0, "a read error")
        assert (trials.start(), trials.list_avoided(0)) == ([0], avoided)


def test_an_old_failure_does_not_keep_a_run_on_a_node_that_has_become_faulty(
    hand_out: Callable[..., Handout], hold_run: Callable[[str], Attempt]
) -> None:
    trials = hand_out(8)
    trials.start()
    trials.end_on("a", 0, "a read error")
    trials.start()
    leave_checkpoint(hold_run(trials.keys[0]), 100)
    for _ in range(2):
        trials.end_on("b", 0, "ECC error")
        assert trials.start() == [0]
    assert trials.list_avoided(0) == ["b"]


def test_no_run_starts_after_a_signal(hand_out: Callable[..., Handout]) -> None:
    trials = hand_out(16, 16)
    trials.start()
    trials.searcher.close()
    assert trials.setup.stop_file().exists()
    assert trials.searcher.suggest("trial") is None
    trials.end(0, "interrupted")
    assert trials.searcher.suggest("trial") == Searcher.FINISHED
    assert list(trials.queue.left) == trials.keys


def search(**changes: Any) -> Study:
    options = {"over": {"optimizer.base_lr": "log:0.02:2"}, "trials": 3, "stop_early": True, "name": "mine"}
    return Study(say=lambda _: None, **({"method": ["byol", "simclr"]} | options | changes))


@pytest.mark.usefixtures("outside_checkout", "nodes")
def test_asha_compares_each_method_with_itself_and_a_stopped_trial_stays_stopped(
    runs: RunsFolder, tmp_path: Path
) -> None:
    trials = Handout(search().plan().plan, [], tmp_path, runs)
    places = trials.start()[:6]
    assert all("optimizer.base_lr" in trials.configs[trials.trial(place).trial_id] for place in places)
    for place, accuracy in zip(places, (80, 40, 70, 50, 90, 30), strict=True):  # BYOL and SimCLR in turns
        trials.measure(place, accuracy)
    assert trials.list_stopped() == [2, 5]

    end_idle_run(runs, trials.keys[2], "stopped", "")  # as its worker does
    trials.end(2, "interrupted")
    assert trials.start() == []
    (probe,) = (run.key for run in trials.queue.plan.runs if find_encoder_key(run.spec) == trials.keys[2])
    assert trials.queue.ended == {trials.keys[2]: "stopped", probe: "stopped"}

    def is_to_do(study: Study) -> bool:
        return trials.keys[2] in {run.key for run in study.plan().plan.missing}

    assert not is_to_do(search())
    assert not is_to_do(search(trials=5))
    assert not is_to_do(search(name="another"))
    assert is_to_do(search(stop_early=False))


@pytest.fixture
def start_search(outside_checkout: Path, nodes: object, runs: RunsFolder) -> Callable[[], Handout]:
    """Return a function that starts or resumes a search over five BYOL trials, as a new command does."""

    def start() -> Handout:
        plan = search(method="byol", trials=5).plan().plan
        trials = Handout(plan, [], Path(tempfile.mkdtemp(dir=outside_checkout)), runs)
        trials.start()
        return trials

    return start


@pytest.mark.parametrize("order", [(0, 1, 2, 3, 4), (4, 3, 2, 1, 0), (3, 1, 0, 4, 2)])
def test_the_same_trials_stop_in_whichever_order_they_arrive(
    start_search: Callable[[], Handout], order: tuple[int, ...]
) -> None:
    trials = start_search()
    for place in order:
        trials.measure(place, (60, 50, 80, 65, 75)[place])
    assert trials.list_stopped() == [1, 3]  # 50 is below 60, and 65 is below the best third of 50, 60 and 80


def test_a_trial_that_was_asked_to_stop_does_not_start_again(start_search: Callable[[], Handout]) -> None:
    """The command was killed before the trial had seen its stop file."""
    trials = start_search()
    trials.measure(0, 80)
    trials.measure(1, 50)
    assert trials.keys[1] not in start_search().keys


@pytest.mark.parametrize(("state", "is_compared"), [("done", True), ("retired", False)])
def test_asha_counts_finished_trials_but_not_retired_ones(
    start_search: Callable[[], Handout], runs: RunsFolder, state: RunState, is_compared: bool
) -> None:
    trials = start_search()
    trials.measure(0, 80)
    runs.write(replace(runs.read(trials.keys[0]), state=state))
    resumed = start_search()
    place = resumed.keys.index(trials.keys[1])
    resumed.measure(place, 50)
    assert resumed.list_stopped() == ([place] if is_compared else [])


def test_asha_ignores_earlier_and_later_accuracies(start_search: Callable[[], Handout]) -> None:
    trials = start_search()
    for tenths, accuracy in [(ASHA_TENTHS - 1, 90), (ASHA_TENTHS, 50), (ASHA_TENTHS + 1, 90)]:
        trials.measure(0, accuracy, tenths)
    trials.measure(1, 60)
    assert trials.list_stopped() == []
