"""Read files up to a size limit, and write files atomically."""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any, BinaryIO

from harness.core.errors import ConfigError


class TooLargeError(ValueError):
    """Raised when a file is larger than the limit. The caller puts the file's name before the message."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"is larger than {limit / 1e6:g} MB, the limit for such files")


def read_bounded(path: Path, limit: int) -> bytes:
    """Return the content of a file; raise TooLargeError if it has more than `limit` bytes."""
    with path.open("rb") as file:
        content = file.read(limit + 1)
    if len(content) > limit:
        raise TooLargeError(limit)
    return content


DAY_SECONDS = 86_400.0


def write_whole(path: Path, content: bytes) -> None:
    """Write a file atomically but without fsync, because its content can be generated again after a crash."""
    with _in_place_of(path) as file:
        file.write(content)


def write_for_user(path: Path, content: bytes, remedy: str) -> None:
    """Write a file whose place the user has chosen; raise ConfigError with `remedy` if this is impossible."""
    try:
        write_whole(path, content)
    except OSError as error:
        raise ConfigError(f"{path} cannot be written ({error.strerror})", remedy) from None


def write_durably(path: Path, write: Callable[[BinaryIO], object]) -> None:
    """Write a file atomically by calling `write(file)`; fsync the file and its folder before returning."""
    with _in_place_of(path) as file:
        write(file)
        file.flush()
        os.fsync(file.fileno())
    sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Write the list of a folder's files to disk (fsync), so that new and renamed files survive a crash."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_json(path: Path, value: Any) -> None:
    """Write a value to a JSON file atomically, and fsync the file."""
    write_durably(path, lambda file: file.write(json.dumps(value, indent=1, sort_keys=True).encode()))


def create_json(path: Path, value: Any) -> bool:
    """Write a value to a new JSON file atomically and fsync it; if the file exists, change nothing and return False."""
    whole = passing(path)
    try:
        write_json(whole, value)
        return link_once(whole, path)
    finally:
        whole.unlink(missing_ok=True)


def link_once(file: Path, name: Path) -> bool:
    """Create a hard link to a file under a second name; return False if another file already has this name.

    If several processes try to create links with the same name at the same time, exactly one succeeds.
    """
    try:
        os.link(file, name)
    except FileExistsError:
        # if the answer of an NFS server is lost, the request is repeated, and fails because the name exists already
        return name.samefile(file)
    sync_folder(name.parent)
    return True


@cache
def process_space() -> str:
    """Return an identifier that is the same for two processes only if each can see the other's process ID.

    The identifier consists of the machine's boot ID and the number of the PID namespace. Without /proc, the identifier
    is only the host name, although several containers may have the same host name.
    """
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        return f"{boot}-{os.stat('/proc/self/ns/pid').st_ino}"
    except OSError:
        return socket.gethostname()


def process_exists(pid: int) -> bool:
    """Return whether a process runs on this machine, even if /proc hides it because it belongs to another user."""
    try:
        # PermissionError means that the process exists, but belongs to another user
        with suppress(PermissionError):
            os.kill(pid, 0)  # signal 0 only checks whether the process exists
    except ProcessLookupError:
        return False
    return True


def passing(path: Path) -> Path:
    """Return the name of a temporary file beside `path`; `left_behind` finds the file if this process is killed."""
    return path.with_name(f".{path.name}.{process_space()}.{os.getpid()}")


def left_behind(folder: Path) -> Iterator[Path]:
    """Yield temporary files that killed processes have left.

    Temporary files of other machines are included only if they are older than a day.
    """
    for path in folder.glob(".*"):
        name, _, pid = path.name.rpartition(".")
        if not pid.isdigit():
            continue
        here = name.endswith(f".{process_space()}")
        with suppress(FileNotFoundError):  # raised if the writer of the temporary file has just renamed it
            if not process_exists(int(pid)) if here else time.time() - path.stat().st_mtime > DAY_SECONDS:
                yield path


@contextmanager
def _in_place_of(path: Path) -> Iterator[BinaryIO]:
    """Open a temporary file in the folder of `path`, and rename it to `path` once it is complete."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = passing(path)
    try:
        with temporary.open("wb") as file:
            yield file
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
