"""Print an estimate as text, for `harness plan` and `harness rehearse`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from harness.commands.output import print_lines, print_table, text_table
from harness.config.expanded_table import ExpandedTable
from harness.core.notice import print_line
from harness.core.wording import pluralize
from harness.launch.disk_space import kept_disk_bytes, peak_disk_bytes
from harness.launch.gpus import find_fewest_gpus
from harness.launch.plan import Plan, total_device_hours
from harness.launch.progress import run_title
from harness.launch.table_runs import list_runs_by_table
from harness.launch.wall_time import SINGLE_DEVICE, GpuAllocation, utilisation, wall_hours
from harness.study.plans import Estimate, count_finished, expected_speeds, format_hours, format_hours_range


def print_estimate(estimate: Estimate, every_run: bool) -> None:
    plan = estimate.plan
    if every_run:
        _print_runs(plan)
    if len(estimate.plan.expansions) > 1:
        _print_tables(estimate)
    _print_dataset_sizes(plan)
    print_cost(estimate)


def print_cost(estimate: Estimate) -> None:
    print_lines(estimate.notes)
    for line in _speed_lines(estimate.plan):
        print_line(line)
    if estimate.cluster is not None:
        _print_gpus_per_run(estimate, estimate.cluster)
        print_line(_wall_line(estimate, estimate.cluster))
    if (first := estimate.first_table_hours) is not None:
        where = "" if estimate.cluster else f" on one {estimate.plan.speeds.machine.device}"
        one, every = (
            format_hours_range(end, estimate.todo, estimate.plan.speeds) for end in (first, estimate.wall_hours)
        )
        print_line(f"a whole first seed after {one} hours, all after {every}{where}")
    print_line(_disk_line(estimate))
    print_line(_declared_line(estimate.plan.expansions))
    print_line(str(estimate))


def _print_runs(plan: Plan) -> None:
    machine = plan.speeds.machine
    needed = ["fits on"] if machine.memory_gb else []
    table = text_table(["run", "key", "state"], ["PFLOP", f"{machine.device} hours", "disk MB", *needed])
    # the title of a run may hold the path of an encoder, which must not push key and state out of the line
    table.columns[0].no_wrap, table.columns[0].overflow = False, "fold"
    for run in plan.runs:
        numbers = [
            f"{run.cost.flops / 1e15:.3g}",
            format_hours(run.cost.device_hours),
            f"{run.cost.disk_bytes / 1e6:.0f}",
        ]
        if machine.memory_gb:
            gpus, gigabytes = find_fewest_gpus(plan, run, machine.memory_gb)
            numbers.append(f"{gpus} x {gigabytes:.0f} GB")
        table.add_row(run_title(run), run.key, run.status, *numbers)
    print_table(table)


def _print_tables(estimate: Estimate) -> None:
    device = estimate.plan.speeds.machine.device
    numbers = ["cells", "runs", "done", "to run", f"{device} hours", "hours not counted above", "GB kept"]
    table = text_table(["table"], numbers)
    for expansion, completion in zip(estimate.plan.expansions, list_runs_by_table(estimate.plan), strict=True):
        counts = (len(expansion.cells), len(completion.runs), count_finished(completion.runs), len(completion.missing))
        costs = (
            format_hours(total_device_hours(completion.missing)),
            format_hours(total_device_hours(completion.additional)),
            f"{kept_disk_bytes(completion.missing) / 1e9:.2f}",
        )
        table.add_row(completion.table, *map(str, counts), *costs)
    print_table(table)


def _print_dataset_sizes(plan: Plan) -> None:
    """Print the disk space and CPU cores that ImageNet needs at each stored image size, if the plan is for GPUs."""
    datasets = plan.dataset_footprints() if plan.speeds.machine.memory_gb else []
    if datasets:
        table = text_table(
            ["images to read"], ["GB", f"cores per {plan.speeds.machine.device}: pretraining", "evaluation"]
        )
        for dataset in datasets:
            cores = (f"{dataset.cores_a_gpu:.1f}", f"{dataset.evaluation_cores_a_gpu:.1f}")
            table.add_row(dataset.dataset, f"{dataset.disk_bytes / 1e9:.0f}", *cores)
        print_table(table)
        if (speed := plan.speeds.loader_speed) < 1:
            print_line(f"FFCV is not installed here, so this plan loads images at {speed:.0%} speed (docs/install.md)")


def _print_gpus_per_run(estimate: Estimate, cluster: GpuAllocation) -> None:
    """Print how many GPUs the runs of each kind get, and why; print nothing if the plan is for a CPU."""
    memory_gb = estimate.plan.speeds.machine.memory_gb
    if memory_gb is None:
        return
    alike = Counter(
        (run.kind, cluster.device_count(run), find_fewest_gpus(estimate.plan, run, memory_gb)[0])
        for run in estimate.todo
    )
    table = text_table(["runs"], ["fewest GPUs", "GPUs each", "reason"])
    for (kind, assigned, fewest), runs in alike.items():
        chosen = "to finish sooner" if assigned > fewest else "memory" if assigned > 1 else "one is enough"
        why = "requested" if cluster.gpus_per_run > 1 else chosen
        table.add_row(f"{runs} {kind}", str(fewest), str(assigned), why)
    print_table(table)


def _speed_lines(plan: Plan) -> list[str]:
    machine = plan.speeds.machine
    memory = f" ({machine.memory_gb:g} GB)" if machine.memory_gb else ""
    speeds = expected_speeds(plan)
    lines = [
        f"{machine.device}{memory}, {form.kind} of {form.encoder} at {form.image_size} px in {form.precision}: "
        f"{speed.tflops:.3g} TFLOP/s, measured on {pluralize(speed.runs, 'run')}"
        for form, speed in speeds.items()
        if speed.runs
    ]
    if any(not speed.runs for speed in speeds.values()):
        lines.append(
            f"{machine.device}{memory}, assumed speed where nothing was measured yet: "
            f"{machine.assumed_tflops:.3g} TFLOP/s (a ResNet-50 in {machine.assumed_precision})"
        )
        lines.append("until `harness rehearse` has measured the speed, single numbers of hours are low estimates")
    costs = [run.cost for run in plan.missing]
    beyond = (cost.loader_hours - max(cost.compute_hours, cost.host_hours) for cost in costs)
    if waits := [hours for hours in beyond if hours > 0]:
        lines.append(
            f"waiting for images costs {format_hours(sum(waits))} {machine.device} hours "
            f"in {pluralize(len(waits), 'run')}, assuming {plan.speeds.cores_a_gpu} cores per GPU (HARNESS_THREADS)"
        )
    return lines


def _wall_line(estimate: Estimate, cluster: GpuAllocation) -> str:
    todo, wall = estimate.todo, wall_hours(estimate.todo, cluster)
    hours = format_hours_range(wall, todo, estimate.plan.speeds)
    each = sorted({cluster.device_count(run) for run in todo}) or [cluster.gpus_per_run]
    a_run = f"{each[0]} to {each[-1]}" if len(each) > 1 else str(each[0])
    saving = (
        f"; {len(cluster.recomputing_runs)} use activation checkpointing to fit into memory"
        if cluster.recomputing_runs
        else ""
    )
    return (
        f"{cluster.gpus} x {estimate.plan.speeds.machine.device}, {a_run} per run: {hours} hours for "
        f"{pluralize(len(todo), 'run')}; device utilisation {utilisation(todo, wall, cluster):.0%}{saving}"
    )


def _disk_line(estimate: Estimate) -> str:
    """Describe the disk space of the missing runs; without `--gpus`, assume that one run is executed at a time."""
    cluster = estimate.cluster
    where = f"on {cluster.gpus} x {estimate.plan.speeds.machine.device}" if cluster else "with one run at a time"
    todo = estimate.todo
    kept = kept_disk_bytes(todo) / 1e9
    peak = peak_disk_bytes(todo, cluster or SINGLE_DEVICE) / 1e9
    return f"disk for {pluralize(len(todo), 'run')}: {kept:.2f} GB kept, at most {peak:.2f} GB at once {where}"


def _declared_line(expansions: Sequence[ExpandedTable]) -> str:
    cells = sum(len(expansion.cells) for expansion in expansions)
    counts = {len(expansion.seeds) for expansion in expansions}
    seeds = "up to " * (len(counts) > 1) + pluralize(max(counts), "seed")
    return f"{pluralize(len(expansions), 'table')}, {pluralize(cells, 'cell')}, {seeds}"
