"""Read and write files on storage that is shared and may fail.

Reading: an error such as EIO or ESTALE says nothing about a file. Code that skips, replaces or deletes a missing or
damaged file therefore reads it through this module, which waits for a failure to pass, and otherwise lets it through.

Nor does ENOENT prove much on network storage: a host that has asked for a missing name repeats the answer for up to a
minute, although another host has created the file. The list of a folder is current on NFS and MooseFS, so a file that
another host may write is looked for in this list first.

Writing: a file is written under a temporary name and then renamed, so that readers never see a part of it.
"""

import errno
import json
import os
import socket
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any, BinaryIO

from harness.core.errors import ConfigError, is_disk_full

RETRY_PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)
# After waiting in vain, a process does not wait again for so long, or a report would wait for each of its runs.
NO_PAUSES_S = 60.0
CLIENT_CACHE_S = 65.0  # how long a host may remember that a name is missing; NFS's default (`acdirmax`) is 60 s
CACHE_POLL_S = 0.25
DAY_SECONDS = 86_400.0
# These errors are answers of a storage that works. Network file systems report their failures by many other numbers.
_ANSWERS = {
    # about names
    errno.ENOENT,
    errno.EEXIST,
    errno.ENOTDIR,
    errno.EISDIR,
    errno.ENOTEMPTY,
    errno.ELOOP,
    errno.ENAMETOOLONG,
    errno.ENXIO,
    # about permissions and space
    errno.EACCES,
    errno.EPERM,
    errno.EROFS,
    errno.ENOSPC,
    errno.EDQUOT,
    # about positions and sizes, of which a damaged file can state any
    errno.EINVAL,
    errno.EOVERFLOW,
    errno.EFBIG,
    errno.ENOMEM,
}
_pauses = SimpleNamespace(allowed_from=0.0)  # on the monotonic clock


# Reading


def is_storage_failure(error: BaseException) -> bool:
    """Return whether an error says that the storage has failed, so that the same request may succeed later."""
    return isinstance(error, OSError) and bool(error.errno) and error.errno not in _ANSWERS


def retry_read[Result](read: Callable[[], Result], path: Path | str) -> Result:
    """Return `read()`, which reads `path`; call it again after a pause if the storage fails.

    If the failure lasts, raise its OSError, even if `read` has turned it into an error that speaks of damage.
    """
    pauses = list(RETRY_PAUSES_S)
    unrelated = sys.exception()  # Python links an error that the caller is handling to every new one
    while True:
        try:
            return read()
        except Exception as error:
            cause = _find_os_error(error, unrelated)
            if cause is None or not is_storage_failure(cause):
                raise
            if not pauses:
                _pauses.allowed_from = time.monotonic() + NO_PAUSES_S
                raise OSError(cause.errno, cause.strerror, str(cause.filename or path)) from None
        pause = pauses.pop(0)
        if time.monotonic() >= _pauses.allowed_from:
            time.sleep(pause)


def _find_os_error(error: BaseException | None, unrelated: BaseException | None) -> OSError | None:
    """Return the nearest OSError that has led to an error, but look no further back than to `unrelated`."""
    while error is not None and error is not unrelated:
        if isinstance(error, OSError):
            return error
        error = error.__context__
    return None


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

    `Path.exists` and `Path.is_file` hide it too.
    """
    try:
        retry_read(lambda: os.stat(path), path)
    except (OSError, ValueError) as error:
        if is_storage_failure(error):
            raise
        return False
    return True


def is_folder(path: Path) -> bool:
    """Do what `Path.is_dir` does, but raise OSError for a path that is there and cannot be examined."""
    return stat.S_ISDIR(_read_mode(path))


def is_file(path: Path) -> bool:
    """Do what `Path.is_file` does, but raise OSError for a path that is there and cannot be examined."""
    return stat.S_ISREG(_read_mode(path))


def _read_mode(path: Path) -> int:
    try:
        return retry_read(lambda: os.stat(path), path).st_mode
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return 0
        raise


def is_listed(path: Path) -> bool:
    """Return whether a folder lists a name, without asking for the name, whose absence this host would remember."""
    try:
        return path.name in os.listdir(path.parent)
    except FileNotFoundError, NotADirectoryError:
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


# Writing


def make_folder(folder: Path) -> None:
    """Create a folder and its parents if necessary; if another host has just created one, wait until it is visible.

    This must not list the parent: MooseFS would then show the name for a moment, and hide it again.
    """
    for _ in range(round(CLIENT_CACHE_S / CACHE_POLL_S)):
        try:
            return folder.mkdir(parents=True, exist_ok=True)
        except FileExistsError as error:
            if os.path.lexists(error.filename) and not os.path.isdir(error.filename):
                raise
        time.sleep(CACHE_POLL_S)
    raise OSError(errno.ESTALE, os.strerror(errno.ESTALE), str(folder))


def write_atomically(path: Path, content: bytes) -> None:
    """Write a file atomically but without fsync, because its content can be generated again after a crash."""
    with _open_replacement(path) as file:
        file.write(content)


def write_durably(path: Path, content: bytes) -> None:
    """Write a file atomically; fsync the file and its folder before returning."""
    with open_durably(path) as file:
        file.write(content)


@contextmanager
def open_durably(path: Path) -> Iterator[BinaryIO]:
    """Open a file for writing; it replaces `path` atomically and is fsynced if the block ends without an error."""
    with _open_replacement(path) as file:
        yield file
        file.flush()
        os.fsync(file.fileno())
    fsync_folder(path.parent)


def write_json(path: Path, value: Any) -> None:
    """Write a value to a JSON file atomically, and fsync the file."""
    write_durably(path, json.dumps(value, indent=1, sort_keys=True).encode())


def write_user_file(path: Path, content: bytes, remedy: str) -> None:
    """Write a file whose place the user has chosen; raise ConfigError with `remedy` if this is impossible.

    The file is fsynced, because it may be the only copy: the declaration of a sweep, or the export of a deleted run.
    """
    try:
        write_durably(path, content)
    except OSError as error:
        raise ConfigError(f"{path} cannot be written ({error.strerror})", remedy) from None


def create_json_once(path: Path, value: Any) -> bool:
    """Write a value to a new JSON file atomically and fsync it; if the file exists, change nothing and return False."""
    temporary = temporary_path(path)
    try:
        write_json(temporary, value)
        return link_once(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)


@contextmanager
def _open_replacement(path: Path) -> Iterator[BinaryIO]:
    """Open a temporary file in the folder of `path`, and rename it to `path` once it is complete."""
    make_folder(path.parent)
    temporary = temporary_path(path)
    try:
        temporary.unlink(missing_ok=True)  # a download could have put a symbolic link here
        with temporary.open("wb") as file:
            yield file
        temporary.replace(path)
    except OSError as error:
        if is_disk_full(error):  # the error of a write does not say which disk is full
            error.filename = str(path)
        raise
    finally:
        temporary.unlink(missing_ok=True)


def fsync_folder(folder: Path) -> None:
    """Write the list of a folder's files to disk (fsync), so that new and renamed files survive a crash."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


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
        try:
            return folder.stat().st_ino == inode
        except FileNotFoundError:
            return False
    return True


# Temporary files, and the processes that own them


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
        if name.endswith(f".{pid_namespace_id()}"):
            if not process_exists(int(pid)):
                yield path
            continue
        with suppress(FileNotFoundError):  # raised if the writer of the temporary file has just renamed it
            if time.time() - path.stat().st_mtime > DAY_SECONDS:
                yield path


@cache
def pid_namespace_id() -> str:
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
        os.kill(pid, 0)  # signal 0 only checks whether the process exists
    except ProcessLookupError:
        return False
    except PermissionError:  # it exists, but belongs to another user
        return True
    return True
