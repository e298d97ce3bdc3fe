"""Identify processes across machines and containers."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from functools import cache
from pathlib import Path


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
        # PermissionError means that the process exists, but belongs to another user
        with suppress(PermissionError):
            os.kill(pid, 0)  # signal 0 only checks whether the process exists
    except ProcessLookupError:
        return False
    return True
