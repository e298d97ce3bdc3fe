"""`harness run`: execute the missing runs, then write the tables and figures."""

from __future__ import annotations

import time
from argparse import ArgumentParser
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from harness.commands.arguments import NAMES_HELP, RowChoice, add_cells, add_profile, add_row_choices, add_seeds
from harness.commands.datasets import ensure_datasets, table10_datasets
from harness.commands.examination import examine_own_methods
from harness.commands.output import print_line, print_warning
from harness.commands.own_rows import keep_cheapest_cells, name_tables_with_rows, print_own_row_advice
from harness.commands.plan_text import print_work_ahead
from harness.commands.planning import plan_runs, price_on_machine, warn_of_outdated_runs
from harness.commands.rendering import read_inputs_from_home, render_report
from harness.commands.report_folders import check_report_folders, report_folder
from harness.commands.results import open_store
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.commands.tables import read_layouts
from harness.monitoring.progress import describe_notes, run_title
from harness.monitoring.requests import Request, announce_request
from harness.planning.gpus import find_local_machine
from harness.planning.lost_networks import retire_lost_candidates
from harness.planning.plan import Plan, PlannedRun, read_status
from harness.planning.site import Site, check_site_writable, read_site
from harness.reporting.layouts.protocol_tables import IMAGE_COUNT_TABLE
from harness.reporting.layouts.sweep_layout import SweepLayout
from harness.tracking.record import Record, RecordError
from harness.tracking.retire import retire_run
from harness.tracking.sync import BackgroundSync

if TYPE_CHECKING:
    from harness.scheduling.driver_base import DriverOutcome


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    add_seeds(parser)
    add_cells(parser)
    add_row_choices(parser)
    # `harness run` requires a name, so that nobody starts the runs of all tables by accident
    parser.add_argument("names", nargs="+", metavar="NAME", help=NAMES_HELP)
    parser.add_argument("--redo-changed", action="store_true", help="repeat finished runs if their code has changed")
    parser.set_defaults(command=run)


def run(
    names: Sequence[str],
    profile: str,
    seeds: int | None,
    cell: Sequence[str],
    redo_changed: bool = False,
    rows: Sequence[RowChoice] = (),
) -> int:
    """Execute the missing runs, then write all requested tables and figures.

    If the user names cells, only the runs of these cells are executed. With `redo_changed`, finished runs are executed
    again if the code that computed them has changed since then. With `rows`, only the cells of these encoders and
    methods are executed; without a GPU, only their cheapest cells, unless cells are named.
    """
    started = time.monotonic()
    site = read_site()
    check_site_writable(site)
    names = name_tables_with_rows(names, rows, profile)
    selection = parse_table_names(names)
    check_report_folders(selection, report_folder(profile))
    expansions = expand_tables(selection, profile, seeds)
    chosen = filter_cells(expansions, cell)
    layouts = read_layouts(selection, expansions)
    plan = plan_runs(chosen, profile, site)
    # the networks of a profile for CPUs are so small that the speed of a GPU would say nothing about their time
    local = find_local_machine() if site.is_local and plan.speeds.machine.memory_gb else None
    if local and not local.memory_gb and not cell and (cheapest := keep_cheapest_cells(chosen)) != chosen:
        chosen, plan = cheapest, plan_runs(cheapest, profile, site)
    examine_own_methods(plan, site)
    with announce_request(site.home, Request(tuple(names), profile, seeds, tuple(cell), time.time()), print_warning):
        if redo_changed and _retire_changed_runs(plan, site):
            plan = plan_runs(chosen, profile, site)
        if lost := retire_lost_candidates(plan, site.runs):
            titles = ", ".join(run_title(run) for run in plan.runs if run.key in lost)
            print_line(f"to be repeated, because their networks were deleted after another choice: {titles}")
            plan = plan_runs(chosen, profile, site)
        warn_of_outdated_runs(plan)
        full_plan = plan_runs(expansions, profile, site, measured=False) if chosen != expansions else plan
        ready = ensure_datasets(plan, table10_datasets(layouts, profile).values(), site)
        outcome, records, ready_s = None, {}, time.monotonic() - started
        if ready.missing:
            shown = (layouts.get(expansion.table) for expansion in chosen)
            stops_early = any(isinstance(layout, SweepLayout) and layout.rung_columns for layout in shown)
            print_work_ahead(price_on_machine(ready, local, site) if local else ready, stops_early, chosen)
            print_own_row_advice(chosen)
            outcome = _execute_missing(ready, site, started)
            records = _read_records(ready, site)
            _print_problems(ready, site, outcome, records)
            if any(expansion.is_sweep for expansion in expansions):
                # a search has stopped some trainings, and its table says which
                expansions = expand_tables(selection, profile, seeds)
                layouts = read_layouts(selection, expansions)
        else:
            left = f"{len(plan.missing)} wait for data" if plan.missing else "nothing is left to run"
            print_line(f"{sum(run.finished for run in plan.runs)} of {len(plan.runs)} runs are finished; {left}")
        executed = time.monotonic()
        inputs = read_inputs_from_home(selection, layouts, expansions, full_plan, profile, site)
        render_report(inputs)
    if outcome is not None:
        _print_times(records.values(), outcome, {"data": ready_s, "report": time.monotonic() - executed})
    print_own_row_advice(chosen)
    failed = outcome is not None and bool(outcome.failed or outcome.skipped)
    has_failed_run = any(_has_failed(run, site) for run in plan.runs)
    asked = {(expansion.table, cell) for expansion in chosen for cell in expansion.cells}
    lacks_data = any(where in asked or where[0] == IMAGE_COUNT_TABLE for where in inputs.prepared.commands)
    return 1 if failed or has_failed_run or lacks_data else 0


def _retire_changed_runs(plan: Plan, site: Site) -> bool:
    """Retire the finished runs whose code has changed, and name them; return whether there are any."""
    changed = [run for run in plan.runs if run.other_code]
    for run in changed:
        # `retire_run` marks the run and its evaluations as invalid, so that the next plan contains them again
        retire_run(site.runs, run.key, "its code has changed since then")
    if changed:
        print_line(f"to be repeated: {', '.join(run_title(run) for run in changed)}")
    return bool(changed)


def _execute_missing(plan: Plan, site: Site, command_started: float) -> DriverOutcome:
    start = "starting Ray and" if site.is_local else "connecting to Ray and starting"
    print_line(f"{start} the workers, which can take a minute; results in {site.home}")
    from harness.scheduling.driver import execute_plan  # noqa: PLC0415  # imports Ray

    begun: set[str] = set()
    with BackgroundSync(
        site.runs, open_store(site), [run.key for run in plan.missing], begun, plan.mlflow_tags(), print_warning
    ):
        return execute_plan(plan, site, print_line, begun=begun, command_started=command_started)


def _read_records(plan: Plan, site: Site) -> dict[str, Record]:
    """Return the records of the runs that were just executed, by run key; warn once if some records cannot be read."""
    records, errors = {}, []
    for run in plan.missing:
        try:
            record = site.runs.read(run.key)
        except (OSError, RecordError) as error:
            errors.append(error)
            continue
        if record is not None:
            records[run.key] = record
    if errors:
        lost = f"{len(errors)} of {len(plan.missing)} records cannot be read ({errors[0]})"
        print_warning(f"{lost}; notes and times of these runs are left out")
    return records


def _has_failed(run: PlannedRun, site: Site) -> bool:
    """Return whether a run has failed or its record cannot be read."""
    try:
        return read_status(site.runs, run.key, run.spec) in ("failed", "unreadable")
    except OSError:
        return True


def _print_problems(plan: Plan, site: Site, outcome: DriverOutcome, records: Mapping[str, Record]) -> None:
    """Print which runs failed or were skipped, and the notes that runs have recorded for the user."""
    for failure in outcome.failed:
        record = records.get(failure.key)
        reason = outcome.reasons.get(failure.key) or (record.error if record and record.state == "failed" else None)
        print_warning(
            f"{run_title(failure)} failed: {reason or 'unknown error'} ({site.runs.attempt_folder(failure.key)})"
        )
    for line in describe_notes(
        (run, note) for run in plan.missing if run.key in records for note in records[run.key].notes
    ):
        print_warning(line)
    for skipped in outcome.skipped:
        print_warning(f"{run_title(skipped)} was not run, because a run that it depends on failed")


def _print_times(records: Iterable[Record], outcome: DriverOutcome, ours_s: dict[str, float]) -> None:
    """Print where the time went; the seconds of runs that were executed at the same time are added up."""
    spent = {"pretraining": 0.0, "evaluation": 0.0}
    first_s = 0.0
    for record in records:
        spent["pretraining" if record.kind == "pretrain" else "evaluation"] += record.cost.get("wall_s", 0.0)
        first_s += record.cost.get("first_update_s", 0.0)
    print_line(
        f"{ours_s['data']:.0f} s data, {outcome.start_s:.0f} s start, {outcome.execution_s:.0f} s runs, "
        f"{ours_s['report']:.0f} s report. "
        f"Worker time: {spent['pretraining']:.0f} s pretraining and {spent['evaluation']:.0f} s evaluation, "
        f"of which {first_s:.0f} s until the first updates (compiling)"
    )
