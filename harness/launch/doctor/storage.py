"""Check whether a folder stores files correctly, and whether every node sees them.

A run writes files with rename and fsync, and reads files that other nodes have written. To let only one process work on
a run, the harness needs a file system on which a new hard link cannot replace an existing file, and a renamed folder
cannot replace an existing folder. The checks try the file operations of a run in a hidden folder, which is deleted at
the end.
"""

from __future__ import annotations

import os
import shutil
import statistics
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from harness.core.atomic_write import link_once, rename_once, write_json
from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.tracking.sqlite_file import has_file_locks

SMALL_FILE_WRITES = 5  # how many times a small file is written and read
SLOW_WRITE_S = 1.0  # a warning is given if writing and reading a small file takes longer than 1 s
# largest accepted difference in seconds between the clock of the storage and the clock of the node
MAX_CLOCK_SKEW_S = 2.0
STORAGE_REMEDY = "check with `stat` whether the storage of the folder responds"
TOKEN_FILE, CONTESTED_FILE = "token.json", "first"


@dataclass(frozen=True, kw_only=True)
class FolderProbe:
    """A hidden folder `path` in which this process and the nodes exchange files, to test the folder that contains it.

    This process first writes a file that contains `token`, which every node must be able to read.
    """

    name: str
    folder: Path
    path: Path
    token: str


def existing_parent(folder: Path) -> Path:
    """Return the folder if it exists, and otherwise the nearest folder above it that exists."""
    return next(candidate for candidate in (folder, *folder.parents) if candidate.exists())


@contextmanager
def open_folder_probe(name: str, folder: Path) -> Iterator[FolderProbe]:
    """Create a hidden folder for the duration of a `with` block; raise OSError if it is not writable.

    `name` is the name of the setting that contains the folder, such as HARNESS_HOME.
    """
    token = uuid.uuid4().hex
    path = existing_parent(folder) / f".doctor-{token}"
    path.mkdir()
    try:
        write_json(path / TOKEN_FILE, token)
        yield FolderProbe(name=name, folder=folder, path=path, token=token)
    finally:
        shutil.rmtree(path)


def unwritable_result(name: str, folder: Path, error: OSError) -> CheckResult:
    """Return the result of the checks for a folder to which this process cannot write."""
    remedy = f"set {name} to another folder, or make this one writable"
    return fail_result(name, f"{folder} cannot be written ({error.strerror or error})", remedy)


def check_probed_folder(probe: FolderProbe, node_id: str) -> CheckResult:
    """Test a folder from a node: read the driver's file, write files as runs do, and write a file for the driver."""
    name, folder = probe.name, probe.folder
    try:
        token = (probe.path / TOKEN_FILE).read_text()
    except OSError as error:
        summary = f"{folder} is not shared: a file that the driver wrote is missing here ({error.strerror})"
        return fail_result(
            name, summary, f"mount shared storage at {folder} on every node, or set {name} to another folder"
        )
    if probe.token not in token:
        return fail_result(
            name, f"{folder} returns other data than was written: {token[:80]!r}", "check the file system"
        )
    try:
        seconds = statistics.median(
            _time_small_write(probe.path, f"{node_id}-{number}") for number in range(SMALL_FILE_WRITES)
        )
        skew = _clock_skew_s(probe.path)
        exclusive = _create_exclusively(probe.path / f"{node_id}-own") and not _create_exclusively(
            probe.path / f"{node_id}-own"
        )
        problem = _exclusivity_problem(probe.path / f"{node_id}-runs") if name == "HARNESS_HOME" else ""
        write_json(
            reply_path(probe, node_id),
            {"token": probe.token, "first": _create_exclusively(probe.path / CONTESTED_FILE)},
        )
    except OSError as error:
        return unwritable_result(name, folder, error)
    if problem:
        remedy = "use a POSIX file system, such as NFS, Lustre or CephFS, or two sweeps could work on the same run"
        return fail_result(name, f"{folder}: {problem}", remedy)
    return _judge_folder(probe, seconds, skew, exclusive)


def reply_path(probe: FolderProbe, node_id: str) -> Path:
    """Return the path of the file that a node writes for the driver."""
    return probe.path / f"{node_id}.json"


def _judge_folder(probe: FolderProbe, seconds: float, skew: float, exclusive: bool) -> CheckResult:
    name = probe.name
    later = "" if probe.folder.exists() else " (will be created)"
    summary = f"{probe.folder}{later}: {seconds * 1000:.0f} ms per small file"
    if not has_file_locks(probe.path):
        summary += "; no file locks, so leases alone keep commands apart"
    if not exclusive:
        remedy = "mount it so that O_EXCL works (NFS version 3 or later), or two sweeps could execute the same run"
        return fail_result(name, f"{summary}; a file could be created twice", remedy)
    if abs(skew) > MAX_CLOCK_SKEW_S:
        remedy = "synchronize the clocks with NTP; times in records and MLflow come from the node's clock"
        return warn_result(
            name, f"{summary}; its clock is {abs(skew):.0f} s {'ahead' if skew > 0 else 'behind'}", remedy
        )
    if seconds > SLOW_WRITE_S:
        return warn_result(
            name, f"{summary}, which delays leases and records", "use storage that is faster with small files"
        )
    return ok_result(name, summary)


def _time_small_write(folder: Path, name: str) -> float:
    """Return the mean time in seconds to write a small file atomically with fsync, measured by writing it twice.

    Raises OSError if the file still has its old content after the second time.
    """
    began = time.monotonic()
    for value in (0, 1):
        write_json(folder / name, value)
    if (folder / name).read_text() != "1":
        raise OSError("a replaced file still has its old content")
    return (time.monotonic() - began) / 2


def _create_exclusively(path: Path) -> bool:
    with suppress(FileExistsError):
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644))
        return True
    return False


def _exclusivity_problem(folder: Path) -> str:
    """Return why two processes could work on the same run; empty if the file system prevents this."""
    for name in ("one", "two"):
        (folder / name).mkdir(parents=True)
        (folder / name / "file").touch()
    try:
        if [link_once(folder / name / "file", folder / "name") for name in ("one", "two")] != [True, False]:
            return "a new link can replace an existing file"
    except OSError as error:
        return f"files cannot have a second name ({error.strerror})"
    with suppress(OSError):
        (folder / "one").rename(folder / "two")
        return "a renamed folder can replace an existing folder"
    (folder / "free").mkdir()
    if not rename_once(folder / "one", folder / "free"):
        return "a renamed folder cannot replace an empty one, so the lock of a dead process would stay"
    return ""


def _clock_skew_s(folder: Path) -> float:
    """Return by how many seconds the clock of the storage is ahead of the clock of this machine.

    If the clocks differ by less than the duration of the measurement, the result is 0.
    """
    before = time.time()
    theirs = storage_time(folder)
    after = time.time()
    return theirs - min(max(theirs, before), after)


def storage_time(folder: Path) -> float:
    """Return the time on the clock of the storage, which may differ from the clock of this machine."""
    probe = folder / uuid.uuid4().hex
    probe.touch()
    try:
        return probe.stat().st_mtime
    finally:
        probe.unlink()


def check_local_folder(name: str, folder: Path) -> CheckResult:
    """Check that files are stored correctly in a folder that only this machine uses."""
    try:
        with open_folder_probe(name, folder) as probe:
            return check_probed_folder(probe, "own")
    except OSError as error:
        return unwritable_result(name, folder, error)
