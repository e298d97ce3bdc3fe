"""Remember which tables and sweeps were requested in a home, and whether commands are at work on them.

`harness status` therefore need not plan all other tables, and knows of a command before its first run has begun.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path

from harness.core.atomic_write import write_json
from harness.core.from_dict import from_dict
from harness.core.lease import Heartbeat, read_lease, seems_abandoned, write_lease
from harness.core.storage_failures import (
    is_storage_failure,
    list_folder,
    make_folder,
    read_file,
)

REQUESTS_FOLDER = "requests"  # the folder in HARNESS_HOME; no result depends on its files
IN_USE_FOLDER = "in-use"  # in .venv; tools/setup.sh installs nothing while a lease in it is being renewed
DRIVER_PREFIX = "driver-"  # each command that is at work has its lease in a subfolder whose name begins like this


@dataclass(frozen=True)
class Request:
    """The arguments of one `harness run`, when it began if this is known, and what else has decided its runs.

    `keys` has the runs of each experiment by `cell:seed`. Their records hold all settings, whatever becomes of recipes.
    """

    names: tuple[str, ...]
    profile: str
    seeds: int | None = None
    cells: tuple[str, ...] = ()
    started_unix_s: float | None = None
    precision: str = ""
    commit: str = "unknown"
    keys: dict[str, dict[str, tuple[str, ...]]] = field(default_factory=dict, compare=False)


def save_request(home: Path, request: Request, warn: Callable[[str], None]) -> None:
    """Save a request; it takes the place of an earlier one only if this has the same arguments and runs."""
    name = hashlib.sha256(repr((request.names, request.profile, request.cells, request.keys)).encode()).hexdigest()[:16]
    try:
        write_json(home / REQUESTS_FOLDER / f"{name}.json", asdict(request))
    except OSError as error:
        problem = f"{home / REQUESTS_FOLDER} cannot be written ({error.strerror})"
        warn(f"{problem}; `harness status` shows these runs only by their name")


@contextmanager
def announce_command(home: Path) -> Iterator[None]:
    """Hold a lease in the home, and in the environment that `make setup` has made, until the `with` block ends."""
    environment = [Path(sys.prefix, IN_USE_FOLDER)] if Path(sys.prefix, "ready").exists() else []
    with ExitStack() as stack:
        for folder in (home / REQUESTS_FOLDER, *environment):
            own_folder = folder / f"{DRIVER_PREFIX}{uuid.uuid4().hex}"
            stack.callback(shutil.rmtree, own_folder, ignore_errors=True)
            with suppress(OSError):  # `save_request` warns of the home, and an environment may be another user's
                make_folder(own_folder)
                write_lease(own_folder)
                stack.callback(_stop_heartbeat, Heartbeat(own_folder))
                for other in folder.glob(f"{DRIVER_PREFIX}*"):
                    if (owner := read_lease(other)) and owner.is_dead:
                        shutil.rmtree(other, ignore_errors=True)
        yield


def list_requested_keys(home: Path, warn: Callable[[str], None]) -> dict[str, set[str]]:
    """Return all runs that each experiment has ever asked for, at any profile and with any settings, by its name."""
    keys: dict[str, set[str]] = {}
    for request in read_requests(home, warn):
        for name, by_replicate in request.keys.items():
            keys.setdefault(name, set()).update(*by_replicate.values())
    return keys


def _stop_heartbeat(heartbeat: Heartbeat) -> None:
    with suppress(OSError):  # a lease that cannot be deleted expires, and is no reason for the command to fail
        heartbeat.stop()


def count_working_commands(home: Path) -> int:
    """Guess without waiting how many commands are at work on their requests; use this guess only for display."""
    return sum(not seems_abandoned(folder) for folder in (home / REQUESTS_FOLDER).glob(f"{DRIVER_PREFIX}*"))


def read_requests(home: Path, warn: Callable[[str], None]) -> list[Request]:
    """Return the requests of a home, the latest first."""
    requests = []
    for path in (path for path in list_folder(home / REQUESTS_FOLDER) if path.suffix == ".json"):
        try:
            requests.append(from_dict(Request, json.loads(read_file(path))))
        except (OSError, RecursionError, ValueError) as error:
            if is_storage_failure(error):  # `harness clean` spares what was requested
                raise
            warn(f"{path} cannot be read; delete it, no result depends on it")
    return sorted(requests, key=lambda request: request.started_unix_s or 0.0, reverse=True)
