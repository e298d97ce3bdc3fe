"""`harness smoke-test`: run each type of run for a few steps, and report problems."""

from argparse import ArgumentParser
from typing import Any

from harness.commands.grammar import add_study_arguments, resolve_arguments
from harness.commands.output import print_lines, print_table, text_table
from harness.commands.plan import print_cost
from harness.commands.submit import JobCommand, Submission, add_submit_arguments
from harness.core.text import pluralize, print_line
from harness.launch.slurm.submit import Job
from harness.planning.plan import Plan, PlannedRun, run_title
from harness.study.smoke_test.run import run_smoke_test
from harness.study.stages import check_study, plan_study
from harness.tracking.records import Record


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_submit_arguments(parser, Submission(check_job))
    parser.set_defaults(command=smoke_test, uses_ray=True)


def smoke_test(**arguments: Any) -> int:
    """Print the speeds of the short runs, the cost of the full runs, and the problems; return 1 if there are any."""
    resolved = resolve_arguments(arguments, "files", print_line)
    found = run_smoke_test(resolved, print_line)
    _print_speeds(found.plan, found.records, found.gpus.memory_gb)
    devices = [record.environment["device"] for record in found.records.values() if "device" in record.environment]
    print_lines(["", "cost of the full runs:"])
    print_cost(plan_study(resolved, gpu=devices[0] if devices else None, gpus=found.gpus.count or None))
    print_lines(["", *(f"problem: {problem}" for problem in found.problems)])
    print_line(f"{pluralize(len(found.problems), 'problem')} in {pluralize(len(found.plan.runs), 'short run')}")
    return 1 if found.problems else 0


def _print_speeds(plan: Plan, records: dict[str, Record], memory_gb: float | None) -> None:
    """Print the state and speed of each short run, whether it was compiled, and how long it waited for images."""
    held = f"GPU GB (of {memory_gb:.0f})" if memory_gb else "GPU GB"
    table = text_table(["run", "state", "compiled"], ["devices", held, "s/step", "images/s", "data wait"])
    for run in plan.runs:
        table.add_row(run_title(run), *_speed_row(run, records.get(run.key)))
    print_table(table)


def _speed_row(run: PlannedRun, record: Record | None) -> list[str]:
    if record is None:
        return ["not tried", *["-"] * 6]
    cost = record.cost
    seconds = cost.get("update_s")
    images = run.spec.global_batch_size
    return [
        record.state,
        {True: "yes", False: "no", None: "-"}[record.environment.get("compiled")],
        str(record.environment.get("world", "-")),
        f"{cost['gpu_peak_bytes'] / 1e9:.1f}" if "gpu_peak_bytes" in cost else "-",
        f"{seconds:.3g}" if seconds else "-",
        f"{images / seconds:.4g}" if images and seconds else "-",
        f"{cost['stalled_s'] / seconds:.0%}" if seconds and "stalled_s" in cost else "-",
    ]


def check_job(job: Job, words: list[str], /, dry_run: bool, **arguments: Any) -> JobCommand:
    if dry_run:  # unlike `check`, `plan` needs neither the data nor the cluster's folders
        estimate = plan_study(resolve_arguments(arguments, "command", print_line), **job.gpus)
    else:
        estimate = check_study(resolve_arguments(arguments, "files", print_line), print_line, **job.gpus)
    print_line("the smoke test tries each type of run for a few steps; cost of the full runs:")
    print_cost(estimate)
    return JobCommand(words, needs_gpus=estimate.needs_gpus)
