"""`harness clean`: delete the files that no table needs, or take a run out of the tables."""

from __future__ import annotations

import sys
from argparse import ArgumentParser
from collections.abc import Sequence

from harness.commands.arguments import add_profile
from harness.core.errors import ConfigError
from harness.core.notice import print_line, print_notice
from harness.planning.site import read_site
from harness.study.addresses import resolve_run_key
from harness.study.plans import plan_all_tables
from harness.tracking import garbage_collection, retire
from harness.tracking.local_store import open_tracking_store
from harness.tracking.retire import retire_run
from harness.tracking.store import TrackingError
from harness.tracking.sync import sync_runs


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--runs",
        action="store_true",
        help="also delete all files of runs that no table needs, and of finished runs that were retired",
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    parser.add_argument(
        "--retire",
        dest="address",
        metavar="RUN",
        help="only exclude a run and its evaluations from the tables: a key, or a cell such as table5b:byol:1",
    )
    parser.add_argument("--reason", help="why it is retired, for its record and for MLflow")
    add_profile(parser)
    parser.set_defaults(command=clean)


def clean(runs: bool, yes: bool, address: str | None, reason: str | None, profile: str) -> int:
    """Delete files, or retire a run."""
    if bool(address) != bool(reason) or (address and runs):
        raise ConfigError("--retire and --reason need each other, and do not go with --runs")
    return _retire(address, profile, reason) if address and reason else _delete_garbage(runs, yes)


def _delete_garbage(runs: bool, yes: bool) -> int:
    """List files that can be deleted, and delete them after confirmation.

    With `runs`, whole runs can be deleted too: runs that no table of this checkout needs, and finished runs that were
    retired.
    """
    site = read_site()
    plans = plan_all_tables(site)
    named = set().union(*(plan.keys() for plan in plans))
    awaited = {key for plan in plans for run in plan.missing for key in run.spec.needs}

    def find_garbage() -> list[garbage_collection.Garbage]:
        rest = garbage_collection.find_unreferenced_runs(site.runs, site.ray_folder, named) if runs else ()
        return [*garbage_collection.find_garbage(site.runs, site.ray_folder, named, awaited), *rest]

    listed = find_garbage()
    for entry in listed:
        print_line(f"{entry.bytes / 1e6:9.1f} MB  {entry.path}  ({entry.why})")
    if not runs and (others := list(garbage_collection.find_unreferenced_runs(site.runs, site.ray_folder, named))):
        kept = f"runs that no table of this checkout names are kept ({len(others)}, {_megabytes(others)})"
        print_line(f"{kept}; `harness clean --runs` lists them too")
    if not listed:
        print_line("nothing to delete")
        return 0
    if not (yes or _confirm(f"Delete everything listed, {_megabytes(listed)}? [y/N] ")):
        print_line(f"nothing was deleted; `harness clean {'--runs ' if runs else ''}--yes` deletes without asking")
        return 0
    confirmed = {entry.path for entry in listed}
    # search again before deleting, since a sweep may have started while the user was answering
    to_delete = [entry for entry in find_garbage() if entry.path in confirmed]
    errors = {entry: error for entry in to_delete if (error := _try_to_remove(entry))}
    print_line(f"deleted {_megabytes([entry for entry in to_delete if entry not in errors])}")
    if errors:
        first, why = next(iter(errors.items()))
        problem = f"{len(errors)} of {len(to_delete)} could not be deleted, such as {first.path} ({why})"
        raise ConfigError(f"{problem}; {retire.WRITE_REMEDY}")
    return 0


def _try_to_remove(entry: garbage_collection.Garbage) -> str | None:
    """Delete a file or folder; return the reason if that fails, and None otherwise."""
    try:
        entry.remove()
    except OSError as error:
        return error.strerror
    return None


def _megabytes(listed: Sequence[garbage_collection.Garbage]) -> str:
    return f"{sum(entry.bytes for entry in listed) / 1e6:.1f} MB"


def _confirm(question: str) -> bool:
    """Ask the user for confirmation; return False if there is no terminal on which to answer."""
    if not sys.stdin.isatty():
        return False
    try:
        return input(question).strip().lower() in ("y", "yes")
    except EOFError:
        return False


def _retire(address: str, profile: str, reason: str) -> int:
    """Retire a run, so that tables leave it out; the next sweep that needs the run trains it again."""
    site = read_site()
    retired = retire_run(site.runs, resolve_run_key(address, profile, site.runs), reason)
    for record in retired:
        print_line(f"retired {record.kind} {record.key}")
    try:
        sync_runs(
            site.runs, open_tracking_store(site.tracking_uri), [record.key for record in retired], warn=print_notice
        )
    except TrackingError as error:
        raise ConfigError(
            f"{error}; the runs are retired here, and `harness mlflow sync` updates MLflow later"
        ) from None
    return 0
