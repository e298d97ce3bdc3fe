"""Compute what each table costs, and which tables fit into a budget."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from harness.planning.plan import Plan, PlannedRun, total_device_hours


@dataclass(frozen=True)
class TableRuns:
    """The runs of a table: all of them, the missing ones, and the missing ones that no earlier table needs."""

    table: str
    runs: tuple[PlannedRun, ...]
    missing: tuple[PlannedRun, ...]
    additional: tuple[PlannedRun, ...]


@dataclass(frozen=True)
class BudgetSelection:
    """The tables that can be completed within a budget, and the other tables, both sorted by cost.

    The cost of an unaffordable table does not include runs that are already paid for, because an affordable table needs
    them too.
    """

    budget_hours: float
    affordable: tuple[TableRuns, ...]
    unaffordable: tuple[TableRuns, ...]

    @property
    def runs(self) -> tuple[PlannedRun, ...]:
        """Return the missing runs of the affordable tables, table by table; shared runs appear only once."""
        return tuple(run for table in self.affordable for run in table.additional)

    @property
    def remaining_hours(self) -> float:
        return self.budget_hours - total_device_hours(self.runs)


def runs_by_table(plan: Plan, tables: Sequence[str]) -> tuple[TableRuns, ...]:
    """Return the runs of every table, in the order in which the tables will be completed."""
    by_table: list[TableRuns] = []
    paid: set[str] = set()
    for table in _each_table_alone(plan, tables):
        by_table.append(_without_paid_runs(table, paid))
        paid |= {run.key for run in table.missing}
    return tuple(by_table)


def select_within_budget(plan: Plan, tables: Sequence[str], budget_hours: float) -> BudgetSelection:
    """Complete one table after the other, always the cheapest, until the next table would exceed the budget.

    A run that several tables need is paid for only once. If two tables cost the same, the table that comes first in
    `tables` is completed first. A table without missing runs costs nothing, so it is always included.
    """
    affordable: list[TableRuns] = []
    remaining = _each_table_alone(plan, tables)
    while remaining:
        cheapest = min(remaining, key=_additional_hours)
        if total_device_hours(run for table in (*affordable, cheapest) for run in table.additional) > budget_hours:
            break
        affordable.append(cheapest)
        paid = {run.key for run in cheapest.additional}
        remaining = [_without_paid_runs(table, paid) for table in remaining if table is not cheapest]
    return BudgetSelection(budget_hours, tuple(affordable), tuple(sorted(remaining, key=_additional_hours)))


def _additional_hours(table: TableRuns) -> float:
    return total_device_hours(table.additional)


def _each_table_alone(plan: Plan, tables: Sequence[str]) -> list[TableRuns]:
    todo = {run.key for run in plan.missing}
    by_table = []
    for table in tables:
        runs = tuple(run for run in plan.runs if table in run.tables)
        missing = tuple(run for run in runs if run.key in todo)
        by_table.append(TableRuns(table, runs, missing, missing))
    return by_table


def _without_paid_runs(table: TableRuns, paid: Collection[str]) -> TableRuns:
    """Return the runs of a table without those that an earlier table already includes."""
    return replace(table, additional=tuple(run for run in table.additional if run.key not in paid))
