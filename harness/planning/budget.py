"""Compute what each table costs, and which tables fit into a budget."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from harness.planning.plan import Plan, Planned, hours


@dataclass(frozen=True)
class Completion:
    """The runs of a table: all of them, the missing ones, and the missing ones that no earlier table needs."""

    table: str
    runs: tuple[Planned, ...]
    missing: tuple[Planned, ...]
    beyond: tuple[Planned, ...]


@dataclass(frozen=True)
class Purchase:
    """The tables that can be completed within a budget (`bought`), and the other tables (`left`), both sorted by cost.

    The cost of a table in `left` does not include runs that are already paid for, because a table in `bought` needs
    them too.
    """

    budget: float
    bought: tuple[Completion, ...]
    left: tuple[Completion, ...]

    @property
    def runs(self) -> tuple[Planned, ...]:
        """Return the missing runs of the tables in `bought`, table by table; shared runs appear only once."""
        return tuple(run for one in self.bought for run in one.beyond)

    @property
    def over(self) -> float:
        return self.budget - hours(self.runs)


def completions(plan: Plan, tables: Sequence[str]) -> tuple[Completion, ...]:
    """Return the runs of every table, in the order in which the tables will be completed."""
    found: list[Completion] = []
    before: set[str] = set()
    for one in _alone(plan, tables):
        found.append(_after(one, before))
        before |= {run.key for run in one.missing}
    return tuple(found)


def buy(plan: Plan, tables: Sequence[str], budget: float) -> Purchase:
    """Complete one table after the other, always the cheapest, until the next table would exceed the budget.

    A run that several tables need is paid for only once. If two tables cost the same, the table that comes first in
    `tables` is completed first. A table without missing runs costs nothing, so it is always included.
    """
    bought: list[Completion] = []
    left = _alone(plan, tables)
    while left:
        cheapest = min(left, key=_price)
        if hours(run for one in (*bought, cheapest) for run in one.beyond) > budget:
            break
        bought.append(cheapest)
        brought = {run.key for run in cheapest.beyond}
        left = [_after(one, brought) for one in left if one is not cheapest]
    return Purchase(budget, tuple(bought), tuple(sorted(left, key=_price)))


def _price(one: Completion) -> float:
    return hours(one.beyond)


def _alone(plan: Plan, tables: Sequence[str]) -> list[Completion]:
    todo = {run.key for run in plan.missing}
    found = []
    for table in tables:
        runs = tuple(run for run in plan.runs if table in run.tables)
        missing = tuple(run for run in runs if run.key in todo)
        found.append(Completion(table, runs, missing, missing))
    return found


def _after(one: Completion, brought: Collection[str]) -> Completion:
    """Return the runs of a table without those that an earlier table already includes."""
    return replace(one, beyond=tuple(run for run in one.beyond if run.key not in brought))
