"""Divide the runs of a plan among its tables."""

from __future__ import annotations

from dataclasses import dataclass

from harness.launch.plan import Plan, PlannedRun


@dataclass(frozen=True)
class TableRuns:
    """The runs of a table: all of them, the missing ones, and the missing ones that no earlier table needs."""

    table: str
    runs: tuple[PlannedRun, ...]
    missing: tuple[PlannedRun, ...]
    additional: tuple[PlannedRun, ...]


def list_runs_by_table(plan: Plan) -> list[TableRuns]:
    """Return the runs of every table, in the order of the plan's tables."""
    todo = {run.key for run in plan.missing}
    counted: set[str] = set()
    tables = []
    for expansion in plan.expansions:
        runs = tuple(run for run in plan.runs if expansion.table in run.tables)
        missing = tuple(run for run in runs if run.key in todo)
        additional = tuple(run for run in missing if run.key not in counted)
        tables.append(TableRuns(expansion.table, runs, missing, additional))
        counted.update(run.key for run in missing)
    return tables
