"""Serialise access to MLflow's SQLite file across processes and hosts.

SQLite's own locks are not enough on network storage. They may be unsupported or local to one host, and a host sees
another host's writes only after reopening the file.
"""

import errno
import fcntl
import filecmp
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.parse import quote

from harness.core.files import shared_path_exists
from harness.core.lease import hold_lease
from harness.tracking.results import TrackingError

SQLITE_PREFIX = "sqlite:///"
ARTIFACTS_FOLDER = "artifacts"  # beside the file
TURN_TIMEOUT_S = 120.0
COPY_PAUSE_S = 0.5
_SUPER_JOURNAL_MARK = bytes.fromhex("d9d505f920a163d7")  # ends a journal that names a super-journal


def find_sqlite_file(uri: str) -> Path | None:
    """Return the file in a SQLite URI; None for a server, or for a URI with options."""
    if not uri.startswith(SQLITE_PREFIX) or "?" in uri:
        return None
    return Path(uri.removeprefix(SQLITE_PREFIX)).absolute()


def has_file_locks(folder: Path) -> bool:
    """Return False if the storage of a folder refuses the locks that SQLite takes, as Lustre does with `noflock`."""
    try:
        with tempfile.TemporaryFile(dir=folder, prefix=".") as file:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        return error.errno not in (errno.ENOSYS, errno.ENOLCK, errno.EOPNOTSUPP)
    return True


def connection_uri(uri: str) -> str:
    """Return the address with which to open a store; it turns off SQLite's locks where the storage has none."""
    file = find_sqlite_file(uri)
    if file is None or has_file_locks(file.parent):
        return uri
    # without the driver's name, MLflow would create a folder `file:`
    return f"sqlite+pysqlite:///file:{quote(str(file))}?nolock=1&uri=true"


@contextmanager
def take_turn(file: Path) -> Iterator[None]:
    """Lock a database against other commands. The caller must close the database before the context exits."""
    deadline = time.monotonic() + TURN_TIMEOUT_S

    def give_up_if_late() -> None:
        if time.monotonic() >= deadline:
            raise TrackingError(f"MLflow's database {file} is locked by another command")

    with ExitStack() as stack:
        try:
            if os.access(file.parent, os.W_OK):  # otherwise, this user only reads
                stack.enter_context(hold_lease(file.with_name(f".{file.name}.lease"), give_up_if_late))
            # SQLite must see the journal of a writer that died on another host, to roll back its transaction
            shared_path_exists(file.with_name(f"{file.name}-journal"))
        except OSError as error:
            raise TrackingError(f"MLflow's database {file} cannot be opened ({error.strerror})") from error
        yield


def copy_database(file: Path, copy: Path) -> None:
    """Copy an untrusted database with its journal, which SQLite needs to recover from an unfinished transaction.

    Taking a turn would write a lease, so the database is copied again if another command has changed it meanwhile.
    """
    if not os.path.isfile(file):
        raise TrackingError(f"MLflow's database {file} does not exist, or is not a file")
    deadline = time.monotonic() + TURN_TIMEOUT_S
    try:
        while time.monotonic() < deadline:
            shutil.copyfile(file, copy)
            for suffix in ("-journal", "-wal"):
                journal = _read_journal(Path(f"{file.resolve()}{suffix}"))
                Path(f"{copy}{suffix}").write_bytes(journal)
            if filecmp.cmp(file, copy, shallow=False):
                return
            time.sleep(COPY_PAUSE_S)
    except OSError as error:
        problem = f"MLflow's database {file} cannot be copied to {copy.parent.parent} ({error.strerror})"
        raise TrackingError(problem) from error
    raise TrackingError(f"MLflow's database {file} keeps changing; repeat the command later")


def _read_journal(file: Path) -> bytes:
    """Return the content of a journal, which is empty if there is none."""
    content = b""
    with suppress(FileNotFoundError):  # its transaction has just ended
        if shared_path_exists(file) and file.is_file():
            content = file.read_bytes()
    if content.endswith(_SUPER_JOURNAL_MARK):  # SQLite would delete the file that it names
        raise TrackingError(f"{file} refers to another file, so MLflow did not write it; delete it")
    return content
