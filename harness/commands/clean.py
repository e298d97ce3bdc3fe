"""`harness clean`: delete the files that no table needs, or take a run out of the tables."""

from __future__ import annotations

import re
from argparse import ArgumentParser
from collections.abc import Collection, Sequence

from harness.commands.arguments import add_profile
from harness.commands.output import confirm
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.notice import print_line, print_notice
from harness.monitoring.requests import list_requested_keys
from harness.planning.site import Site, read_site
from harness.study.addresses import resolve_run_key
from harness.study.plans import plan_all_tables
from harness.tracking import garbage_collection, retire
from harness.tracking.local_store import open_tracking_store
from harness.tracking.record import Record
from harness.tracking.retire import restore_runs, retire_run
from harness.tracking.store import TrackingError
from harness.tracking.sync import sync_runs


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--runs",
        nargs="*",
        metavar="NAME",
        help="also delete runs that no table needs; results only if their key, cell or experiment is named",
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    parser.add_argument(
        "--retire",
        dest="address",
        metavar="RUN",
        help="only exclude a run and its evaluations from the tables: a key, or a cell such as table5b:byol:1",
    )
    parser.add_argument("--reason", help="why it is retired, for its record and for MLflow")
    parser.add_argument(
        "--restore", nargs="+", metavar="NAME", help="undo the retirement of runs, cells or experiments"
    )
    add_profile(parser)
    parser.set_defaults(command=clean)


def clean(
    *,
    runs: list[str] | None,
    yes: bool,
    address: str | None,
    reason: str | None,
    restore: list[str] | None,
    profile: str,
) -> int:
    """Delete files, or retire or restore runs."""
    if bool(address) != bool(reason) or sum(one is not None for one in (runs, address, restore)) > 1:
        raise ConfigError(
            "--retire and --reason need each other, and --runs, --retire and --restore exclude each other"
        )
    site = read_site()
    if address and reason:
        return _announce("retired", retire_run(site.runs, resolve_run_key(address, profile, site.runs), reason), site)
    requested, named = list_requested_keys(site.home, print_notice), set[str]()
    for name in restore or runs or ():
        if name not in requested and ":" not in name and not re.fullmatch("[0-9a-f]{6,}", name):  # `5b` begins keys too
            raise ConfigError(unknown_name_message(name, requested, "experiment"))
        # what another experiment has asked for is not deleted under this name
        others = () if restore else (keys for other, keys in requested.items() if other not in (runs or ()))
        named |= (
            requested[name].difference(*others) if name in requested else {resolve_run_key(name, profile, site.runs)}
        )
    if not restore:
        return _delete_garbage(site, runs is not None, named, set().union(*requested.values()), yes)
    if not (restored := restore_runs(site.runs, named)):
        raise ConfigError(f"{' '.join(restore)}: no finished run is retired, or its repetition has finished too")
    return _announce("restored", restored, site)


def _delete_garbage(site: Site, runs: bool, named: Collection[str], requested: Collection[str], yes: bool) -> int:
    """List files that can be deleted, and delete them after confirmation.

    With `runs`, these include runs that no table of this checkout needs. Results, and runs that were once `requested`,
    may only lack a variable or an earlier recipe to count again, so they are deleted only if their keys are `named`.
    """
    plans = plan_all_tables(site)
    needed = set().union(*(plan.keys() for plan in plans))
    awaited = {key for plan in plans for run in plan.missing for key in run.spec.needs}

    def find_garbage() -> tuple[list[garbage_collection.Garbage], list[garbage_collection.Garbage]]:
        garbage, kept = list(garbage_collection.find_garbage(site.runs, site.ray_folder, needed, awaited)), []
        for entry in garbage_collection.find_unreferenced_runs(site.runs, site.ray_folder, needed):
            key = entry.path.relative_to(site.runs.path).parts[0]
            if runs and (key in named or not (entry.has_results or key in requested)):
                garbage.append(entry)
            else:
                kept.append(entry)
        return garbage, kept

    listed, kept = find_garbage()
    for entry in kept if runs else ():
        print_line(f"kept: {entry.path}  ({entry.why})")
    for entry in listed:
        print_line(f"{entry.bytes / 1e6:9.1f} MB  {entry.path}  ({entry.why})")
    if kept:
        remedy = (
            "name their keys or experiments after --runs to delete them"
            if runs
            else "`harness clean --runs` lists them"
        )
        print_line(f"runs that no table of this checkout names are kept ({len(kept)}, {_megabytes(kept)}); {remedy}")
    if not listed:
        print_line("nothing to delete")
        return 0
    if not (yes or confirm(f"Delete everything listed, {_megabytes(listed)}? [y/N] ")):
        print_line("nothing was deleted; --yes deletes without asking")
        return 0
    confirmed = {entry.path for entry in listed}
    # search again before deleting, since a sweep may have started while the user was answering
    to_delete = [entry for entry in find_garbage()[0] if entry.path in confirmed]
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


def _announce(action: str, records: Sequence[Record], site: Site) -> int:
    """Tell the user and MLflow which runs were retired or restored."""
    for record in records:
        print_line(f"{action} {record.kind} {record.key}")
    try:
        sync_runs(site.runs, open_tracking_store(site.tracking_uri), [one.key for one in records], warn=print_notice)
    except TrackingError as error:
        raise ConfigError(
            f"{error}; the runs are {action} here, and `harness mlflow sync` updates MLflow later"
        ) from None
    return 0
