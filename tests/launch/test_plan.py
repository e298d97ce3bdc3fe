"""Check the plan of a sweep: the status of every run, shared runs, and the labels by which a user finds a run."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import read_table
from harness.launch.plan import Plan
from harness.tracking.attempt import Attempt
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder

Planning = Callable[..., Plan]
Writing = Callable[..., Record]


def statuses(plan: Plan, cell: str) -> tuple[str, ...]:
    """Return the statuses of a cell's runs: first the pretraining, then the evaluation."""
    return tuple(run.status for run in plan.runs if f"table5b:{cell}" in run.cells)


def test_no_run_has_started(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check a plan before any run has started: pretrainings come first, and untrained encoders need no run."""
    plan = planned(two_cells)
    assert plan.missing == plan.runs
    assert [run.kind for run in plan.runs] == ["pretrain"] * 2 + ["linear"] * 3
    assert statuses(plan, "untrained") == ("missing",)


@pytest.mark.parametrize(
    ("state", "status", "finished"),
    [
        ("running", "interrupted", False),
        ("failed", "failed", False),
        ("retired", "missing", False),
        ("done", "done", True),
        ("diverged", "diverged", True),
    ],
)
def test_the_record_decides_whether_a_run_is_repeated(
    planned: Planning, write: Writing, two_cells: ExpandedTable, state: str, status: str, finished: bool
) -> None:
    """Check that runs that are done or diverged are not repeated, while interrupted, failed and retired ones are."""
    write(two_cells.replicates[0].evaluation, state)
    run = next(run for run in planned(two_cells).runs if run.key == two_cells.replicates[0].evaluation_key)
    assert (run.status, run.finished) == (status, finished)
    assert (run in planned(two_cells).missing) is not finished


def test_evaluations_of_a_diverged_run_have_diverged(
    planned: Planning, write: Writing, two_cells: ExpandedTable
) -> None:
    """Check that evaluations of a diverged run count as diverged, because there is no encoder to evaluate."""
    write(two_cells.replicates[0].encoder, "diverged")
    plan = planned(two_cells)
    assert statuses(plan, "byol") == ("diverged", "diverged")
    assert statuses(plan, "simclr") == ("missing", "missing")


def test_reading_the_status_writes_nothing(
    planned: Planning, two_cells: ExpandedTable, runs: RunsFolder, hold: Callable[[str], Attempt]
) -> None:
    """Check that reading the status of runs changes no file or folder, so that it works in a read-only HARNESS_HOME."""
    lease = hold(two_cells.replicates[0].encoder_key).folder / "lease.json"
    lease.write_text(json.dumps({"host": "elsewhere", "pid": 1, "began": "1", "space": "elsewhere"}))

    def times() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in (runs.path, *runs.path.rglob("*"))}

    before = times()
    assert statuses(planned(two_cells), "byol") == ("running", "missing")
    assert times() == before


def test_a_choice_diverges_with_its_subject_only(planned: Planning, write: Writing) -> None:
    """Check that the run that selects the best fine-tuning counts as diverged only if the pretraining diverged."""
    cell = expand_table("8", "laptop", seeds=1, cell="byol")
    assert [run.kind for run in planned(cell).runs] == ["pretrain", "finetune", "finetune", "choice"]
    replicate = cell.replicates[0]
    write(replicate.encoder, "done")
    write(replicate.candidates[0], "diverged")
    assert [run.status for run in planned(cell).runs] == ["done", "diverged", "missing", "missing"]
    write(replicate.encoder, "diverged")
    assert [run.status for run in planned(cell).runs] == ["diverged"] * 4


def test_a_run_in_two_tables_is_planned_once(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that a second table with the same cells adds no run, and that the runs of both are counted as shared."""
    replicates = tuple(replace(replicate, table="21") for replicate in two_cells.replicates)
    other = replace(two_cells, experiment=read_table("21"), replicates=replicates)
    alone, both = planned(two_cells), planned(two_cells, other)
    assert [run.key for run in both.runs] == [run.key for run in alone.runs]
    assert (alone.runs_before_sharing, both.runs_before_sharing) == (5, 10)
    assert both.runs[0].cells == ("table5b:byol", "table21:byol")


def test_labels_name_the_tables_and_cells_of_a_run(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that a run's MLflow tags name each table and all of its cells that use the run, and its first cell."""
    again = replace(two_cells.replicates[0], cell="baseline")
    plan = planned(replace(two_cells, replicates=(*two_cells.replicates, again)))
    assert plan.mlflow_tags()[again.encoder_key] == {
        "harness.profile": "laptop",
        "mlflow.runName": "table5b/byol/seed0/pretrain",
        "table.5b": "byol,baseline",
    }


def test_every_run_has_a_seed_and_a_cost(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that each planned run has the requested seed and a positive cost."""
    shifted: Any = tuple(replace(replicate, seed=replicate.seed + 7) for replicate in two_cells.replicates)
    plan = planned(replace(two_cells, replicates=shifted))
    assert {run.seed for run in plan.runs} == {7}
    assert all(run.cost.flops > 0 and run.cost.device_hours > 0 and run.cost.disk_bytes > 0 for run in plan.runs)


def test_a_plan_without_some_datasets(planned: Planning, write: Writing) -> None:
    """Check that excluding a dataset from a plan removes only its unfinished runs; the count of shared runs stays."""
    table = expand_table("3", "laptop", 1)
    cell = next(replicate for replicate in table.replicates if replicate.cell == "linear_byol_dtd")
    write(cell.evaluation, "done")
    whole = planned(table)
    rest = whole.without_datasets({"dtd-stand-in", "pets-stand-in"})
    gone = [run for run in whole.runs if run not in rest.runs]
    assert {run.dataset for run in gone} == {"dtd-stand-in", "pets-stand-in"}
    assert [run.key for run in rest.runs if run.dataset in ("dtd-stand-in", "pets-stand-in")] == [cell.evaluation_key]
    assert len(gone) == 2 * (3 + 4 * 3) - 1, "regressions, candidates and choices of two columns, but for what is done"
    assert rest.runs_saved_by_sharing == whole.runs_saved_by_sharing


def test_runs_go_seed_by_seed(planned: Planning) -> None:
    """Check that the place of a seed in its table counts, and that the first encoders are probed at once."""
    table = expand_table("5b", "imagenet", seeds=2).with_cells(("byol", "simclr"))
    plan = planned(replace(table, seeds=(1, 0), replicates=table.replicates[::-1]))
    assert [run.seed for run in plan.runs] == [1] * 4 + [0] * 4
    assert [run.kind for run in plan.runs] == ["pretrain", "linear"] * 2 + ["pretrain"] * 2 + ["linear"] * 2


def test_shared_runs_come_before_all_that_need_them(planned: Planning) -> None:
    plan = planned(*(expand_table(table, "imagenet") for table in ("11", "2a", "5b", "1a", "19")))
    places = {run.key: place for place, run in enumerate(plan.runs)}
    assert all(places.get(key, -1) < places[run.key] for run in plan.runs for key in run.spec.needs)
