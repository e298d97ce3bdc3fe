"""Tell a failure of the storage from a file that is missing or damaged, and wait for the failure to pass.

An error such as EIO or ESTALE says nothing about a file. Code that skips, replaces or deletes a missing or damaged
file therefore reads it through this module, and lets such errors through.

Nor does ENOENT prove much on network storage: a host that has asked for a missing name repeats the answer for up to a
minute, although another host has created the file. The list of a folder is current on NFS and MooseFS, so a file that
another host may write is looked for in this list first.
"""

from __future__ import annotations

import errno
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import TypeVar

Result = TypeVar("Result")

RETRY_PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)
# After waiting in vain, a process does not wait again for so long, or a report would wait for each of its runs.
NO_PAUSES_S = 60.0
CLIENT_CACHE_S = 65.0  # how long a host may remember that a name is missing; NFS's default (`acdirmax`) is 60 s
CACHE_POLL_S = 0.25
# These errors are answers of a storage that works. Network file systems report their failures by many other numbers.
_ANSWERS = {
    *(errno.ENOENT, errno.EEXIST, errno.ENOTDIR, errno.EISDIR, errno.ENOTEMPTY, errno.ELOOP, errno.ENAMETOOLONG),
    *(errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOSPC, errno.EDQUOT, errno.ENXIO),
    *(errno.EINVAL, errno.EOVERFLOW, errno.EFBIG, errno.ENOMEM),  # a damaged file can state any position or size
}
_pauses = SimpleNamespace(allowed_from=0.0)  # on the monotonic clock


def is_storage_failure(error: BaseException) -> bool:
    """Return whether an error says that the storage has failed, so that the same request may succeed later."""
    return isinstance(error, OSError) and bool(error.errno) and error.errno not in _ANSWERS


def retry_read(read: Callable[[], Result], path: Path | str) -> Result:
    """Return `read()`, which reads `path`; call it again after a pause if the storage fails.

    If the failure lasts, raise its OSError, even if `read` has turned it into an error that speaks of damage.
    """
    pauses, unrelated = list(RETRY_PAUSES_S), sys.exception()
    while True:
        try:
            return read()
        except Exception as error:
            cause: BaseException | None = error
            while cause is not None and cause is not unrelated and not isinstance(cause, OSError):
                cause = cause.__context__
            if cause is unrelated or not isinstance(cause, OSError) or not is_storage_failure(cause):
                raise
            if not pauses:
                _pauses.allowed_from = time.monotonic() + NO_PAUSES_S
                raise OSError(cause.errno, cause.strerror, str(cause.filename or path)) from None
        pause = pauses.pop(0)
        if time.monotonic() >= _pauses.allowed_from:
            time.sleep(pause)


def read_file(path: Path) -> bytes:
    """Return the content of a file, and wait for a failure of the storage to pass."""
    try:
        return retry_read(path.read_bytes, path)
    except FileNotFoundError:
        if not shared_path_exists(path):
            raise
    return retry_read(path.read_bytes, path)


def list_folder(folder: Path) -> list[Path]:
    """Return the sorted entries of a folder, or none if it is missing; `glob` would hide other errors too."""
    try:
        return retry_read(lambda: sorted(folder.iterdir()), folder)
    except FileNotFoundError:
        return []


def path_exists(path: Path | str) -> bool:
    """Do what `os.path.exists` does, but raise a failure of the storage, which it hides.

    From Python 3.14 on, `Path.exists` and `Path.is_file` hide it too.
    """
    try:
        retry_read(lambda: os.stat(path), path)
    except (OSError, ValueError) as error:
        if is_storage_failure(error):
            raise
        return False
    return True


def is_listed(path: Path) -> bool:
    """Return whether a folder lists a name, without asking for the name, whose absence this host would remember."""
    try:
        return path.name in os.listdir(path.parent)
    except (FileNotFoundError, NotADirectoryError):
        return False
    except PermissionError:  # a folder that may not be listed may still be entered
        return os.path.lexists(path)


def shared_path_exists(path: Path) -> bool:
    """Return whether any host has created a path, and if so, wait until this host can open it.

    This lists the folder, so use `path_exists` for each of thousands of files in one folder.
    """
    for _ in range(round(CLIENT_CACHE_S / CACHE_POLL_S)):
        if not retry_read(lambda: is_listed(path), path):
            return False
        try:
            retry_read(lambda: os.lstat(path), path)
        except FileNotFoundError:
            time.sleep(CACHE_POLL_S)
        except PermissionError:
            return False
        else:
            return path_exists(path)  # a link may lead nowhere
    raise OSError(errno.ESTALE, os.strerror(errno.ESTALE), str(path))


def make_folder(folder: Path) -> None:
    """Create a folder and its parents if necessary, even if another host has just created one that is hidden here."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except FileExistsError as error:
        if not (shared_path_exists(taken := Path(error.filename)) and taken.is_dir()):
            raise
        make_folder(folder)
