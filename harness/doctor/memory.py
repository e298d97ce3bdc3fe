"""Check the free memory of a machine, including its shared memory."""

from __future__ import annotations

import os
from pathlib import Path

from harness.core.errors import CheckResult, ok, warn

# shared memory in bytes, for buffers through which GPUs exchange data, and objects that Ray shares between processes
SHARED_BYTES = 2 * 10**9
MEMORY_BYTES = 4 * 10**9  # Ray needs 0.6 GB of memory, and each concurrent run up to 0.9 GB
SHARED = Path("/dev/shm")  # noqa: S108  # only read
CGROUP = Path("/sys/fs/cgroup")


def shared_memory() -> CheckResult:
    """Check the free space in /dev/shm, which is only 64 MB in a container by default."""
    try:
        room = os.statvfs(SHARED)
    except OSError as error:
        return warn("shared memory", f"{SHARED} cannot be checked ({error.strerror})", f"mount a tmpfs at {SHARED}")
    free, size = room.f_bavail * room.f_frsize, room.f_blocks * room.f_frsize
    found = f"{free / 1e9:.1f} of {size / 1e9:.1f} GB free at {SHARED}"
    if free < SHARED_BYTES:
        why = f"{found}; NCCL and Ray keep buffers there"
        return warn("shared memory", why, f"provide {SHARED_BYTES / 1e9:g} GB; start a container with --shm-size=8g")
    return ok("shared memory", found)


def memory() -> CheckResult:
    """Check how much memory this process can still use, given the limits of the system and of its container."""
    bounds = [_available(), *_left_in_cgroup()]
    found = f"{min(bounds) / 1e9:.1f} GB of memory free"
    if min(bounds) < MEMORY_BYTES:
        remedy = "stop other processes, or give the container more memory"
        return warn("memory", f"{found}; Ray and two runs need {MEMORY_BYTES / 1e9:g} GB", remedy)
    return ok("memory", found)


def _available() -> int:
    lines = dict(line.split(":") for line in Path("/proc/meminfo").read_text().splitlines())
    return int(lines["MemAvailable"].split()[0]) * 1024


def _left_in_cgroup() -> list[int]:
    """Return the memory left under each cgroup limit of this process; cached files count as free memory."""
    own = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    left = []
    for folder in (CGROUP / own, *(CGROUP / own).parents):
        limit = folder / "memory.max"
        if folder.is_relative_to(CGROUP) and limit.exists() and (most := limit.read_text().strip()) != "max":
            held = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
            used = int((folder / "memory.current").read_text()) - int(held["inactive_file"])
            left.append(max(0, int(most) - used))
    return left
