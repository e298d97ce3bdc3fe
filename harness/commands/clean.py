"""`harness clean`: delete caches and the given runs, or exclude a run from the tables."""

from __future__ import annotations

import re
from argparse import ArgumentParser
from collections.abc import Callable, Collection, Sequence
from functools import partial

from harness.commands.arguments import add_profile
from harness.commands.output import confirm, print_table, text_table
from harness.core.errors import ConfigError
from harness.core.text import escape_controls, print_line, print_notice
from harness.launch.site import Site, read_site
from harness.study.references import resolve_cell, resolve_run_key
from harness.study.sync import sync_home
from harness.tracking.cleanup import (
    WRITE_REMEDY,
    Garbage,
    driver_is_running,
    find_garbage,
    find_last_states,
    find_snapshots,
    measure_garbage,
    restore_runs,
    retire_runs,
)
from harness.tracking.records import Record
from harness.tracking.results import TrackingError
from harness.tracking.run_index import list_keys, name_indexed_runs, read_all_indexes
from harness.tracking.sqlite_file import find_sqlite_file

KEY_START = re.compile("[0-9a-f]{6,}")  # a shorter word, such as `5b`, is more likely meant as a table


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help="also delete the run with this key, or the evaluations of an experiment or a cell such as table5b:byol",
    )
    parser.add_argument(
        "--states",
        action="store_true",
        help="delete only the final training states that harness.load_method reads (of all runs, unless NAME is "
        "given); results and encoders are kept",
    )
    parser.add_argument(
        "--snapshots",
        action="store_true",
        help="delete only the snapshots from --snapshot-every (of all runs, unless NAME is given); final encoders "
        "are kept",
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    parser.add_argument(
        "--retire",
        dest="address",
        metavar="RUN",
        help="exclude runs from the tables without deleting them: a run key and the runs that depend on it, or the "
        "evaluations of a cell or experiment",
    )
    parser.add_argument("--reason", help="why the run is retired; saved in the run's record and in MLflow")
    parser.add_argument(
        "--restore", nargs="+", metavar="NAME", help="undo --retire for these runs, cells or experiments"
    )
    add_profile(parser)
    parser.set_defaults(command=clean)


def clean(
    *,
    names: list[str],
    states: bool,
    snapshots: bool,
    yes: bool,
    address: str | None,
    reason: str | None,
    restore: list[str] | None,
    profile: str,
) -> int:
    """Delete files, or retire or restore runs."""
    if bool(address) != bool(reason):
        raise ConfigError("--retire and --reason must be used together")
    actions = [action for action in (names or states or snapshots, address, restore) if action]
    if len(actions) > 1:
        raise ConfigError("choose only one action: delete (NAME, --states, --snapshots), --retire or --restore")
    site = read_site()
    if address and reason:
        return _retire_runs(address, reason, profile, site)
    if restore:
        restored = restore_runs(site.runs, _find_named_runs(restore, profile, site))
        if not restored:
            problem = "nothing to restore: no finished run is retired, or the run has already been repeated"
            raise ConfigError(f"{' '.join(restore)}: {problem}")
        return _announce("restored", restored, site)
    if states or snapshots:
        keys = _find_named_runs(names, profile, site) if names else set(site.runs.keys())
        _delete_files(partial(_list_kept_files, keys, site, states=states, snapshots=snapshots), (), site, yes)
        return 0
    keys = _spare_pretrainings(names, profile, site)
    _delete_files(partial(_list_files, keys, site), keys, site, yes)
    if not names and (kept := _list_kept_files(site.runs.keys(), site, states=True)):
        print_line(f"kept: {_megabytes(kept)} of final training states; `harness clean --states` deletes them")
    if not names and (kept := _list_kept_files(site.runs.keys(), site, snapshots=True)):
        print_line(f"kept: {_megabytes(kept)} of snapshots; `harness clean --snapshots` deletes them")
    return 0


def _retire_runs(name: str, reason: str, profile: str, site: Site) -> int:
    keys = _spare_pretrainings([name], profile, site)
    if not keys:
        raise ConfigError(
            f"{name} has no evaluation runs with the {profile} profile", "to retire a pretraining run, give its run key"
        )
    return _announce("retired", retire_runs(site.runs, keys, reason), site)


def _find_named_runs(names: Sequence[str], profile: str, site: Site) -> set[str]:
    """Return the keys of the named runs. For an experiment, this includes runs with its earlier settings."""
    experiments = {}
    for (its_profile, experiment), index in read_all_indexes(site.home).items():
        if its_profile == profile:
            experiments[experiment] = list_keys(index)
    keys = set()
    for name in names:
        if name in experiments:
            keys.update(experiments[name])
        elif ":" in name:
            keys.update(resolve_cell(name, profile).runs())
        elif KEY_START.fullmatch(name):
            keys.add(resolve_run_key(name, profile, site.runs))
        else:
            problem = f"'{name}' is not a run key, a cell, or an experiment that was run with the {profile} profile"
            raise ConfigError(problem, f"available experiments: {', '.join(experiments) or 'none'}")
    return keys


def _spare_pretrainings(names: Sequence[str], profile: str, site: Site) -> set[str]:
    """Return the keys of the named runs. Pretraining runs are shared, so they count only if given by run key."""
    key_starts = tuple(name for name in names if KEY_START.fullmatch(name))
    keys = set()
    spared = []
    for key, record in site.runs.read_all(sorted(_find_named_runs(names, profile, site)), print_notice).items():
        if record.kind == "pretrain" and not key.startswith(key_starts):
            spared.append(record)
        else:
            keys.add(key)
    if spared:
        _print_pretrainings(spared, site)
    return keys


def _print_pretrainings(records: Sequence[Record], site: Site) -> None:
    names = name_indexed_runs(site.home)
    table = text_table(["key", "cell", "dataset", "state"], ["epochs", "seed", "device hours", "MB"])
    for record in records:
        spec = record.spec
        address, _ = names.get(record.key, ("", ""))
        hours = record.cost.get("worker_s", 0) * record.environment.get("gpu_share", 1) / 3600
        size = measure_garbage(site.runs.run_folder(record.key), "").bytes
        texts = map(escape_controls, (record.key, address, spec["data"]["dataset"], record.state))
        table.add_row(*texts, str(spec["schedule"]["epochs"]), str(spec["seed"]), f"{hours:.2f}", f"{size / 1e6:.1f}")
    print_line("keeping these pretraining runs, which other experiments may need; give their run keys to include them:")
    print_table(table)


def _delete_files(list_files: Callable[[], list[Garbage]], keys: Collection[str], site: Site, yes: bool) -> None:
    """List files and delete them after confirmation. If `keys` names entire runs, also update MLflow."""
    listed = list_files()
    for entry in listed:
        print_line(f"{entry.bytes / 1e6:9.1f} MB  {entry.path}  ({entry.why})")
    if not listed:
        print_line("nothing to delete")
        return
    if not (yes or confirm(f"Delete everything listed, {_megabytes(listed)}? [y/N] ")):
        print_line(f"nothing was deleted; --yes deletes these {_megabytes(listed)} without asking")
        return
    confirmed = {entry.path for entry in listed}
    deleted = []
    failures = []
    for entry in list_files():  # a sweep may have started while the user was answering
        if entry.path not in confirmed:
            continue
        try:
            entry.remove()
            deleted.append(entry)
        except OSError as error:
            failures.append(f"{entry.path} ({error.strerror})")
    if keys:
        _update_mlflow(site)
    print_line(f"deleted {_megabytes(deleted)}")
    if failures:
        problem = f"{len(failures)} of {len(failures) + len(deleted)} paths could not be deleted, such as {failures[0]}"
        raise ConfigError(problem, WRITE_REMEDY)


def _list_kept_files(
    keys: Collection[str], site: Site, *, states: bool = False, snapshots: bool = False
) -> list[Garbage]:
    """Return the files of pretraining runs that are deleted only on request."""
    listed: list[Garbage] = []
    if states:
        listed += find_last_states(site.runs, keys)
    if snapshots:
        listed += find_snapshots(site.runs, keys)
    return listed


def _list_files(keys: Collection[str], site: Site) -> list[Garbage]:
    if keys and driver_is_running(site.ray_folder):
        raise ConfigError(f"a sweep is running in {site.home}, and may need these runs", "wait until it finishes")
    named = []
    for key, record in site.runs.read_all(sorted(keys), print_notice).items():
        named.append(measure_garbage(site.runs.run_folder(key), f"the whole run: {record.kind}, {record.state}"))
    folders = {entry.path for entry in named}
    caches = [entry for entry in find_garbage(site.runs, site.ray_folder) if folders.isdisjoint(entry.path.parents)]
    return caches + named


def _megabytes(listed: Sequence[Garbage]) -> str:
    return f"{sum(entry.bytes for entry in listed) / 1e6:.1f} MB"


def _announce(action: str, records: Sequence[Record], site: Site) -> int:
    """Tell the user and MLflow which runs were retired or restored."""
    for record in records:
        print_line(f"{action} {record.kind} {record.key}")
    _update_mlflow(site)
    return 0


def _update_mlflow(site: Site) -> None:
    file = find_sqlite_file(site.tracking_uri)
    try:
        if file is None or file.exists():  # importing MLflow takes seconds, so skip it if there is no store yet
            sync_home(site)
    except TrackingError as error:
        print_notice(f"{error}; `harness mlflow sync` updates MLflow later")
