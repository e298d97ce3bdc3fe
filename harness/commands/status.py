"""`harness status`: show the progress of the runs."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from dataclasses import asdict

from harness.commands.arguments import (
    NAMES_HELP,
    RowChoice,
    add_cells,
    add_json,
    add_profile,
    add_row_choices,
    add_seeds,
)
from harness.commands.output import print_json, print_line
from harness.commands.own_rows import name_tables_with_rows
from harness.commands.planning import plan_runs, warn_of_changed_code, warn_of_outdated_runs
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.commands.status_overview import print_overview
from harness.monitoring.progress import describe_run_counts, read_snapshots, run_title
from harness.planning.site import read_site


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    add_seeds(parser)
    add_cells(parser)
    add_row_choices(parser)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"sweeps, {NAMES_HELP} (default: an overview)")
    add_json(parser)
    parser.set_defaults(command=status)


def status(
    names: Sequence[str],
    profile: str,
    seeds: int | None,
    cell: Sequence[str],
    json: bool,
    rows: Sequence[RowChoice] = (),
) -> int:
    """Print the progress of every requested run, no matter which process executes it; by default, an overview."""
    site = read_site()
    names = name_tables_with_rows(names, rows, profile)
    if not (names or cell or json):
        print_overview(site, profile)
        return 0
    expansions = filter_cells(expand_tables(parse_table_names(names), profile, seeds), cell)
    plan = plan_runs(expansions, profile, site)
    warn_of_changed_code(plan)
    warn_of_outdated_runs(plan)
    snapshots = read_snapshots(plan, site.runs)
    if json:
        return print_json(
            [
                {
                    "key": snapshot.run.key,
                    "run": run_title(snapshot.run),
                    "state": snapshot.status,
                    "share": snapshot.fraction_done,
                    "eta_s": snapshot.eta_s,
                    "phase": snapshot.phase,
                    "diagnosis": snapshot.diagnosis and asdict(snapshot.diagnosis),
                }
                for snapshot in snapshots
            ]
        )
    for snapshot in snapshots:
        print_line(f"{snapshot.status:12} {snapshot.fraction_done:4.0%}  {snapshot.describe()}")
    print_line(describe_run_counts(snapshots))
    return 0
