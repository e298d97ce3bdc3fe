"""`harness plan`: show which runs are missing, and what they cost."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from harness.commands.arguments import add_json, positive_int
from harness.commands.grammar import add_study_arguments, make_study
from harness.commands.output import print_json, print_lines
from harness.commands.plan_text import print_estimate
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import format_yaml
from harness.core.notice import print_line
from harness.core.paths import postpone_home
from harness.launch.disk_space import kept_disk_bytes, peak_disk_bytes
from harness.launch.gpus import find_fewest_gpus
from harness.launch.plan import Plan, PlannedRun, total_device_hours
from harness.launch.table_runs import TableRuns, list_runs_by_table
from harness.launch.wall_time import SINGLE_DEVICE, GpuAllocation, utilisation, wall_hours
from harness.study.plans import Estimate, advise_on_stand_ins, count_finished, count_kinds, expected_speeds


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    parser.add_argument(
        "--gpu",
        metavar="NAME",
        help="estimate costs for a GPU in experiments/machines.yaml, such as h100, or one that runs have used",
    )
    parser.add_argument("--gpus", type=positive_int, metavar="N", help="estimate the time on a cluster of N devices")
    parser.add_argument("--runs", action="store_true", help="list every run, even with several tables")
    parser.add_argument("--yaml", action="store_true", help="print the experiment as a file that you can edit and run")
    parser.set_defaults(command=plan)


@postpone_home()
def plan(json: bool, yaml: bool, runs: bool, **arguments: Any) -> int:
    """Print the state and cost of each run, the cost of each table, and the time needed."""
    options = {name: arguments.pop(name) for name in ("gpu", "gpus")}
    study = make_study(arguments)
    if yaml:
        files = ({"extends": one.name} if one.is_packaged else one.to_dict() for one in study.experiments)
        print("---\n".join(map(format_yaml, files)), end="")
        return 0
    estimate = study.plan(**options)
    if json:
        return print_json(describe_estimate(estimate))
    print_estimate(estimate, every_run=runs or len(estimate.plan.expansions) == 1)
    print_lines(f"with `run`, {opening}" for opening in study.describe_saving())
    advise_on_stand_ins(estimate.plan.expansions, print_line)
    return 0


def describe_estimate(estimate: Estimate) -> dict[str, Any]:
    """Return the data that `--json` prints; docs/notes/costs.md describes every name in it."""
    plan, machine = estimate.plan, estimate.plan.speeds.machine
    pretrainings, evaluations = count_kinds(plan)
    return {
        "profile": plan.profile,
        "machine": {
            "device": machine.device,
            "memory_gb": machine.memory_gb,
            "assumed_tflops": machine.assumed_tflops,
            "assumed_precision": machine.assumed_precision,
        },
        "speeds": [
            {**form._asdict(), "tflops": speed.tflops, "measured_runs": speed.runs}
            for form, speed in expected_speeds(plan).items()
        ],
        "pretrainings": pretrainings,
        "evaluations": evaluations,
        "shared": plan.runs_saved_by_sharing,
        "done": count_finished(plan.runs),
        "to_run": len(plan.missing),
        "gpu_hours": total_device_hours(plan.missing),
        "first_table_hours": estimate.first_table_hours,
        "notes": estimate.notes,
        "disk": {
            "kept_bytes": kept_disk_bytes(estimate.todo),
            "peak_bytes": peak_disk_bytes(estimate.todo, estimate.cluster or SINGLE_DEVICE),
        },
        "tables": [_table_json(*table) for table in zip(plan.expansions, list_runs_by_table(plan), strict=True)],
        "cluster": None if estimate.cluster is None else _cluster_json(estimate.todo, estimate.cluster),
        "photographs": [asdict(dataset) for dataset in plan.dataset_footprints()],
        "runs": [_run_json(run, plan) for run in plan.runs],
    }


def _table_json(expansion: ExpandedTable, completion: TableRuns) -> dict[str, Any]:
    return {
        "table": completion.table,
        "cells": len(expansion.cells),
        "seeds": len(expansion.seeds),
        "runs": len(completion.runs),
        "done": count_finished(completion.runs),
        "to_run": len(completion.missing),
        "gpu_hours": total_device_hours(completion.missing),
        "kept_bytes": kept_disk_bytes(completion.missing),
        "beyond_to_run": len(completion.additional),
        "beyond_gpu_hours": total_device_hours(completion.additional),
        "beyond_kept_bytes": kept_disk_bytes(completion.additional),
    }


def _cluster_json(todo: Sequence[PlannedRun], cluster: GpuAllocation) -> dict[str, Any]:
    wall = wall_hours(todo, cluster)
    return {
        "gpus": cluster.gpus,
        "gpus_of_runs": {run.key: cluster.device_count(run) for run in todo},
        "runs": len(todo),
        "wall_hours": wall,
        "busy_fraction": utilisation(todo, wall, cluster),
    }


def _run_json(run: PlannedRun, plan: Plan) -> dict[str, Any]:
    memory_gb = plan.speeds.machine.memory_gb
    gpus, gigabytes = find_fewest_gpus(plan, run, memory_gb) if memory_gb else (None, None)
    return {
        "key": run.key,
        "kind": run.kind,
        "cells": run.cells,
        "seed": run.seed,
        "state": run.status,
        "flops": run.cost.flops,
        "gpu_hours": run.cost.device_hours,
        "disk_bytes": run.cost.disk_bytes,
        "fits_on_gpus": gpus,
        "gpu_memory_gb": gigabytes,
    }
