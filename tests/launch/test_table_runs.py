"""Check plans of many tables against a simple count of runs."""

from __future__ import annotations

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
from harness.launch.cost_model import MachineSpeeds, estimate_cost, read_network_costs
from harness.launch.disk_space import kept_disk_bytes
from harness.launch.machines import find_machine
from harness.launch.plan import Plan, make_plan, total_device_hours
from harness.launch.table_runs import list_runs_by_table
from harness.specs.base import EncoderSpec, Spec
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
    for name, one in zip(names, list_runs_by_table(plan), strict=True):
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
