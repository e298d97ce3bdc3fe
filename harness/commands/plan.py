"""`harness plan`: show which runs are missing, and what they cost."""

import math
import os
import shlex
from argparse import ArgumentParser
from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

from harness.commands.arguments import add_json, positive_int
from harness.commands.grammar import add_study_arguments, has_target, resolve_arguments
from harness.commands.output import print_json, print_lines, print_table, text_table
from harness.config.experiment.definition import Experiment
from harness.config.experiment.naming import has_default_name
from harness.config.experiment.writing import format_yaml, to_file_content
from harness.config.settings.profile import PRECISION_VARIABLE
from harness.core.paths import postpone_home
from harness.core.text import print_line
from harness.planning.estimate import Estimate, count_finished, expected_speeds, format_hours
from harness.planning.gpus import find_fewest_gpus
from harness.planning.oversized import OversizedCells
from harness.planning.plan import Plan, PlannedRun, run_title, total_device_hours
from harness.planning.simulation import kept_disk_bytes
from harness.study.resolved import ResolvedStudy
from harness.study.stages import plan_study, require_runs, summarize_study


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    parser.add_argument(
        "--gpu",
        metavar="NAME",
        help="estimate costs for a GPU in experiments/machines.yaml, such as h100, or a GPU used by earlier runs",
    )
    parser.add_argument("--gpus", type=positive_int, metavar="N", help="estimate the time on a cluster of N devices")
    parser.add_argument("--runs", action="store_true", help="list every run with its state, cost and memory")
    parser.add_argument("--details", action="store_true", help="list speeds, and the disk space and cores for data")
    parser.add_argument("--yaml", action="store_true", help="print the experiment as a file that you can edit and run")
    parser.set_defaults(command=plan, command_line="")


@postpone_home()
def plan(
    *,
    command_line: str,
    json: bool,
    yaml: bool,
    runs: bool,
    details: bool,
    gpu: str | None,
    gpus: int | None,
    **arguments: Any,
) -> int:
    """Print the summary and the cost, a breakdown by table if there are several, and any requested details."""
    study = resolve_arguments(arguments, "command")
    if yaml:
        require_runs(study, "plan")
        experiments = [experiment for experiment in study.request.experiments if experiment.has_runs]
        print("---\n".join(map(_format_file, experiments)), end="")
        return 0
    estimate = plan_study(study, gpus=gpus, gpu=gpu)
    command = ""
    if estimate.oversized:
        typed = command_line if has_target(arguments) else f"{command_line} all"  # `run` has no default target
        command = write_command_for_rest(typed, estimate.oversized)
    if json:
        return print_json(describe_estimate(estimate) | {"command_for_rest": command or None})
    print_plan(study, estimate, runs=runs, details=details, command_for_rest=command)
    return 0


def write_command_for_rest(command_line: str, oversized: OversizedCells) -> str:
    """Turn the command line of a plan or a dry run into the command that runs the cells that fit."""
    parser = ArgumentParser(add_help=False)
    for flag in ("--json", "--runs", "--details", "--dry-run"):
        parser.add_argument(flag, action="store_true")
    parser.add_argument("--gpu")
    parser.add_argument("--gpus")
    _, (program, name, *words) = parser.parse_known_args(shlex.split(command_line))
    words = [program, "run" if name == "plan" else name, *words]
    if precision := os.environ.get(PRECISION_VARIABLE):  # `make plan HARNESS_PRECISION=...` sets it only for the plan
        words.insert(0, f"{PRECISION_VARIABLE}={precision}")
    return f"{shlex.join(words)} {oversized.option}"


def _format_file(experiment: Experiment) -> str:
    """Return an experiment's file. Unlike a saved file, it also states the user's name and snapshots."""
    name = {} if experiment.is_packaged or has_default_name(experiment) else {"name": experiment.name}
    snapshots = {} if experiment.snapshot_every is None else {"snapshot_every": experiment.snapshot_every}
    return format_yaml(name | to_file_content(experiment) | snapshots)


def print_plan(
    study: ResolvedStudy, estimate: Estimate, *, runs: bool, details: bool = False, command_for_rest: str = ""
) -> None:
    print_lines(summarize_study(study, estimate))
    print_lines(str(estimate).splitlines())
    if command_for_rest:
        print_line(f"to run the rest: {command_for_rest}")
    if len(estimate.plan.table_specs) > 1:
        _print_tables(estimate.plan)
    if details:
        _print_speeds(estimate.plan)
        _print_datasets(estimate.plan)
    if runs:
        _print_runs(estimate.plan)


def print_cost(estimate: Estimate) -> None:
    print_lines(str(estimate).splitlines())
    print_lines(estimate.notes)


def _print_tables(plan: Plan) -> None:
    hours = f"{plan.speeds.machine.device} hours"
    table = text_table(["table"], ["cells", "runs", "done", "to run", hours, "additional hours", "GB kept"])
    for row in describe_tables(plan):
        table.add_row(
            *(str(row[name]) for name in ("table", "cells", "runs", "done", "to_run")),
            format_hours(row["gpu_hours"]),
            format_hours(row["beyond_gpu_hours"]),
            f"{row['kept_bytes'] / 1e9:.2f}",
        )
    print_line("")
    print_table(table)


def _print_speeds(plan: Plan) -> None:
    table = text_table(["runs", "encoder", "precision"], ["px", "TFLOP/s", "measured runs"])
    for shape, speed in expected_speeds(plan).items():
        numbers = [str(shape.image_size), f"{speed.tflops:.3g}", str(speed.runs)]
        kind = f"{shape.kind}, custom transform" if shape.transform else shape.kind
        table.add_row(kind, shape.encoder, shape.precision, *numbers)
    print_line("")
    print_table(table)


def _print_datasets(plan: Plan) -> None:
    """Print the disk space and CPU cores that ImageNet needs at each stored image size, if the plan is for GPUs."""
    speeds = plan.speeds
    datasets = plan.dataset_footprints()
    if not datasets or not speeds.machine.memory_gb:
        return
    table = text_table(["dataset"], ["GB", f"cores per {speeds.machine.device}: pretraining", "evaluation"])
    for dataset in datasets:
        cores = [f"{dataset.cores_a_gpu:.1f}", f"{dataset.evaluation_cores_a_gpu:.1f}"]
        table.add_row(dataset.dataset, f"{dataset.disk_bytes / 1e9:.0f}", *cores)
    print_line("")
    print_table(table)
    print_line(f"this plan assumes {speeds.cores_a_gpu} cores per GPU (HARNESS_THREADS)")


def _print_runs(plan: Plan) -> None:
    machine = plan.speeds.machine
    columns = ["PFLOP", f"{machine.device} hours", "disk MB"]
    if machine.memory_gb:
        columns.append("fits on")
    table = text_table(["run", "key", "state"], columns)
    # a run title can contain a long encoder path, which must not push the key and the state off the line
    table.columns[0].no_wrap = False
    table.columns[0].overflow = "fold"
    for run in plan.runs:
        cost = run.cost
        hours = format_hours(cost.device_hours + run.compile_hours)
        numbers = [f"{cost.flops / 1e15:.3g}", hours, f"{cost.disk_bytes / 1e6:.0f}"]
        if machine.memory_gb:
            gpus, gigabytes = find_fewest_gpus(plan, run, machine.memory_gb)
            numbers.append(f"{gpus} x {gigabytes:.0f} GB")
        table.add_row(run_title(run), run.key, run.status, *numbers)
    print_line("")
    print_table(table)


def describe_estimate(estimate: Estimate) -> dict[str, Any]:
    """Return the data that `--json` prints."""
    plan = estimate.plan
    machine = plan.speeds.machine
    pretrainings = sum(run.spec.is_pretraining for run in plan.runs)
    return {
        "profile": plan.profile,
        "machine": {
            "device": machine.device,
            "memory_gb": machine.memory_gb,
            "assumed_tflops": machine.assumed_tflops,
            "assumed_precision": machine.assumed_precision,
        },
        "speeds": [
            {
                "kind": shape.kind,
                "encoder": shape.encoder,
                "image_size": shape.image_size,
                "precision": shape.precision,
                "tflops": speed.tflops,
                "measured_runs": speed.runs,
            }
            for shape, speed in expected_speeds(plan).items()
        ],
        "pretrainings": pretrainings,
        "evaluations": len(plan.runs) - pretrainings,
        "shared": plan.runs_saved_by_sharing,
        "done": count_finished(plan.runs),
        "to_run": len(plan.missing),
        "reruns": {"to_run": len(estimate.later_runs), "gpu_hours": total_device_hours(estimate.later_runs)},
        "gpu_hours": estimate.device_hours,
        "first_table_hours": estimate.first_table_hours,
        "notes": estimate.notes,
        "fitting_profile": estimate.fitting_profile,
        "disk": {
            "kept_bytes": kept_disk_bytes(estimate.whole_plan.missing),
            "peak_bytes": estimate.schedule.peak_disk_bytes,
        },
        "tables": list(describe_tables(plan)),
        "cluster": _cluster_json(estimate) if estimate.gpus else None,
        "photographs": [asdict(dataset) for dataset in plan.dataset_footprints()],
        "runs": [_run_json(run, plan) for run in plan.runs],
    }


def describe_tables(plan: Plan) -> Iterator[dict[str, Any]]:
    """Yield each table's run counts and costs. The `beyond_*` values exclude runs shared with earlier tables."""
    counted: set[str] = set()
    for table_spec in plan.table_specs:
        runs = [run for run in plan.runs if table_spec.table_id in run.tables]
        missing = [run for run in runs if run.is_missing]
        additional = [run for run in missing if run.key not in counted]
        counted.update(run.key for run in missing)
        yield {
            "table": table_spec.table_id,
            "cells": len(table_spec.cells),
            "seeds": len(table_spec.seeds),
            "runs": len(runs),
            "done": count_finished(runs),
            "to_run": len(missing),
            "gpu_hours": total_device_hours(missing),
            "kept_bytes": kept_disk_bytes(missing),
            "beyond_to_run": len(additional),
            "beyond_gpu_hours": total_device_hours(additional),
            "beyond_kept_bytes": kept_disk_bytes(additional),
        }


def _cluster_json(estimate: Estimate) -> dict[str, Any]:
    needs = estimate.oversized.needs if estimate.oversized else {}
    return {
        "gpus": estimate.gpus,
        "gpus_of_oversized_cells": {address: need if math.isfinite(need) else None for address, need in needs.items()},
        "gpus_of_runs": {run.key: estimate.resources[run.key].workers for run in estimate.todo},
        "runs": len(estimate.todo),
        "wall_hours": estimate.wall_hours,
        "busy_fraction": estimate.schedule.busy_fraction,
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
        "compile_hours": run.compile_hours,
        "disk_bytes": run.cost.disk_bytes,
        "fits_on_gpus": gpus,
        "gpu_memory_gb": gigabytes,
    }
