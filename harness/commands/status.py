"""`harness status`: show the progress of the runs."""

from __future__ import annotations

import time
from argparse import ArgumentParser
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from harness.commands.arguments import add_json
from harness.commands.grammar import add_study_arguments, has_target, make_study
from harness.commands.output import print_json
from harness.config.profile import PRECISION_VARIABLE, read_chosen_precision
from harness.core.errors import UserError
from harness.core.notice import print_line, print_notice
from harness.core.paths import postpone_home
from harness.core.units import format_rough_duration
from harness.core.wording import pluralize
from harness.monitoring.progress import describe_run_counts, read_snapshot, run_title
from harness.monitoring.requests import Request, count_working_commands, read_requests
from harness.planning.plan import PlannedRun
from harness.planning.site import Site, read_site
from harness.study.plans import plan_runs
from harness.study.saving import list_started
from harness.study.study import Study
from harness.tracking.attempt import attempt_seems_over

# with headings and the last line, these fill 24 lines at most
MAX_RUNNING, MAX_REQUESTS = 10, 8
_NOTABLE_STATES = ("running", "failed", "interrupted", "diverged", "outdated", "unreadable")


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    parser.set_defaults(command=status)


@postpone_home()
def status(json: bool, **arguments: Any) -> int:
    """Print the progress of every requested run, no matter which process executes it; by default, an overview."""
    if not (has_target(arguments) or arguments["cell"] or json):
        print_overview(read_site(), arguments["profile"])
        return 0
    snapshots = make_study(arguments).status()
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


def print_overview(site: Site, profile: str) -> None:
    """Print the running runs and the latest requests of all profiles.

    If the home has runs but no requests, the user's sweeps and the papers' tables at `profile` take their place.
    """
    keys = site.runs.keys()
    latest: dict[object, Request] = {}
    for one in read_requests(site.home, print_notice):
        latest.setdefault((one.names, one.profile, one.cells, one.precision), one)
    requests = list(latest.values())
    if keys and not requests:
        sweeps = [experiment.name for experiment in list_started(profile)]
        requests = [Request((name,), profile) for name in ("tables", *sweeps)]
    if not requests:
        print_line(f"nothing has been run in {site.home} yet; `harness run table5b` makes a first table")
        return
    running = [key for key in keys if not attempt_seems_over(site.runs.attempt_folder(key))]
    # this line comes first, because planning all tables takes seconds
    if running:
        print_line(f"{pluralize(len(running), 'run')} running:")
    elif commands := count_working_commands(site.home):
        activities = "preparing data, starting or waiting for workers, or writing tables"
        print_line(f"{pluralize(commands, 'command')} at work, but no run right now: {activities}")
    else:
        print_line("nothing is running")
    planned = {request: _plan_request(request, site) for request in requests[:MAX_REQUESTS]}
    # a run that several requests need is named after the latest
    known = {run.key: run for runs in reversed(planned.values()) for run in runs or ()}
    _print_running(running, known, site)
    earlier = f" (and {len(requests) - len(planned)} earlier)" if len(requests) > len(planned) else ""
    planned = {request: runs for request, runs in planned.items() if _was_made(request, runs)}
    if not planned:
        print_line(f"no experiment has runs at the profile {profile}; name another one with --profile")
        return
    print_line(f"made last{earlier}:")
    rows = [
        (_name(request), request.profile, _age(request), _count_states(request, runs))
        for request, runs in planned.items()
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print_line(
            "  " + "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True) if width).rstrip()
        )
    print_line("`harness status NAME --profile PROFILE` lists every run of an experiment")


def _plan_request(request: Request, site: Site) -> Sequence[PlannedRun] | None:
    """Return the runs of a request; None if its table, sweep or profile is gone, or it had another precision."""
    if request.keys and request.precision != read_chosen_precision():
        return None
    try:
        study = Study(request.names, profile=request.profile, seeds=request.seeds, cell=request.cells)
        return plan_runs(study.selection.requested, request.profile, site, measured=False).runs
    except UserError:
        return None


def _was_made(request: Request, runs: Sequence[PlannedRun] | None) -> bool:
    """Return False for a request that only stands in for saved ones, if none of its runs has begun."""
    return request.started_unix_s is not None or runs is None or any(run.status != "missing" for run in runs)


def _print_running(keys: Sequence[str], known: dict[str, PlannedRun], site: Site) -> None:
    for key in sorted(keys, key=lambda key: key not in known)[:MAX_RUNNING]:
        if key in known:
            snapshot = read_snapshot(known[key], site.runs)
            print_line(f"  {snapshot.fraction_done:4.0%}  {snapshot.describe()}")
        else:
            print_line(f"        {key}, which `harness explain {key}` describes")
    if len(keys) > MAX_RUNNING:
        print_line(f"        and {len(keys) - MAX_RUNNING} more")


def _name(request: Request) -> str:
    seeds = [] if request.seeds is None else [f"--seeds {request.seeds}"]
    return " ".join((*request.names, *seeds, *(f"--cell {cell}" for cell in request.cells)))


def _age(request: Request) -> str:
    started = request.started_unix_s
    return "" if started is None else f"{format_rough_duration(time.time() - started)} ago"


def _count_states(request: Request, runs: Sequence[PlannedRun] | None) -> str:
    if runs is None and request.precision != read_chosen_precision():
        return f"made with {PRECISION_VARIABLE}={request.precision}, which shows its runs"
    if runs is None:
        return "cannot be planned; `harness plan` with this name says why"
    states = Counter[str](run.status for run in runs)
    notable = [f"{states[state]} {state}" for state in _NOTABLE_STATES if states[state]]
    if changed := sum(bool(run.changed_files) for run in runs):
        notable.append(f"{changed} by older code")
    return ", ".join((f"{sum(run.finished for run in runs)} of {len(runs)} runs finished", *notable))
