"""Write files atomically, so that readers never see a part of a file."""

from __future__ import annotations

import errno
import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO

from harness.core.errors import ConfigError, is_disk_full
from harness.core.processes import pid_namespace_id, process_exists
from harness.core.storage_failures import make_folder, shared_path_exists

DAY_SECONDS = 86_400.0


def write_atomically(path: Path, content: bytes) -> None:
    """Write a file atomically but without fsync, because its content can be generated again after a crash."""
    with _open_replacement(path) as file:
        file.write(content)


def write_user_file(path: Path, content: bytes, remedy: str) -> None:
    """Write a file whose place the user has chosen; raise ConfigError with `remedy` if this is impossible.

    The file is fsynced, because it may be the only copy: the declaration of a sweep, or the export of a deleted run.
    """
    try:
        write_durably(path, lambda file: file.write(content))
    except OSError as error:
        raise ConfigError(f"{path} cannot be written ({error.strerror})", remedy) from None


def write_durably(path: Path, write: Callable[[BinaryIO], object]) -> None:
    """Write a file atomically by calling `write(file)`; fsync the file and its folder before returning."""
    with _open_replacement(path) as file:
        write(file)
        file.flush()
        os.fsync(file.fileno())
    fsync_folder(path.parent)


def fsync_folder(folder: Path) -> None:
    """Write the list of a folder's files to disk (fsync), so that new and renamed files survive a crash."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_json(path: Path, value: Any) -> None:
    """Write a value to a JSON file atomically, and fsync the file."""
    write_durably(path, lambda file: file.write(json.dumps(value, indent=1, sort_keys=True).encode()))


def create_json_once(path: Path, value: Any) -> bool:
    """Write a value to a new JSON file atomically and fsync it; if the file exists, change nothing and return False."""
    temporary = temporary_path(path)
    try:
        write_json(temporary, value)
        return link_once(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)


def link_once(file: Path, name: Path) -> bool:
    """Create a hard link to a file under a second name; return False if another file already has this name.

    If several processes try to create links with the same name at the same time, exactly one succeeds.
    """
    try:
        os.link(file, name)
    except FileExistsError:
        # if the answer of an NFS server is lost, the request is repeated, and fails because the name exists already
        return shared_path_exists(name) and name.samefile(file)
    fsync_folder(name.parent)
    return True


def rename_once(prepared: Path, folder: Path) -> bool:
    """Rename a prepared folder; return False if the new name is taken."""
    inode = prepared.stat().st_ino
    try:
        prepared.rename(folder)
    except OSError as error:
        if error.errno not in (errno.EEXIST, errno.ENOTEMPTY, errno.ENOENT):
            raise
        # if the first answer of an NFS server was lost, the repeated request finds that the folder was already renamed
        with suppress(FileNotFoundError):
            return folder.stat().st_ino == inode
        return False
    return True


def temporary_path(path: Path) -> Path:
    """Return a temporary name beside `path`, which `stale_temporary_files` finds if this process is killed."""
    return path.with_name(f".{path.name}.{pid_namespace_id()}.{os.getpid()}")


def stale_temporary_files(folder: Path) -> Iterator[Path]:
    """Yield temporary files that killed processes have left.

    Temporary files of other machines are included only if they are older than a day.
    """
    for path in folder.glob(".*"):
        name, _, pid = path.name.rpartition(".")
        if not pid.isdigit():
            continue
        here = name.endswith(f".{pid_namespace_id()}")
        with suppress(FileNotFoundError):  # raised if the writer of the temporary file has just renamed it
            if not process_exists(int(pid)) if here else time.time() - path.stat().st_mtime > DAY_SECONDS:
                yield path


@contextmanager
def _open_replacement(path: Path) -> Iterator[BinaryIO]:
    """Open a temporary file in the folder of `path`, and rename it to `path` once it is complete."""
    make_folder(path.parent)
    temporary = temporary_path(path)
    try:
        with temporary.open("wb") as file:
            yield file
        temporary.replace(path)
    except OSError as error:
        if is_disk_full(error):  # the error of a write does not say which disk is full
            error.filename = str(path)
        raise
    finally:
        temporary.unlink(missing_ok=True)
