"""Check plans of many tables against a simple count of runs, and which tables fit into a budget of device hours."""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import table_ids
from harness.core.from_dict import from_dict
from harness.planning.budget import runs_by_table, select_within_budget
from harness.planning.cost_model import MachineSpeeds, RunCost, estimate_cost, read_network_costs
from harness.planning.disk_space import kept_disk_bytes
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, PlannedRun, make_plan, total_device_hours
from harness.specs.base import EncoderSpec, Spec
from harness.specs.costs import WorkloadShape
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.run_key import run_key, to_json_value
from harness.specs.untrained import UntrainedEncoderSpec
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder

MACHINE = find_machine("h100", "here")
SCALE = MachineSpeeds(MACHINE)


@cache
def tables() -> dict[str, ExpandedTable]:
    """Return all tables with the specs of their runs, at the paper's scale."""
    return {table: expand_table(table, "imagenet") for table in table_ids()}


class Graph:
    """All runs of some tables, counted in the simplest way: a dictionary of specs by key, and sets of keys."""

    def __init__(self, expansions: Collection[ExpandedTable], states: dict[str, str] | None = None) -> None:
        self.specs: dict[str, Spec] = {}
        self.encoders: dict[str, EncoderSpec] = {}
        self.tables: defaultdict[str, set[str]] = defaultdict(set)
        self.states = states or {}
        self.asked = 0
        for expansion in expansions:
            for replicate in expansion.replicates:
                self.encoders[replicate.encoder_key] = replicate.encoder
                tried = {run_key(candidate): candidate for candidate in replicate.candidates}
                own = {
                    replicate.encoder_key: replicate.encoder,
                    **tried,
                    replicate.evaluation_key: replicate.evaluation,
                }
                for key, spec in own.items():
                    if isinstance(spec, UntrainedEncoderSpec | ImportedEncoderSpec):
                        continue
                    self.specs[key] = spec
                    self.tables[expansion.table].add(key)
                    self.asked += 1

    def to_run(self, keys: Collection[str]) -> set[str]:
        """Return the keys of the runs that are neither done nor diverged, and whose encoder has not diverged."""
        left = set()
        for key in keys:
            spec = self.specs[key]
            subject = self.states.get(getattr(spec, "subject", ""))
            state = self.states.get(key) or ("diverged" if subject == "diverged" else "missing")
            if state not in ("done", "diverged"):
                left.add(key)
        return left

    def hours(self, keys: Collection[str]) -> float:
        known = {**self.encoders, **self.specs}
        return sum(estimate_cost(self.specs[key], known, SCALE).device_hours for key in keys)

    def kept_bytes(self, keys: Collection[str]) -> int:
        known = {**self.encoders, **self.specs}
        kept = (self.specs[key] for key in keys if self.specs[key].kind not in ("finetune", "segmentation"))
        return sum(spec.workload(read_network_costs(), known).kept_bytes for spec in kept)


class Remembered(RunsFolder):
    """A replacement for the folder of runs that holds only their states, in memory."""

    def __init__(self, graph: Graph) -> None:
        super().__init__(Path("nowhere"))
        self._graph = graph

    def read(self, key: str) -> Record | None:
        if key not in self._graph.states:
            return None
        spec = self._graph.specs[key]
        facts = {"key": key, "kind": spec.kind, "spec": to_json_value(spec), "commit": "", "environment": {}}
        return from_dict(Record, {**facts, "state": self._graph.states[key], "started_unix_s": 0.0})


def planned(names: Collection[str], states: dict[str, str] | None = None) -> tuple[Plan, Graph]:
    """Return a plan for the tables, and a `Graph`, which counts the same runs in a simple way."""
    expansions = [tables()[name] for name in names]
    graph = Graph(expansions, states)
    return make_plan(expansions, Remembered(graph), SCALE), graph


def check(names: Collection[str], plan: Plan, graph: Graph) -> None:
    """Check runs, hours and disk space of the plan, and of each table with and without the runs of earlier tables."""
    todo = graph.to_run(graph.specs)
    assert {run.key for run in plan.runs} == set(graph.specs)
    assert len(plan.runs) == len(graph.specs)
    assert plan.runs_saved_by_sharing == graph.asked - len(graph.specs)
    assert {run.key for run in plan.missing} == todo
    assert total_device_hours(plan.missing) == pytest.approx(graph.hours(todo), rel=1e-9)
    assert kept_disk_bytes(plan.missing) == graph.kept_bytes(todo)
    before: set[str] = set()
    for name, one in zip(names, runs_by_table(plan, list(names)), strict=True):
        own = graph.to_run(graph.tables[name])
        assert one.table == name
        assert {run.key for run in one.runs} == graph.tables[name]
        assert {run.key for run in one.missing} == own
        assert {run.key for run in one.additional} == own - before
        assert total_device_hours(one.missing) == pytest.approx(graph.hours(own), rel=1e-9)
        assert total_device_hours(one.additional) == pytest.approx(graph.hours(own - before), rel=1e-9)
        before |= own
    assert before == todo


@pytest.mark.slow
def test_all_tables_at_the_paper_s_scale() -> None:
    """Check the plan of all tables against a simple count of their runs."""
    plan, graph = planned(tables())
    assert plan.runs_saved_by_sharing > 0
    check(list(tables()), plan, graph)


@st.composite
def situations(draw: st.DrawFn) -> tuple[list[str], dict[str, str]]:
    """Draw random tables, and random states for some of their runs, such as finished, failed or retired."""
    names = draw(st.lists(st.sampled_from(list(tables())), min_size=1, max_size=6, unique=True))
    graph = Graph([tables()[name] for name in names])
    state = st.sampled_from(["done", "done", "diverged", "failed", "retired"])
    states = draw(st.dictionaries(st.sampled_from(sorted(graph.specs)), state, max_size=60))
    for name in draw(st.lists(st.sampled_from(names), max_size=2)):
        states |= dict.fromkeys(graph.tables[name], "done")
    return names, states


@pytest.mark.slow
@settings(max_examples=15, deadline=None)
@given(situation=situations())
def test_any_tables_with_any_finished_runs(situation: tuple[list[str], dict[str, str]]) -> None:
    """Check plans of any tables, with any finished runs, against a simple count of the runs."""
    names, states = situation
    check(names, *planned(names, states))


@settings(max_examples=15, deadline=None)
@given(situation=situations(), share=st.floats(0, 1.2))
def test_a_budget_buys_the_cheapest_table_first(situation: tuple[list[str], dict[str, str]], share: float) -> None:
    """Check that a budget of hours buys the cheapest tables first, with shared runs paid once, until no table fits."""
    names, states = situation
    plan, graph = planned(names, states)
    budget = share * total_device_hours(plan.missing)
    purchase = select_within_budget(plan, names, budget)
    paid: set[str] = set()
    left = list(names)
    for one in purchase.affordable:
        prices = {name: graph.hours(graph.to_run(graph.tables[name]) - paid) for name in left}
        assert total_device_hours(one.additional) == pytest.approx(prices[one.table], rel=1e-9)
        assert prices[one.table] == pytest.approx(min(prices.values()), rel=1e-9)
        paid |= graph.to_run(graph.tables[one.table])
        left.remove(one.table)
    assert {run.key for run in purchase.runs} == paid
    assert total_device_hours(purchase.runs) <= budget
    assert purchase.remaining_hours == pytest.approx(budget - graph.hours(paid), rel=1e-6, abs=1e-6)
    assert sorted(one.table for one in purchase.unaffordable) == sorted(left)
    for one in purchase.unaffordable:
        assert total_device_hours(one.additional) == pytest.approx(
            graph.hours(graph.to_run(graph.tables[one.table]) - paid), rel=1e-9
        )
        assert total_device_hours(one.additional) + total_device_hours(purchase.runs) > budget


def made_up(wants: dict[str, set[int]], costs: list[int]) -> Plan:
    """Return a plan in which every run costs a whole number of hours."""
    spec = next(replicate.evaluation for replicate in tables()["5b"].replicates)
    runs = []
    for number, one in enumerate(costs):
        cells = tuple(f"table{name}:cell" for name, numbers in wants.items() if number in numbers)
        cost = RunCost(WorkloadShape("linear", "resnet50_x1", 224), 0.0, float(one), 0)
        runs.append(PlannedRun(str(number), spec, "missing", cells, 0, cost))
    return Plan("imagenet", tuple(runs), {}, 0, SCALE)


@given(
    costs=st.lists(st.integers(1, 9), min_size=6, max_size=6),
    wants=st.lists(st.sets(st.integers(0, 5)), min_size=1, max_size=5),
    budget=st.integers(0, 40),
)
def test_a_budget_against_exhaustive_search(costs: list[int], wants: list[set[int]], budget: int) -> None:
    """Check that no further table fits into the budget, and that the most tables are found if they share no runs."""
    named = {"abcde"[number]: keys for number, keys in enumerate(wants)}
    price = {
        chosen: sum(costs[key] for key in set().union(*(named[name] for name in chosen)))
        for size in range(len(named) + 1)
        for chosen in itertools.combinations(named, size)
    }
    affordable = {chosen for chosen, one in price.items() if one <= budget}
    purchase = select_within_budget(made_up(named, costs), list(named), budget)
    bought = tuple(name for name in named if name in {one.table for one in purchase.affordable})
    assert bought in affordable
    assert not [chosen for chosen in affordable if set(bought) < set(chosen)]
    if sum(map(len, wants)) == len(set().union(*wants)):
        assert len(bought) == max(len(chosen) for chosen in affordable)


def test_equally_cheap_tables_are_bought_in_order() -> None:
    """Check that equally cheap tables are selected in the requested order, so that plans are reproducible."""
    plan = made_up({"a": {0}, "b": {1}, "c": {2}, "d": {0, 3}}, [2, 2, 1, 1])
    assert [one.table for one in select_within_budget(plan, ["a", "b", "c", "d"], 4).affordable] == ["c", "a", "d"]
    assert [one.table for one in select_within_budget(plan, ["b", "a", "c", "d"], 5).affordable] == ["c", "b", "a"]
