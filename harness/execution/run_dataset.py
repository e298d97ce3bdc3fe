"""Open the dataset of a run: check that it is the right one, and copy its files to the node's own disk.

A dataset is opened by its name, and somebody may prepare other images under this name while a run waits or works. A
file is copied when a run first reads it, and later runs on the node use the same copy.
"""

import fcntl
import hashlib
import os
import shutil
import socket
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

from harness.core.errors import DataError
from harness.core.files import is_storage_failure, retry_read
from harness.core.private_folders import is_private, list_private_folders
from harness.core.text import format_bytes
from harness.data.storage.manifest import Manifest
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.execution.context import RunContext
from harness.execution.run_observer import RunObserver
from harness.specs.base import RunSpec
from harness.tracking.inputs import DATASET_FIELDS, dataset_digests, inputs_differ, read_dataset_digests
from harness.tracking.records import Record
from harness.training.distributed import gather_objects

CHUNK_BYTES = 1 << 24  # number of bytes to copy before checking again whether a stop was requested
WAIT_SECONDS = 0.5  # seconds to wait before looking again whether a copy is complete
MAX_BYTES_IN_MEMORY = 10**9  # larger files are not copied to a folder that is kept in memory, as /tmp often is
MAX_RESERVE_BYTES = 20 * 10**9  # copies leave a tenth of the disk free, up to this size, for Ray and for other jobs


def open_run_dataset(name: str, context: RunContext, observer: RunObserver) -> Dataset:
    """Open a prepared dataset; if context.scratch is set, read its files from copies in this folder."""
    dataset = open_dataset(name, Path(context.data))
    if not context.scratch:
        return dataset
    return replace(dataset, local_copy=LocalCopies(dataset.manifest, Path(context.scratch), observer).nearest)


def check_opened_dataset(dataset: Dataset, spec: RunSpec, record: Record) -> None:
    """Raise DataError unless a dataset is the one that the spec names, with the content that the record names."""
    for name in DATASET_FIELDS:
        actual = getattr(dataset.manifest, name)
        planned = getattr(spec.data, name)
        if actual != planned:
            problem = f"{dataset.folder} is not the dataset for which this run was planned"
            remedy = "prepare the earlier images again, or plan the run again for the current images"
            raise DataError(f"{problem}: its {name} is {actual}, not {planned}", remedy)
    _check_digests(dataset.folder, dataset_digests(vars(dataset.manifest)), record)


def check_dataset_unchanged(datasets: Path, spec: RunSpec, record: Record) -> None:
    """Raise DataError if the dataset was replaced during a run, which opens the test images only at its end."""
    digests = read_dataset_digests(datasets, spec.data.dataset)
    if digests:
        _check_digests(datasets / spec.data.dataset, digests, record)


def _check_digests(folder: Path, digests: dict[str, str], record: Record) -> None:
    if digests.keys().isdisjoint(record.inputs) or inputs_differ(record.inputs, digests):
        remedy = "repeat the command to use the dataset as it is now"
        raise DataError(f"{folder} was prepared again after this run started", remedy)


# Copies on the node's own disk


def copy_on_every_node(dataset: Dataset, split: str) -> None:
    """Copy the file of a split to the node of each rank, and return when all nodes have it; every rank must call this.

    Copies can end hours apart, and a rank that waited so long in one collective would reach its timeout. So a thread
    makes the copy, while all ranks keep telling each other whether theirs has ended.
    """
    with ThreadPoolExecutor(1, thread_name_prefix="copy") as pool:
        copying = pool.submit(dataset.beton_path, split)
        while not all(gather_objects(copying.done())):
            time.sleep(WAIT_SECONDS)
        copying.result()


def discard_copy(path: Path | None, context: RunContext) -> None:
    """Delete a damaged file if it is a copy on the node's own disk, so that the next attempt makes a new copy."""
    if path and context.scratch and path.is_relative_to(context.scratch) and not path.is_relative_to(context.data):
        path.unlink(missing_ok=True)


class NoCopyError(Exception):
    """Raised when a file cannot be copied to the node's disk; the message says why."""


class LocalCopies:
    """Copies of a dataset's files on the node's own disk.

    Each copy is in a folder that is named after the hash of its content, so that a new version of a file gets a new
    copy. A copy gets its final name only when it is complete, and an interrupted copy is continued.

    If a file cannot be copied, the run reads the original file, and the run's record says why. Reading the original
    file may be slower than reading a copy, but gives the same results.
    """

    def __init__(self, manifest: Manifest, scratch: Path, observer: RunObserver) -> None:
        self._manifest = manifest
        self._scratch = scratch
        self._observer = observer
        self._read_paths: dict[Path, Path] = {}

    def nearest(self, file: Path) -> Path:
        """Return the path from which to read a file of the dataset; it stays the same throughout a run."""
        if file not in self._read_paths:
            try:
                self._read_paths[file] = self._ensure_copy(file)
            except (NoCopyError, OSError) as error:
                on = f"HARNESS_SCRATCH={self._scratch} on {socket.gethostname()}"
                self._observer.note(f"{file} is read from its original location, not from {on}: {error}")
                self._read_paths[file] = file
        return self._read_paths[file]

    def _ensure_copy(self, file: Path) -> Path:
        """Return the copy of a file, and make it first if necessary.

        If a stop is requested before the copy is complete, return the path of the original file.
        """
        if not self._scratch.is_dir():
            raise NoCopyError("there is no such folder")
        entry = self._manifest.files[file.name]
        copy = _copy_file(_private_folder(self._scratch), self._manifest, file.name)
        if _is_complete(copy, entry):
            return copy
        if entry["bytes"] > MAX_BYTES_IN_MEMORY and name_file_system(self._scratch) == "tmpfs":
            raise NoCopyError(f"that is a tmpfs, where a copy would take {format_bytes(entry['bytes'])} of memory")
        copy.parent.mkdir(parents=True, exist_ok=True)
        with (copy.parent / ".lock").open("w") as lock:
            if not self._wait_for_lock(lock, _partial_file(copy)):
                return file
            if _is_complete(copy, entry):  # the process that had the lock has made it
                return copy
            is_made = self._make_copy(file, copy, entry)
            return copy if is_made else file

    def _wait_for_lock(self, lock: IO[str], partial: Path) -> bool:
        """Wait while another process makes the copy; return False if a stop is requested first."""
        seen_ns = None
        while True:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if self._observer.stopping():
                    return False
                with suppress(FileNotFoundError):  # the copy has not begun, or has just ended
                    changed_ns = partial.stat().st_mtime_ns
                    if changed_ns != seen_ns:
                        self._observer.report_copying()
                    seen_ns = changed_ns
                time.sleep(WAIT_SECONDS)
            else:
                return True

    def _make_copy(self, file: Path, copy: Path, entry: dict[str, Any]) -> bool:
        """Make the copy atomically; return False if a stop is requested first.

        Raises DataError if the content of the original does not match its recorded hash.
        """
        if self._observer.stopping():
            return False
        partial = _partial_file(copy)
        continued = partial.exists()
        try:
            digest = retry_read(lambda: self._append_rest(file, partial, entry["bytes"]), file)
            if continued and digest not in (None, entry["sha256"]):  # a crash of the node has damaged the first part
                partial.unlink()
                digest = self._append_rest(file, partial, entry["bytes"])
        except (NoCopyError, OSError) as error:
            if not is_storage_failure(error):  # the disk may be full
                partial.unlink(missing_ok=True)
            raise
        if digest is None:
            return False
        if digest != entry["sha256"]:
            partial.unlink()
            remedy = f"check it with `harness prepare {self._manifest.dataset} --check`"
            raise DataError(f"{file} has changed since it was written; {remedy}")
        partial.replace(copy)
        return True

    def _append_rest(self, file: Path, partial: Path, size: int) -> str | None:
        """Append what an unfinished copy lacks, and return the sha256 of all of it; None if a stop is requested."""
        digest = hashlib.sha256()
        with file.open("rb") as source, partial.open("a+b") as target:
            check_space(size - target.tell(), partial.parent)
            source.seek(target.tell())
            target.seek(0)
            for part in (target, source):
                while chunk := part.read(CHUNK_BYTES):
                    if self._observer.stopping():
                        return None
                    self._observer.report_copying()
                    digest.update(chunk)
                    if part is source:
                        target.write(chunk)
                    else:
                        partial.touch()  # the processes that wait for this copy watch the file's time
            target.flush()
            os.fsync(target.fileno())
        return digest.hexdigest()


def _folder_prefix() -> str:
    return f"harness-{os.getuid()}-"


def _copy_file(folder: Path, manifest: Manifest, name: str) -> Path:
    digest: str = manifest.files[name]["sha256"]
    return folder / manifest.dataset / digest[:16] / name


def _partial_file(copy: Path) -> Path:
    return copy.with_name(f".{copy.name}.partial")


def _private_folder(scratch: Path) -> Path:
    """Return the folder for copies, which only this user can enter; if there is none, create one.

    The name ends in random letters, so that no other user can take it first. Processes that start together may thus
    create one folder each. All of them see the folder that was created first, so they take turns by locking all that
    they see, and the first process marks one folder as chosen. Other users cannot hold these locks.
    """
    if not _list_private_folders(scratch):
        created = Path(tempfile.mkdtemp(prefix=_folder_prefix(), dir=scratch))
        if not is_private(created):
            created.rmdir()
            raise NoCopyError("new folders there are accessible to other users")
    folders = _list_private_folders(scratch)
    if not folders:
        raise NoCopyError("its folders cannot be listed")
    with ExitStack() as locks:
        for folder in folders:
            lock = locks.enter_context((folder / ".lock").open("w"))
            fcntl.flock(lock, fcntl.LOCK_EX)
        marked = [folder for folder in _list_private_folders(scratch) if (folder / ".chosen").exists()]
        chosen = marked[0] if marked else folders[0]
        (chosen / ".chosen").mkdir(exist_ok=True)
    return chosen


def _list_private_folders(scratch: Path) -> list[Path]:
    return list_private_folders(scratch, _folder_prefix())


def _is_complete(copy: Path, entry: dict[str, Any]) -> bool:
    return copy.exists() and copy.stat().st_size == entry["bytes"]


def name_file_system(folder: Path) -> str:
    """Return the type of a folder's file system, such as `ext4`, `nfs4` or `tmpfs`; empty if it is unknown."""
    mounts = Path("/proc/self/mountinfo")
    if not mounts.exists():
        return ""
    device = folder.stat().st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    for mount in mounts.read_text(errors="replace").splitlines():
        if mount.split()[2] == number:
            return mount.partition(" - ")[2].split()[0]
    return ""


def count_bytes_to_copy(manifest: Manifest, scratch: Path) -> int:
    """Return the size of a dataset's image files, without what this user's copies in `scratch` already take."""
    folders = _list_private_folders(scratch)
    missing = 0
    for name, entry in manifest.files.items():
        if name.endswith(".beton"):
            copies = [_copy_file(folder, manifest, name) for folder in folders]
            sizes = [file.stat().st_size for file in (*copies, *map(_partial_file, copies)) if file.exists()]
            missing += entry["bytes"] - max(sizes, default=0)
    return missing


def check_space(needed: int, folder: Path) -> None:
    """Raise NoCopyError if a copy of this size would leave too little of the disk free."""
    disk = shutil.disk_usage(folder)
    reserve = min(disk.total // 10, MAX_RESERVE_BYTES)
    if needed + reserve > disk.free:
        problem = f"it needs {format_bytes(needed)}, and only {format_bytes(disk.free)} are free there"
        raise NoCopyError(f"{problem}, of which {format_bytes(reserve)} must stay free")
