"""`harness status`: show the progress of the runs."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence

from harness.commands.arguments import add_json, add_selection
from harness.commands.output import print_json, print_line
from harness.commands.planning import plan_runs, warn_of_changed_code, warn_of_outdated_runs
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.core.units import format_duration
from harness.planning.progress import describe_run_counts, read_snapshots, run_title
from harness.planning.site import read_site


def add_arguments(parser: ArgumentParser) -> None:
    add_selection(parser)
    add_json(parser)
    parser.set_defaults(command=status)


def status(names: Sequence[str], profile: str, seeds: int | None, cell: Sequence[str], json: bool) -> int:
    """Print the progress of every run, no matter which process executes it."""
    site = read_site()
    expansions = filter_cells(expand_tables(parse_table_names(names), profile, seeds), cell)
    plan = plan_runs(expansions, profile, site)
    warn_of_changed_code(plan)
    warn_of_outdated_runs(plan)
    board = read_snapshots(plan, site.runs)
    if json:
        return print_json(
            [
                {
                    "key": line.run.key,
                    "run": run_title(line.run),
                    "state": line.status,
                    "share": line.fraction_done,
                    "eta_s": line.eta_s,
                }
                for line in board
            ]
        )
    for line in board:
        eta = f", ETA {format_duration(line.eta_s)}" if line.status == "running" else ""
        print_line(f"{line.status:12} {line.fraction_done:4.0%}  {run_title(line.run)}{eta}")
    print_line(describe_run_counts(board))
    return 0
