"""`harness plan`: show which runs are missing, and what they cost."""

from __future__ import annotations

from argparse import ArgumentParser
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from harness.commands.arguments import add_json, add_selection, non_negative_hours, positive_int
from harness.commands.datasets import warn_of_missing_datasets
from harness.commands.output import pluralize, print_json, print_line, print_table, text_table
from harness.commands.planning import plan_runs, print_size_differences, warn_of_changed_code, warn_of_outdated_runs
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.config.expanded_table import ExpandedTable
from harness.core.errors import ConfigError
from harness.planning.budget import BudgetSelection, TableRuns, runs_by_table, select_within_budget
from harness.planning.cost_model import Speed
from harness.planning.disk_space import kept_disk_bytes, peak_disk_bytes
from harness.planning.gpu_sharing import MIN_UPDATE_S
from harness.planning.gpus import ClusterGpus
from harness.planning.plan import Plan, PlannedRun, total_device_hours
from harness.planning.progress import run_title
from harness.planning.site import Site, read_site
from harness.planning.wall_time import SINGLE_DEVICE, GpuAllocation, utilisation, wall_hours
from harness.planning.workers import check_no_bfloat16, choose_worker_counts, fewest_gpus, runs_needing_recomputation
from harness.specs.costs import WorkloadShape


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    """The options of `harness plan`, named as on the command line."""

    names: Sequence[str]
    profile: str
    seeds: int | None = None
    cell: Sequence[str] = ()
    gpu: str | None = None
    gpus: int | None = None
    gpus_per_run: int | None = None
    budget_gpu_hours: float | None = None
    runs: bool = False
    json: bool = False
    draft: ExpandedTable | None = None  # a sweep that need not be saved, which is planned instead of `names`

    def expansions(self) -> list[ExpandedTable]:
        """Return the runs and cells of each requested table. A table that is named twice is included once.

        Raises ConfigError if no runs are declared for the requested tables.
        """
        if self.draft is not None:
            return [self.draft]
        expansions = filter_cells(expand_tables(parse_table_names(self.names), self.profile, self.seeds), self.cell)
        if not expansions:
            raise ConfigError(f"no runs are declared for {', '.join(self.names)}, so there is nothing to plan")
        return expansions

    def cluster(self, plan: Plan, todo: Sequence[PlannedRun], site: Site) -> GpuAllocation | None:
        """Return the cluster that the option `--gpus` describes; None if the option is missing.

        Each run gets the number of GPUs that the user has set. If the user has not set how many GPUs a run gets, each
        run gets as many as in a sweep.
        """
        if self.gpus is None:
            return None
        machine = plan.speeds.machine
        asked = self.gpus_per_run or site.workers
        workers = choose_worker_counts(plan, todo, ClusterGpus(self.gpus, machine.memory_gb), asked)
        return GpuAllocation(
            self.gpus, asked or 1, workers, runs_needing_recomputation(plan, workers, machine.memory_gb)
        )


@dataclass(frozen=True)
class _Estimate:
    """The data that `harness plan` prints.

    `todo` contains the missing runs in execution order; with a budget, only the runs that the budget pays for.
    """

    plan: Plan
    expansions: list[ExpandedTable]
    tables: tuple[TableRuns, ...]
    purchase: BudgetSelection | None
    cluster: GpuAllocation | None
    todo: tuple[PlannedRun, ...]


def add_arguments(parser: ArgumentParser) -> None:
    add_selection(parser)
    add_json(parser)
    parser.add_argument(
        "--gpu", metavar="NAME", help="estimate costs for this type of GPU in experiments/machines.yaml, such as h100"
    )
    parser.add_argument("--gpus", type=positive_int, metavar="N", help="estimate the time on a cluster of N devices")
    parser.add_argument(
        "--gpus-per-run", type=positive_int, metavar="N", help="devices for each run (default: chosen as in a sweep)"
    )
    parser.add_argument(
        "--budget-gpu-hours", type=non_negative_hours, metavar="H", help="show which tables fit into H device-hours"
    )
    parser.add_argument("--runs", action="store_true", help="list every run, even with several tables")
    parser.set_defaults(command=plan)


def plan(**arguments: Any) -> int:
    """Print the state and cost of each run, the cost of each table, the effect of a budget, and the time needed."""
    options = PlanOptions(**arguments)
    if options.gpus is None and options.gpus_per_run is not None:
        raise ConfigError("--gpus-per-run has no effect without --gpus; give both")
    estimate = _estimate(options)
    warn_of_missing_datasets(estimate.plan, read_site())
    if options.json:
        return print_json(_estimate_json(estimate))
    _print_estimate(estimate, every_run=options.runs or len(estimate.expansions) == 1)
    return 0


def print_cost_summary(options: PlanOptions) -> None:
    """Print the cost of all missing runs, without the lists of runs and tables."""
    _print_cost(_estimate(options))


def _estimate(options: PlanOptions) -> _Estimate:
    expansions = options.expansions()
    site = read_site()
    plan = plan_runs(expansions, options.profile, site, options.gpu)
    warn_of_changed_code(plan)
    warn_of_outdated_runs(plan)
    names = [expansion.table for expansion in expansions]
    purchase = None if options.budget_gpu_hours is None else select_within_budget(plan, names, options.budget_gpu_hours)
    bought = {run.key for run in (plan.missing if purchase is None else purchase.runs)}
    todo = tuple(run for run in plan.missing if run.key in bought)
    if not plan.speeds.machine.bfloat16:
        check_no_bfloat16(todo)
    cluster = options.cluster(plan, todo, site)
    return _Estimate(plan, expansions, runs_by_table(plan, names), purchase, cluster, todo)


def _print_estimate(estimate: _Estimate, every_run: bool) -> None:
    plan = estimate.plan
    # the effect of the budget is what the user asked about, so print it before the long lists
    if estimate.purchase is not None:
        _print_budget(estimate.purchase, plan.speeds.machine.device)
    if every_run:
        _print_runs(plan)
    if len(estimate.expansions) > 1:
        _print_tables(estimate)
    _print_dataset_sizes(plan)
    _print_cost(estimate)


def _print_cost(estimate: _Estimate) -> None:
    print_size_differences(estimate.expansions)
    for line in _speed_lines(estimate.plan):
        print_line(line)
    if estimate.cluster is not None:
        _print_gpus_per_run(estimate, estimate.cluster)
        print_line(_wall_line(estimate, estimate.cluster))
    print_line(_disk_line(estimate))
    print_line(_declared_line(estimate.expansions))
    print_line(_totals_line(estimate.plan))


def _print_runs(plan: Plan) -> None:
    machine = plan.speeds.machine
    needed = ["fits on"] if machine.memory_gb else []
    table = text_table(["run", "key", "state"], ["PFLOP", f"{machine.device} hours", "disk MB", *needed])
    for run in plan.runs:
        numbers = [
            f"{run.cost.flops / 1e15:.3g}",
            _format_hours(run.cost.device_hours),
            f"{run.cost.disk_bytes / 1e6:.0f}",
        ]
        if machine.memory_gb:
            gpus, gigabytes = fewest_gpus(plan, run, machine.memory_gb)
            numbers.append(f"{gpus} x {gigabytes:.0f} GB")
        table.add_row(run_title(run), run.key, run.status, *numbers)
    print_table(table)


def _print_tables(estimate: _Estimate) -> None:
    device = estimate.plan.speeds.machine.device
    numbers = ["cells", "runs", "done", "to run", f"{device} hours", "not in tables above", "GB kept"]
    table = text_table(["table"], numbers)
    for expansion, completion in zip(estimate.expansions, estimate.tables, strict=True):
        counts = (len(expansion.cells), len(completion.runs), _count_finished(completion.runs), len(completion.missing))
        costs = (
            _format_hours(total_device_hours(completion.missing)),
            _format_hours(total_device_hours(completion.additional)),
            f"{kept_disk_bytes(completion.missing) / 1e9:.2f}",
        )
        table.add_row(completion.table, *map(str, counts), *costs)
    print_table(table)


def _print_dataset_sizes(plan: Plan) -> None:
    """Print the disk space and CPU cores that ImageNet needs at each stored image size, if the plan is for GPUs."""
    datasets = plan.dataset_footprints() if plan.speeds.machine.memory_gb else []
    if datasets:
        table = text_table(["images to read"], ["GB", f"cores per {plan.speeds.machine.device}"])
        for dataset in datasets:
            table.add_row(dataset.dataset, f"{dataset.disk_bytes / 1e9:.0f}", f"{dataset.cores_a_gpu:.1f}")
        print_table(table)


def _print_gpus_per_run(estimate: _Estimate, cluster: GpuAllocation) -> None:
    """Print how many GPUs the runs of each kind get, and why; print nothing if the plan is for a CPU."""
    memory_gb = estimate.plan.speeds.machine.memory_gb
    if memory_gb is None:
        return
    alike = Counter(
        (run.kind, cluster.device_count(run), fewest_gpus(estimate.plan, run, memory_gb)[0]) for run in estimate.todo
    )
    table = text_table(["runs"], ["fewest GPUs", "GPUs each", "reason"])
    for (kind, assigned, fewest), runs in alike.items():
        chosen = "shorter sweep" if assigned > fewest else "memory" if assigned > 1 else "one is enough"
        why = "requested" if cluster.gpus_per_run > 1 else chosen
        table.add_row(f"{runs} {kind}", str(fewest), str(assigned), why)
    print_table(table)


def _count_finished(runs: Sequence[PlannedRun]) -> int:
    return sum(run.finished for run in runs)


def _expected_speeds(plan: Plan) -> dict[WorkloadShape, Speed]:
    """Return the expected speed of the missing runs, for each combination of kind, encoder and image size."""
    return {form: plan.speeds.speed(form) for form in sorted({run.cost.shape for run in plan.missing})}


def _speed_lines(plan: Plan) -> list[str]:
    machine = plan.speeds.machine
    memory = f" ({machine.memory_gb:g} GB)" if machine.memory_gb else ""
    speeds = _expected_speeds(plan)
    lines = [
        f"{machine.device}{memory}, {form.kind} of {form.encoder} at {form.image_size} px: "
        f"{speed.tflops:.3g} TFLOP/s, measured on {pluralize(speed.runs, 'run')}"
        for form, speed in speeds.items()
        if speed.runs
    ]
    if any(not speed.runs for speed in speeds.values()):
        share = f"{machine.assumed_fraction:.3g} of its {machine.assumed_precision} peak"
        lines.append(
            f"{machine.device}{memory}, assumed speed where nothing was measured yet: "
            f"{machine.assumed_tflops:.3g} TFLOP/s ({share})"
        )
    if saved := [run.cost.saved_hours for run in plan.missing if run.cost.saved_hours]:
        lines.append(
            f"sharing GPUs saves {_format_hours(sum(saved))} {machine.device} hours "
            f"in {pluralize(len(saved), 'small run')}, "
            f"assuming that an update takes at least {1000 * MIN_UPDATE_S:g} ms"
        )
    return lines


def _print_budget(purchase: BudgetSelection, device: str) -> None:
    affordable = len(purchase.affordable)
    ending = ", cheapest first:" if affordable else ""
    print_line(f"{purchase.budget_hours:g} {device} hours complete {pluralize(affordable, 'table')}{ending}")
    if affordable:
        table = text_table(["table"], ["to run", f"{device} hours", "total so far"])
        so_far: list[PlannedRun] = []
        for completion in purchase.affordable:
            so_far += completion.additional
            table.add_row(
                completion.table,
                str(len(completion.additional)),
                _format_hours(total_device_hours(completion.additional)),
                _format_hours(total_device_hours(so_far)),
            )
        print_table(table)
    used = _format_hours(total_device_hours(purchase.runs))
    print_line(f"{used} {device} hours used, {_format_hours(purchase.remaining_hours)} left")
    if purchase.unaffordable:
        print_line("tables beyond the budget, with the additional hours that each needs:")
        table = text_table(["table"], ["to run", f"{device} hours", "hours short"])
        for completion in purchase.unaffordable:
            more = total_device_hours(completion.additional)
            table.add_row(
                completion.table,
                str(len(completion.additional)),
                _format_hours(more),
                _format_hours(more - purchase.remaining_hours),
            )
        print_table(table)


def _wall_line(estimate: _Estimate, cluster: GpuAllocation) -> str:
    todo, wall = estimate.todo, wall_hours(estimate.todo, cluster)
    each = sorted({cluster.device_count(run) for run in todo}) or [cluster.gpus_per_run]
    a_run = f"{each[0]} to {each[-1]}" if len(each) > 1 else str(each[0])
    saving = (
        f"; {len(cluster.recomputing_runs)} recompute activations to fit into memory"
        if cluster.recomputing_runs
        else ""
    )
    return (
        f"{cluster.gpus} x {estimate.plan.speeds.machine.device}, {a_run} per run: {_format_hours(wall)} hours for "
        f"{pluralize(len(todo), 'run')}; device utilisation {utilisation(todo, wall, cluster):.0%}{saving}"
    )


def _disk_line(estimate: _Estimate) -> str:
    """Describe the disk space of the runs in `todo`; without `--gpus`, assume that one run is executed at a time."""
    cluster = estimate.cluster
    where = f"on {cluster.gpus} x {estimate.plan.speeds.machine.device}" if cluster else "with one run at a time"
    kept, peak = kept_disk_bytes(estimate.todo) / 1e9, peak_disk_bytes(estimate.todo, cluster or SINGLE_DEVICE) / 1e9
    return f"disk for {pluralize(len(estimate.todo), 'run')}: {kept:.2f} GB kept, at most {peak:.2f} GB at once {where}"


def _declared_line(expansions: Sequence[ExpandedTable]) -> str:
    cells = sum(len(expansion.cells) for expansion in expansions)
    most = max(len(expansion.seeds) for expansion in expansions)
    return f"{pluralize(len(expansions), 'table')}, {pluralize(cells, 'cell')}, {pluralize(most, 'seed')}"


def _totals_line(plan: Plan) -> str:
    pretrainings, evaluations = _count_kinds(plan)
    return (
        f"{pluralize(pretrainings, 'pretraining')} and {pluralize(evaluations, 'evaluation')} "
        f"({plan.runs_saved_by_sharing} saved by sharing); "
        f"{_count_finished(plan.runs)} finished, {len(plan.missing)} to run: "
        f"{_format_hours(total_device_hours(plan.missing))} {plan.speeds.machine.device} hours{_speed_basis(plan)}"
    )


def _count_kinds(plan: Plan) -> tuple[int, int]:
    """Return the number of pretrainings and the number of evaluations in a plan."""
    evaluations = sum(not run.spec.is_pretraining for run in plan.runs)
    return len(plan.runs) - evaluations, evaluations


def _speed_basis(plan: Plan) -> str:
    """Return a note that says whether the estimated hours are based on measured or on assumed speeds."""
    speeds = _expected_speeds(plan).values()
    measured, assumed = sum(speed.runs for speed in speeds), any(not speed.runs for speed in speeds)
    if not measured:
        return " (assumed speed)" if assumed else ""
    return f" (measured on {pluralize(measured, 'run')}{', partly assumed' if assumed else ''})"


def _format_hours(value: float) -> str:
    """Format a number of hours with two decimals, or with two significant digits if it is below 1."""
    return f"{value:.2f}" if abs(value) >= 1 or value == 0 else f"{value:#.2g}"


def _estimate_json(estimate: _Estimate) -> dict[str, Any]:
    """Return the data that `--json` prints; docs/planning.md describes every name in it."""
    plan, machine = estimate.plan, estimate.plan.speeds.machine
    pretrainings, evaluations = _count_kinds(plan)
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
            for form, speed in _expected_speeds(plan).items()
        ],
        "pretrainings": pretrainings,
        "evaluations": evaluations,
        "shared": plan.runs_saved_by_sharing,
        "done": _count_finished(plan.runs),
        "to_run": len(plan.missing),
        "gpu_hours": total_device_hours(plan.missing),
        "disk": {
            "kept_bytes": kept_disk_bytes(estimate.todo),
            "peak_bytes": peak_disk_bytes(estimate.todo, estimate.cluster or SINGLE_DEVICE),
        },
        "tables": [_table_json(*table) for table in zip(estimate.expansions, estimate.tables, strict=True)],
        "budget": None if estimate.purchase is None else _budget_json(estimate.purchase),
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
        "done": _count_finished(completion.runs),
        "to_run": len(completion.missing),
        "gpu_hours": total_device_hours(completion.missing),
        "kept_bytes": kept_disk_bytes(completion.missing),
        "beyond_to_run": len(completion.additional),
        "beyond_gpu_hours": total_device_hours(completion.additional),
        "beyond_kept_bytes": kept_disk_bytes(completion.additional),
    }


def _budget_json(purchase: BudgetSelection) -> dict[str, Any]:
    return {
        "gpu_hours": purchase.budget_hours,
        "spent_gpu_hours": total_device_hours(purchase.runs),
        "bought": [
            {
                "table": completion.table,
                "to_run": len(completion.additional),
                "gpu_hours": total_device_hours(completion.additional),
            }
            for completion in purchase.affordable
        ],
        "left_out": [
            {
                "table": completion.table,
                "to_run": len(completion.additional),
                "gpu_hours": total_device_hours(completion.additional),
                "short_gpu_hours": total_device_hours(completion.additional) - purchase.remaining_hours,
            }
            for completion in purchase.unaffordable
        ],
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
    gpus, gigabytes = fewest_gpus(plan, run, memory_gb) if memory_gb else (None, None)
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
