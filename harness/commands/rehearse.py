"""`harness rehearse`: execute short versions of the runs that the tables need, and report problems."""

from __future__ import annotations

import fcntl
import shutil
from argparse import ArgumentParser
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from harness.commands.arguments import RowChoice, add_cells, add_profile, add_row_choices, add_table_names
from harness.commands.datasets import ensure_datasets
from harness.commands.examination import examine_own_methods
from harness.commands.output import pluralize, print_line, print_table, text_table
from harness.commands.own_rows import name_tables_with_rows
from harness.commands.plan import PlanOptions, print_cost_summary
from harness.commands.planning import plan_runs
from harness.commands.report_folders import report_folder
from harness.commands.results import sync_and_read_results
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.commands.tables import build_tables, read_layouts
from harness.config.expanded_table import ExpandedTable
from harness.config.rehearsal import map_short_to_full_keys, shorten_for_rehearsal
from harness.core.errors import ConfigError
from harness.execution.context import KILLED_FILE
from harness.monitoring.progress import describe_notes, run_title
from harness.planning.gpus import ClusterGpus
from harness.planning.plan import Plan, PlannedRun
from harness.planning.site import Site, check_site_writable, check_tables_writable, read_site
from harness.reporting.layouts.prepared_datasets import PreparedDatasets
from harness.reporting.tables.write import write_table
from harness.scheduling.demand import RehearsedRuns
from harness.specs.backbone import find_import_key
from harness.tracking.record import Record
from harness.tracking.runs_folder import FEATURES_FOLDER, RECORD_FILE, RunsFolder


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    add_table_names(parser)
    add_cells(parser)
    add_row_choices(parser)
    parser.set_defaults(command=rehearse)


def rehearse(names: Sequence[str], profile: str, cell: Sequence[str], rows: Sequence[RowChoice] = ()) -> int:
    """Execute short versions of the runs, write the tables, and print problems; return 1 if there are problems.

    Runs that differ only in numbers such as the learning rate are tested by a single short run.
    """
    real = read_site()
    check_site_writable(real)
    check_tables_writable(report_folder(f"{profile}-rehearsal"))
    names = name_tables_with_rows(names, rows, profile)
    selection = parse_table_names(names)
    whole = filter_cells(expand_tables(selection, profile, seeds=None), cell)
    once = filter_cells(expand_tables(selection, profile, seeds=1), cell)
    short = shorten_for_rehearsal(once)
    if not short:
        raise ConfigError(f"no runs are declared for {', '.join(names)}, so there is nothing to rehearse")
    site = real.rehearsal
    with _rehearsal_lock(site):
        plan = _reset_and_plan(short, profile, site, real.runs)
        examine_own_methods(plan, site)
        print_line(
            f"rehearsing {pluralize(len(plan.runs), 'form')} of run for a few updates each; records in {site.home}"
        )
        runs = RehearsedRuns(plan_runs(whole, profile, real), map_short_to_full_keys(short, once))
        problems, gpus = _execute_short_runs(plan, runs, site)
        tables = build_tables(
            read_layouts(selection, short), short, profile, sync_and_read_results(plan, site), PreparedDatasets()
        )
        for table in selection.tables:
            write_table(tables[table], report_folder(f"{profile}-rehearsal"))
        records = {run.key: record for run in plan.runs if (record := site.runs.read(run.key)) is not None}
        _print_speeds(plan, records, gpus.memory_gb)
        for key in records:
            _delete_large_files(site.runs, key)
    devices = [record.environment["device"] for record in records.values() if "device" in record.environment]
    print_line("")
    print_line("cost of the full runs:")
    print_cost_summary(
        PlanOptions(
            names=names,
            profile=profile,
            cell=cell,
            gpu=devices[0] if devices else None,
            gpus=gpus.count or None,
        )
    )
    print_line("")
    for problem in problems:
        print_line(f"problem: {problem}")
    print_line(f"{pluralize(len(problems), 'problem')} in {pluralize(len(plan.runs), 'form')} of run")
    return 1 if problems else 0


@contextmanager
def _rehearsal_lock(site: Site) -> Iterator[None]:
    site.home.mkdir(parents=True, exist_ok=True)
    with (site.home / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ConfigError(f"another rehearsal is running in {site.home}; wait until it ends") from None
        yield


def _reset_and_plan(short: Sequence[ExpandedTable], profile: str, site: Site, real: RunsFolder) -> Plan:
    """Delete earlier results of the short runs, link to the imported encoders, and plan the short runs."""
    plan = plan_runs(short, profile, site, measured=False)
    for key in plan.keys():  # noqa: SIM118  # a plan is not a mapping
        shutil.rmtree(site.runs.run_folder(key), ignore_errors=True)
    for file in (*site.home.glob("mlflow.db*"), site.home / KILLED_FILE):
        file.unlink(missing_ok=True)
    for key in filter(None, {find_import_key(subject) for subject in plan.subjects.values()}):
        if real.attempt_folder(key).is_dir():
            shutil.rmtree(site.runs.run_folder(key), ignore_errors=True)
            site.runs.attempt_folder(key).mkdir(parents=True)
            for file in real.attempt_folder(key).iterdir():  # the weights, and the definition of a foreign network
                if file.is_file() and file.name != RECORD_FILE:
                    (site.runs.attempt_folder(key) / file.name).symlink_to(file)
    return plan_runs(short, profile, site, measured=False)


def _execute_short_runs(plan: Plan, runs: RehearsedRuns, site: Site) -> tuple[list[str], ClusterGpus]:
    """Execute the short runs with the resources of the full runs; return the problems, and the GPUs of the cluster."""
    ready = ensure_datasets(plan, (), site)
    lacking = {run.key for run in plan.missing} - {run.key for run in ready.missing}
    problems = [f"{run_title(run)}: its data is not prepared" for run in plan.runs if run.key in lacking]
    if not ready.missing:
        return problems, ClusterGpus(0)
    from harness.scheduling.driver import execute_plan  # noqa: PLC0415  # imports Ray

    outcome = execute_plan(ready, site, print_line, runs)
    for run in outcome.failed:
        record = site.runs.read(run.key)
        reason = outcome.reasons.get(run.key) or (record.error if record else None) or "unknown error"
        problems.append(f"{run_title(run)}: {reason}")
    problems += [f"{run_title(run)}: not tried, because a run that it depends on failed" for run in outcome.skipped]
    recorded = [(run, record) for run in ready.missing if (record := site.runs.read(run.key)) is not None]
    problems += describe_notes((run, note) for run, record in recorded for note in record.notes)
    problems += [f"{run_title(run)}: {record.error}" for run, record in recorded if record.state == "diverged"]
    return problems, outcome.gpus


def _print_speeds(plan: Plan, records: dict[str, Record], memory_gb: float | None) -> None:
    """Print the state and speed of each short run, and the fraction of time in which it waited for images."""
    held = f"GPU GB (of {memory_gb:.0f})" if memory_gb else "GPU GB"
    table = text_table(["run", "state"], ["devices", held, "s/update", "images/s", "waiting"])
    for run in plan.runs:
        table.add_row(run_title(run), *_speed_row(run, records.get(run.key)))
    print_table(table)


def _speed_row(run: PlannedRun, record: Record | None) -> list[str]:
    if record is None:
        return ["not tried", *["-"] * 5]
    cost, seconds = record.cost, record.cost.get("update_s")
    schedule = getattr(run.spec, "schedule", run.spec)
    images = getattr(schedule, "update_batch", getattr(schedule, "batch", None))
    return [
        record.state,
        str(record.environment.get("world", "-")),
        f"{cost['gpu_peak_bytes'] / 1e9:.1f}" if "gpu_peak_bytes" in cost else "-",
        f"{seconds:.3g}" if seconds else "-",
        f"{images / seconds:.4g}" if images and seconds else "-",
        f"{cost['stalled_s'] / seconds:.0%}" if seconds and "stalled_s" in cost else "-",
    ]


def _delete_large_files(runs: RunsFolder, key: str) -> None:
    """Delete the large files of a rehearsed run, and keep the small ones, from which `harness plan` reads speeds."""
    for name in ("checkpoints", FEATURES_FOLDER):
        shutil.rmtree(runs.attempt_folder(key) / name, ignore_errors=True)
    for file in runs.attempt_folder(key).glob("*.safetensors"):
        file.unlink()
