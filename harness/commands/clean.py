"""`harness clean`: delete caches, experiments or runs, or exclude runs from the tables."""

from __future__ import annotations

import re
from argparse import ArgumentParser
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial

from harness.commands.arguments import add_profile
from harness.commands.output import confirm, print_table, text_table
from harness.config.experiment.definition import name_owner
from harness.config.experiment.reading import saved_names
from harness.config.saving import forget_profile
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.core.text import escape_controls, join_words, pluralize, print_line, print_notice
from harness.planning.site import Site, read_site
from harness.study.encoders.references import resolve_cell, resolve_run_key
from harness.study.mlflow_sync import update_mlflow
from harness.study.profiles import find_profile, find_saved_name
from harness.study.removal import Usage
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
from harness.tracking.run_index import name_indexed_runs

KEY_START = re.compile("[0-9a-f]{6,}")  # a shorter word, such as `5b`, is more likely meant as a table
SPARED = "keeping these pretraining runs, which other experiments may need; give their run keys to include them:"


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help="also remove an experiment, the evaluations of a cell such as table5b:byol, or the run with this key; "
        "a name never deletes a pretraining run, or an evaluation that another experiment uses",
    )
    parser.add_argument(
        "--states",
        action="store_true",
        help="delete only the final training states that harness.load_method reads (of all runs, unless run keys are "
        "given); results and encoders are kept",
    )
    parser.add_argument(
        "--snapshots",
        action="store_true",
        help="delete only the snapshots from --snapshot-every (of all runs, unless run keys are given); final "
        "encoders are kept",
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    parser.add_argument(
        "--retire",
        dest="address",
        metavar="RUN",
        help="exclude runs from the tables without deleting them: a run key and the runs that depend on it, or the "
        "evaluations that only this cell or experiment uses",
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
    profile: str | None,
) -> int:
    """Delete files, or retire or restore runs."""
    if bool(address) != bool(reason):
        raise ConfigError("--retire and --reason must be used together")
    actions = [action for action in (names or states or snapshots, address, restore) if action]
    if len(actions) > 1:
        raise ConfigError("choose only one action: delete (NAME, --states, --snapshots), --retire or --restore")
    site = read_site()
    words = [*names, *(restore or ()), *filter(None, [address])]
    _refuse_stems(words)
    profile = profile or find_profile(words)
    usage = Usage(site, profile)
    if address and reason:
        return _retire_runs(_find_named([address], usage, profile, site), reason, usage, site)
    if restore:
        restored = restore_runs(site.runs, _find_named(restore, usage, profile, site).runs)
        if not restored:
            problem = "nothing to restore: no run is retired, or the run has already been repeated"
            raise ConfigError(f"{' '.join(restore)}: {problem}")
        return _announce("restored", restored, site)
    named = _find_named(names, usage, profile, site)
    if states or snapshots:
        _remove_kept_files(named, usage, site, yes, states=states, snapshots=snapshots)
        return 0
    _remove(named, usage, profile, site, yes)
    if not names and (kept := _list_kept_files(site.runs.keys(), site, states=True)):
        print_line(f"kept: {_megabytes(kept)} of final training states; `harness clean --states` deletes them")
    if not names and (kept := _list_kept_files(site.runs.keys(), site, snapshots=True)):
        print_line(f"kept: {_megabytes(kept)} of snapshots; `harness clean --snapshots` deletes them")
    return 0


def _refuse_stems(words: Sequence[str]) -> None:
    """Raise ConfigError for an abbreviated name, which could come to mean another experiment than the user expects."""
    for word in words:
        typed = name_owner(word.partition(":")[0])
        name = find_saved_name(word)
        if name not in ("", typed, f"table{typed}"):
            raise ConfigError(f"'{typed}' is only the start of a name", f"give the whole name, {name}")


@dataclass
class _Named:
    """Holds the experiments and runs that the user has named.

    Attributes:
        experiments: the experiments that are named as a whole.
        owners: these experiments, and those of the named cells.
        runs: the keys of all named runs. For an experiment, this includes runs with its earlier settings.
        keys: the runs that are named by their keys.

    """

    experiments: list[str] = field(default_factory=list)
    owners: set[str] = field(default_factory=set)
    runs: set[str] = field(default_factory=set)
    keys: set[str] = field(default_factory=set)


def _find_named(names: Sequence[str], usage: Usage, profile: str, site: Site) -> _Named:
    named = _Named()
    for name in dict.fromkeys(names):
        if name in usage.names:
            named.experiments.append(name)
            named.owners.add(name)
            named.runs.update(usage.list_runs(name))
        elif ":" in name:
            cell = resolve_cell(name, profile)
            named.owners.add(name_owner(cell.name))
            named.runs.update(cell.runs())
        elif KEY_START.fullmatch(name):
            named.keys.add(resolve_run_key(name, profile, site.runs))
        else:
            problem = f"'{name}' is not a run key, a cell, or an experiment that was run with the {profile} profile"
            raise ConfigError(problem, f"available experiments: {', '.join(usage.names) or 'none'}")
    named.runs |= named.keys
    return named


def _spare_shared_runs(named: _Named, usage: Usage, site: Site) -> tuple[set[str], list[Record]]:
    """Return the runs to delete or retire, and the pretraining runs, which count only if given by run key."""
    records = site.runs.read_all(sorted(named.runs - named.keys), print_notice)
    pretrainings = [record for record in records.values() if record.kind == "pretrain"]
    evaluations = {key for key, record in records.items() if record.kind != "pretrain"}
    users = usage.find_other_users(evaluations, named.owners) if evaluations else {}
    if users:
        others = join_words(sorted(set().union(*users.values())))
        print_line(f"keeping {pluralize(len(users), 'evaluation run')}, also used by {others}")
    return named.keys | (evaluations - users.keys()), pretrainings


def _retire_runs(named: _Named, reason: str, usage: Usage, site: Site) -> int:
    keys, pretrainings = _spare_shared_runs(named, usage, site)
    _print_pretrainings(SPARED, pretrainings, site)
    if not keys:
        problem = f"{join_words(named.owners)} has no evaluation run of its own with this profile"
        raise ConfigError(problem, "to retire a shared run or a pretraining run, give its run key")
    return _announce("retired", retire_runs(site.runs, keys, reason), site)


def _remove_kept_files(named: _Named, usage: Usage, site: Site, yes: bool, *, states: bool, snapshots: bool) -> None:
    """Delete the states or snapshots of all runs, or of the runs that are named by key.

    A name only prints commands, because the experiments that share a pretraining run also share these files.
    """
    list_files = partial(_list_kept_files, site=site, states=states, snapshots=snapshots)

    def find_users(keys: Collection[str]) -> dict[str, list[str]]:
        """Return the experiments that use each of these runs, for the runs that have such files."""
        holders = {entry.path.relative_to(site.runs.path).parts[0] for entry in list_files(keys)}
        users = usage.find_other_users(holders, ()) if holders else {}
        return {key: sorted(users.get(key, ())) for key in sorted(holders)}

    spared = find_users(named.runs - named.keys)
    if spared:
        print_line("keeping the files of these runs, which other experiments may need; to delete them, run:")
    command = "harness clean" + (" --states" if states else "") + (" --snapshots" if snapshots else "")
    for key, users in spared.items():
        print_line(f"  {command} {key}  # used by {join_words(users) or 'no experiment'}")
    if spared and not named.keys:
        return

    keys = named.keys if named.owners or named.keys else set(site.runs.keys())
    if affected := sorted(set().union(*find_users(keys).values())):
        print_line(f"affected experiments: {', '.join(affected)}")
    _delete_files(partial(list_files, keys), yes)


def _remove(named: _Named, usage: Usage, profile: str, site: Site, yes: bool) -> None:
    """Delete caches and what the user has named, and list the pretraining runs that are then unused."""
    keys, pretrainings = _spare_shared_runs(named, usage, site)
    saved = [name for name in named.experiments if name in saved_names()]
    for name in saved:
        if why := usage.explain_keeping(name):
            print_line(f"keeping the definition of {name}, because {why}")
    foreign = [file for name in named.experiments for file in usage.list_foreign_reports(name)]
    if foreign:
        files = f"{pluralize(len(foreign), 'report file')}, such as {display_path(foreign[0])}"
        print_line(f"keeping {files}: edited by hand, or made from another results directory than {site.home}")
    if not named.experiments:
        _print_pretrainings(SPARED, pretrainings, site)
    elif unused := [record for record in usage.list_unused_pretrainings(named.experiments) if record.key not in keys]:
        _print_pretrainings("keeping these pretraining runs, although no other experiment uses them:", unused, site)
        print_line(f"`harness clean {' '.join(record.key for record in unused)}` deletes them")

    def forget() -> None:
        for name in saved:
            if not usage.is_queued(name):
                forget_profile(name, profile)
        if named.owners or keys:
            update_mlflow(site, [(profile, name) for name in saved if name not in saved_names()])

    _delete_files(partial(_list_files, keys, named.experiments, usage, site), yes, forget)


def _print_pretrainings(heading: str, records: Sequence[Record], site: Site) -> None:
    if not records:
        return
    names = name_indexed_runs(site.home)
    table = text_table(["key", "cell", "dataset", "state"], ["epochs", "seed", "device hours", "MB"])
    for record in records:
        spec = record.spec
        address, _ = names.get(record.key, ("", ""))
        hours = record.cost.get("worker_s", 0) * record.environment.get("gpu_share", 1) / 3600
        size = measure_garbage(site.runs.run_folder(record.key), "").bytes
        texts = map(escape_controls, (record.key, address, spec["data"]["dataset"], record.state))
        table.add_row(*texts, str(spec["schedule"]["epochs"]), str(spec["seed"]), f"{hours:.2f}", f"{size / 1e6:.1f}")
    print_line(heading)
    print_table(table)


def _delete_files(list_files: Callable[[], list[Garbage]], yes: bool, then: Callable[[], None] = lambda: None) -> None:
    """List files and delete them after confirmation. `then` follows even if some files could not be deleted."""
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
    then()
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


def _list_files(keys: Collection[str], experiments: Sequence[str], usage: Usage, site: Site) -> list[Garbage]:
    if (keys or experiments) and driver_is_running(site.ray_folder):
        raise ConfigError(f"a sweep is running in {site.home}, and may need these runs", "wait until it finishes")
    named = []
    for key, record in site.runs.read_all(sorted(keys), print_notice).items():
        named.append(measure_garbage(site.runs.run_folder(key), f"the whole run: {record.kind}, {record.state}"))
    folders = {entry.path for entry in named}
    caches = [entry for entry in find_garbage(site.runs, site.ray_folder) if folders.isdisjoint(entry.path.parents)]
    return caches + named + [entry for name in experiments for entry in usage.list_files(name)]


def _megabytes(listed: Sequence[Garbage]) -> str:
    return f"{sum(entry.bytes for entry in listed) / 1e6:.1f} MB"


def _announce(action: str, records: Sequence[Record], site: Site) -> int:
    """Tell the user and MLflow which runs were retired or restored."""
    for record in records:
        print_line(f"{action} {record.kind} {record.key}")
    update_mlflow(site)
    return 0
