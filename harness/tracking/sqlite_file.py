"""Let the processes of several hosts take turns with MLflow's SQLite file.

SQLite's own locks do not suffice on network storage: they may be missing or valid on one host only, and a host sees the
writes of another only in a file that it has opened since.
"""

from __future__ import annotations

import errno
import fcntl
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import quote

from harness.core.files import shared_path_exists
from harness.core.lease import hold_lease
from harness.tracking.results import TrackingError

SQLITE_PREFIX = "sqlite:///"
ARTIFACTS_FOLDER = "artifacts"  # beside the file
TURN_TIMEOUT_S = 120.0


def find_sqlite_file(uri: str) -> Path | None:
    """Return the file that the address of a store names; None for a server, and for an address with options."""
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
    """Keep other commands away from a database, which the caller must close before the context ends."""
    deadline = time.monotonic() + TURN_TIMEOUT_S

    def give_up_if_late() -> None:
        if time.monotonic() >= deadline:
            raise TrackingError(f"MLflow's database {file} is kept busy by another command")

    with ExitStack() as stack:
        try:
            if os.access(file.parent, os.W_OK):  # otherwise, this user only reads
                stack.enter_context(hold_lease(file.with_name(f".{file.name}.lease"), give_up_if_late))
            # SQLite must see the journal of a writer that died on another host, to undo its half-made change
            shared_path_exists(file.with_name(f"{file.name}-journal"))
        except OSError as error:
            raise TrackingError(f"MLflow's database {file} cannot be opened ({error.strerror})") from error
        yield
