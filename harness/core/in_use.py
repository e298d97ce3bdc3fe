"""Tell `make setup` that a command is using the installed packages, so that it does not replace them."""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from harness.core.lease import Heartbeat, write_lease

IN_USE_FOLDER = "in-use"  # in .venv; tools/setup.sh installs nothing while a lease in it is being renewed


@contextmanager
def hold_packages() -> Iterator[None]:
    """Hold a lease in the environment, if `make setup` has made it, until the `with` block ends."""
    with ExitStack() as stack:
        if Path(sys.prefix, "ready").exists():
            with suppress(OSError):  # the environment may be another user's
                Path(sys.prefix, IN_USE_FOLDER).mkdir(exist_ok=True)
                folder = Path(tempfile.mkdtemp(dir=Path(sys.prefix, IN_USE_FOLDER)))
                folder.chmod(0o755)  # another user of this environment may run `make`
                stack.callback(shutil.rmtree, folder, ignore_errors=True)
                write_lease(folder)
                stack.callback(_stop_heartbeat, Heartbeat(folder))
        yield


def _stop_heartbeat(heartbeat: Heartbeat) -> None:
    with suppress(OSError):  # a lease that cannot be deleted expires, and is no reason for the command to fail
        heartbeat.stop()
