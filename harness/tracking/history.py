"""Remember the commands that ran each experiment with each profile, for `harness status`. No result depends on it."""

import json
import os
import shutil
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from harness.config.expansion.table_spec import TableSpec
from harness.config.find_files import EXPERIMENT_FILE
from harness.config.site_settings import experiments_folder
from harness.core.errors import UserError
from harness.core.files import list_folder, read_file, write_json
from harness.core.from_dict import from_dict
from harness.core.lease import hold_lease, seems_abandoned
from harness.core.text import print_notice

HISTORY_FOLDER = "history"  # in HARNESS_HOME, with a file PROFILE/EXPERIMENT.json
_LEASES_FOLDER = ".running"  # in the history folder; a lease for each command that is running
_USED_SUFFIX = ".used"  # beside a lease, an empty file is named after each experiment of the command


@dataclass(frozen=True, kw_only=True)
class HistoryEntry:
    """The last time that an experiment was run or submitted with one profile.

    Attributes:
        commands: the command line that defined the experiment, and those that ran it by name since.
        precision: the precision that replaced bfloat16.
        lease: the name of the lease that the command holds while it runs; empty once it has ended by itself.
        job: the name of the folder of the job, if it was submitted.
        folders: every HARNESS_EXPERIMENTS from which an experiment of this name was run.

    """

    name: str
    profile: str
    unix_s: float
    commands: tuple[str, ...] = ()
    precision: str = "bfloat16"
    lease: str = ""
    job: str = ""
    folders: tuple[str, ...] = ()


def read_history(home: Path, name: str = "*") -> list[HistoryEntry]:
    """Return the entries of all experiments or of one experiment, the most recent first."""
    entries = []
    for file in (home / HISTORY_FOLDER).glob(f"*/{name}.json"):
        with suppress(FileNotFoundError, RecursionError, ValueError):  # the next run replaces a damaged file
            entry = from_dict(HistoryEntry, json.loads(read_file(file)))
            entries.append(replace(entry, name=file.stem))  # `--replace` renames the file
    entries = [entry for entry in entries if 0 < entry.unix_s < 1e10]
    return sorted(entries, key=lambda entry: entry.unix_s, reverse=True)


def add_to_history(home: Path, table_spec: TableSpec, command: str, *, lease: str = "", job: str = "") -> None:
    """Record that a command runs or submits an experiment. A job has no command of its own."""
    earlier = [entry for entry in read_history(home, table_spec.name) if entry.profile == table_spec.profile]
    entry = HistoryEntry(
        name=table_spec.name,
        profile=table_spec.profile,
        unix_s=time.time(),
        commands=(command,) if command else (),
        precision=table_spec.experiment.precision,
        lease=lease,
        job=job,
        folders=tuple(sorted({str(experiments_folder()), *(earlier[0].folders if earlier else ())})),
    )
    if earlier and (table_spec.experiment.origin.was_saved or not command):
        commands = dict.fromkeys((*earlier[0].commands, *entry.commands))
        entry = replace(entry, commands=tuple(commands), job=job or earlier[0].job)
    _write_entry(home, entry)


@contextmanager
def record_command(home: Path, table_specs: Sequence[TableSpec], command: str) -> Iterator[None]:
    """Add experiments to the history, where they count as running inside this context."""
    lease = uuid.uuid4().hex
    with ExitStack() as stack:
        with suppress(OSError):  # `_write_entry` warns if the history cannot be written
            holder = stack.enter_context(hold_lease(home / HISTORY_FOLDER / _LEASES_FOLDER / lease))
            for table_spec in table_specs:
                (holder / f"{table_spec.name}{_USED_SUFFIX}").touch()
            _delete_abandoned_leases(home)
        for table_spec in table_specs:
            add_to_history(home, table_spec, command, lease=lease)
        try:
            yield
        except UserError:  # a refusal is not an interruption
            _release_entries(home, lease)
            raise
        _release_entries(home, lease)


def is_saved_elsewhere(home: Path, name: str) -> bool:
    """Return whether another HARNESS_EXPERIMENTS has an experiment of this name, which uses this results directory."""
    folders = {Path(folder) for entry in read_history(home, name) for folder in entry.folders}
    return any(os.path.exists(folder / name / EXPERIMENT_FILE) for folder in folders - {experiments_folder()})


def is_running(home: Path, entry: HistoryEntry) -> bool:
    return bool(entry.lease) and _has_holder(home / HISTORY_FOLDER / _LEASES_FOLDER / entry.lease)


def is_in_use(home: Path, name: str) -> bool:
    """Return whether a command is running an experiment."""
    marks = (home / HISTORY_FOLDER / _LEASES_FOLDER).glob(f"*/*/{name}{_USED_SUFFIX}")
    return not all(seems_abandoned(mark.parent) for mark in marks)


def _has_holder(lock: Path) -> bool:
    return not all(map(seems_abandoned, list_folder(lock)))


def _delete_abandoned_leases(home: Path) -> None:
    for lock in list_folder(home / HISTORY_FOLDER / _LEASES_FOLDER):
        if not (lock.name.startswith(".") or _has_holder(lock)):  # a hidden folder is still being prepared
            shutil.rmtree(lock, ignore_errors=True)


def _release_entries(home: Path, lease: str) -> None:
    with suppress(OSError):  # unfinished experiments then count as interrupted
        for entry in read_history(home):
            if entry.lease == lease:
                _write_entry(home, replace(entry, lease=""))


def _write_entry(home: Path, entry: HistoryEntry) -> None:
    file = home / HISTORY_FOLDER / entry.profile / f"{entry.name}.json"
    try:
        write_json(file, asdict(entry))
    except OSError as error:
        print_notice(f"cannot write {file} ({error.strerror}); `harness status` will not list this command")
