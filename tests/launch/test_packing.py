"""Check the order in which runs start on shared GPUs, with a simulation of Ray that places runs at random."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.launch.gpus import Resources
from harness.launch.plan import Plan, PlannedRun, RunStatus

pytest.importorskip("ray.tune")
from ray.tune.search import Searcher

from harness.launch import scheduler
from harness.launch.cost import MachineSpeeds
from harness.launch.machines import find_machine
from harness.launch.retries import RetryCounter
from harness.launch.scheduler import Scheduler
from harness.tracking.runs_folder import RunsFolder
from tests.launch.test_simulation import run_graphs

STEPS = 2000  # a simulated sweep that has not ended after so many steps counts as hanging
SHARES = (0.1, 0.25, 0.3, 0.5, 1.0)


class Cluster:
    """A simulation of Ray that starts waiting runs in any order, on any GPU with enough free capacity."""

    def __init__(self, gpus: int, draw: st.DataObject) -> None:
        self.free = [1.0] * gpus
        self.waiting: dict[str, Resources] = {}
        self.going: dict[str, list[tuple[int, float]]] = {}
        self._draw = draw

    def place(self) -> None:
        """Start each waiting run whose workers all fit."""
        for trial in self._draw.draw(st.permutations(sorted(self.waiting))):
            taken: list[tuple[int, float]] = []
            for _ in range(self.waiting[trial].workers):
                share = self.waiting[trial].gpu
                fitting = [number for number, free in enumerate(self.free) if free >= share - 1e-9]
                if fitting:
                    taken.append((self._draw.draw(st.sampled_from(fitting)), share))
                    self.free[taken[-1][0]] -= share
            if len(taken) == self.waiting[trial].workers:
                self.going[trial] = taken
                del self.waiting[trial]
            else:
                self._free(taken)

    def end(self) -> str:
        """End a random running trial, release its share of the GPUs and return its id."""
        trial: str = self._draw.draw(st.sampled_from(sorted(self.going)))
        self._free(self.going.pop(trial))
        return trial

    def _free(self, taken: list[tuple[int, float]]) -> None:
        for number, share in taken:
            self.free[number] += share


@st.composite
def packed(draw: st.DrawFn) -> tuple[list[PlannedRun], dict[str, Resources], int]:
    """Draw random runs, the resources that they request, and a number of GPUs that is enough for each single run."""
    todo = draw(run_graphs())
    gpus = draw(st.integers(1, 4))
    several = draw(st.integers(1, gpus))
    share = draw(st.sampled_from(SHARES))
    large, small = Resources(workers=several, cpus=1, gpu=1.0), Resources(workers=1, cpus=1, gpu=share)
    return todo, {run.key: draw(st.sampled_from([large, small])) for run in todo}, gpus


@given(drawn=packed(), data=st.data())
def test_every_run_gets_its_turn(
    drawn: tuple[list[PlannedRun], dict[str, Resources], int], data: st.DataObject
) -> None:
    """Check that all runs end, that no run starts without free resources, and that no run overtakes another.

    While a run waits in Ray because no single GPU has enough free capacity, the scheduler suggests only runs that
    request the same resources.
    """
    todo, demands, gpus = drawn
    plan = Plan("imagenet", tuple(todo), {}, 0, MachineSpeeds(find_machine("h100", "here")))
    cluster, trials = Cluster(gpus, data), dict[str, PlannedRun]()
    done = {"finished"}

    def look(run: PlannedRun) -> RunStatus:
        return "running" if any(trials[trial].key == run.key for trial in cluster.going) else "missing"

    nodes = {"node": {"CPU": 100.0, "GPU": float(gpus)}}
    searcher = Scheduler(
        plan.missing, {"finished"}, look, demands, lambda: nodes, RetryCounter(RunsFolder(Path())), pytest.fail
    )
    with mock.patch.object(scheduler, "STATUS_POLL_INTERVAL_S", 0.0):
        while (answer := searcher.suggest(str(len(trials)))) != Searcher.FINISHED:
            if answer is None:
                cluster.place()
                assert cluster.going, "no run is executing, and none is suggested"
                ended = cluster.end()
                searcher.on_trial_complete(ended, {"state": "done"})
                done.add(trials[ended].key)
                continue
            demand = Resources(**answer["demand"])
            assert set(cluster.waiting.values()) <= {demand}
            run = next(run for run in todo if run.key == answer["key"])
            out_before = {run.key for run in trials.values()}
            ready = [one for one in todo if {*one.spec.needs} <= done and one.key not in out_before]
            assert run == ready[0]
            cluster.waiting[str(len(trials))] = demand
            trials[str(len(trials))] = run
            out = [*cluster.waiting.values(), *(demands[trials[trial].key] for trial in cluster.going)]
            assert sum(one.workers * one.gpu for one in out) <= gpus + 1e-9
    assert not cluster.waiting
    assert not cluster.going
    assert [run.key for run in searcher.failed + searcher.skipped] == []
    assert sorted(run.key for run in trials.values()) == sorted(run.key for run in todo)


class Coming:
    """A simulation of Ray on nodes with one GPU each; nodes join and leave while runs wait and execute."""

    def __init__(self, gpus: int, draw: st.DataObject) -> None:
        self.names = iter(range(10_000))
        self.free = {str(next(self.names)): 1.0 for _ in range(gpus)}
        self.waiting: dict[str, Resources] = {}
        self.going: dict[str, list[tuple[str, float]]] = {}
        self._draw = draw

    @property
    def living(self) -> dict[str, dict[str, float]]:
        """Return the living nodes as Ray reports them."""
        return {name: {"CPU": 100.0, "GPU": 1.0} for name in self.free}

    def place(self) -> None:
        """Start each waiting run whose workers all fit."""
        for trial in self._draw.draw(st.permutations(sorted(self.waiting))):
            demand = self.waiting[trial]
            fitting = [name for name, free in self.free.items() for _ in range(int((free + 1e-9) / demand.gpu))]
            if len(fitting) >= demand.workers:
                chosen = self._draw.draw(st.permutations(fitting))[: demand.workers]
                self.going[trial] = [(name, demand.gpu) for name in chosen]
                for name, share in self.going[trial]:
                    self.free[name] -= share
                del self.waiting[trial]

    def end(self, trial: str) -> None:
        """End a trial, successful or not, and release its shares of GPUs on nodes that are still alive."""
        for name, share in self.going.pop(trial):
            if name in self.free:
                self.free[name] += share

    def die(self) -> list[str]:
        """Remove a random node and return the trials that had a worker on it."""
        name = self._draw.draw(st.sampled_from(sorted(self.free)))
        del self.free[name]
        return [trial for trial, taken in self.going.items() if any(where == name for where, _ in taken)]

    def hopeless(self) -> list[str]:
        """Return the trials whose workers do not fit on the living nodes; Ray Train ends such trials after a minute."""
        held = len(self.free)
        return [trial for trial, one in self.waiting.items() if one.workers > 1 and one.workers * one.gpu > held]


@given(drawn=packed(), data=st.data())
def test_every_run_gets_its_turn_while_nodes_join_and_leave(
    drawn: tuple[list[PlannedRun], dict[str, Resources], int], data: st.DataObject
) -> None:
    """Check that every run ends exactly once although nodes die, as long as some nodes come back."""
    todo, demands, gpus = drawn
    plan = Plan("imagenet", tuple(todo), {}, 0, MachineSpeeds(find_machine("h100", "here")))
    cluster, trials, said = Coming(gpus, data), dict[str, PlannedRun](), list[str]()
    done, deaths = list[str](), data.draw(st.integers(0, 4))

    def look(run: PlannedRun) -> RunStatus:
        return "running" if any(trials[trial].key == run.key for trial in cluster.going) else "interrupted"

    attempts = RetryCounter(RunsFolder(Path()))
    searcher = Scheduler(plan.missing, {"finished"}, look, demands, lambda: cluster.living, attempts, said.append)
    with (
        mock.patch.object(scheduler, "STATUS_POLL_INTERVAL_S", 0.0),
        mock.patch.object(scheduler, "NODE_POLL_INTERVAL_S", 0.0),
    ):
        for _ in range(STEPS):
            answer = searcher.suggest(str(len(trials)))
            if answer == Searcher.FINISHED:
                break
            if isinstance(answer, dict):
                cluster.waiting[str(len(trials))] = Resources(**answer["demand"])
                trials[str(len(trials))] = next(run for run in todo if run.key == answer["key"])
                continue
            cluster.place()
            if deaths and cluster.free and data.draw(st.booleans()):
                deaths -= 1
                for trial in cluster.die():
                    cluster.end(trial)
                    searcher.on_trial_complete(trial, error=True)
            elif cluster.going:
                trial = data.draw(st.sampled_from(sorted(cluster.going)))
                cluster.end(trial)
                done.append(trials[trial].key)
                searcher.on_trial_complete(trial, {"state": "done"})
            elif len(cluster.free) < gpus:
                cluster.free[str(next(cluster.names))] = 1.0
            for trial in cluster.hopeless():
                del cluster.waiting[trial]
                searcher.on_trial_complete(trial, error=True)
        else:
            pytest.fail("the sweep does not end")
    assert sorted(done) == sorted(run.key for run in todo), "a run was lost or executed twice"
    assert (searcher.failed, searcher.skipped) == ([], [])
    assert len([line for line in said if "wait for one" in line]) <= 2 * 4, (
        "more than one message per demand when a node died"
    )
