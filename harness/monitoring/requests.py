"""Remember which tables and sweeps were requested in a home, and whether commands are at work on them.

`harness status` therefore need not plan all other tables, and knows of a command before its first run has begun.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from harness.core.atomic_write import write_json
from harness.core.from_dict import from_dict
from harness.tracking.lease import Heartbeat, read_lease, seems_abandoned, write_lease

REQUESTS_FOLDER = "requests"  # the folder in HARNESS_HOME; no result depends on its files
DRIVER_PREFIX = "driver-"  # each command that is at work has its lease in a subfolder whose name begins like this


@dataclass(frozen=True)
class Request:
    """The arguments of one `harness run`, and when it began; the time is None if it is not known."""

    names: tuple[str, ...]
    profile: str
    seeds: int | None = None
    cells: tuple[str, ...] = ()
    started_unix_s: float | None = None


@contextmanager
def announce_request(home: Path, request: Request, warn: Callable[[str], None]) -> Iterator[None]:
    """Save a request, and hold a lease until the `with` block ends.

    The request takes the place of an earlier one for the same names, profile and cells.
    """
    name = hashlib.sha256(repr((request.names, request.profile, request.cells)).encode()).hexdigest()[:16]
    folder = home / REQUESTS_FOLDER
    own_folder = folder / f"{DRIVER_PREFIX}{uuid.uuid4().hex}"
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, own_folder, ignore_errors=True)
        try:
            own_folder.mkdir(parents=True)
            write_lease(own_folder)
            stack.callback(_stop_heartbeat, Heartbeat(own_folder))
            write_json(folder / f"{name}.json", asdict(request))
            for other in folder.glob(f"{DRIVER_PREFIX}*"):
                if (owner := read_lease(other)) and owner.is_dead:
                    shutil.rmtree(other, ignore_errors=True)
        except OSError as error:
            warn(f"{folder} cannot be written ({error.strerror}); `harness status` shows these runs only by their name")
        yield


def _stop_heartbeat(heartbeat: Heartbeat) -> None:
    with suppress(OSError):  # a lease that cannot be deleted expires, and is no reason for the command to fail
        heartbeat.stop()


def count_working_commands(home: Path) -> int:
    """Guess without waiting how many commands are at work on their requests; use this guess only for display."""
    return sum(not seems_abandoned(folder) for folder in (home / REQUESTS_FOLDER).glob(f"{DRIVER_PREFIX}*"))


def read_requests(home: Path, warn: Callable[[str], None]) -> list[Request]:
    """Return the requests of a home, the latest first."""
    requests = []
    for path in (home / REQUESTS_FOLDER).glob("*.json"):
        try:
            requests.append(from_dict(Request, json.loads(path.read_bytes())))
        except (OSError, RecursionError, ValueError):
            warn(f"{path} cannot be read; delete it, no result depends on it")
    return sorted(requests, key=lambda request: request.started_unix_s or 0.0, reverse=True)
