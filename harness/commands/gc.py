"""`harness gc`: delete the files that no table needs."""

from __future__ import annotations

import sys
from argparse import ArgumentParser
from collections.abc import Sequence

from harness.commands.output import print_line
from harness.commands.planning import plan_all_tables
from harness.core.errors import ConfigError
from harness.planning.site import read_site
from harness.tracking import garbage_collection, retire


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--runs",
        action="store_true",
        help="also delete all files of runs that no table needs, and of finished runs that were retired",
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    parser.set_defaults(command=gc)


def gc(runs: bool, yes: bool) -> int:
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
        print_line(f"{kept}; `harness gc --runs` lists them too")
    if not listed:
        print_line("nothing to delete")
        return 0
    if not (yes or _confirm(f"Delete everything listed, {_megabytes(listed)}? [y/N] ")):
        print_line(f"nothing was deleted; `harness gc {'--runs ' if runs else ''}--yes` deletes without asking")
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
