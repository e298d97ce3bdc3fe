"""Check the free memory of a machine, including its shared memory."""

from __future__ import annotations

import os
from pathlib import Path

from harness.core.check_result import CheckResult, ok_result, warn_result

# shared memory in bytes, for buffers through which GPUs exchange data, and objects that Ray shares between processes
MIN_SHARED_MEMORY_BYTES = 2 * 10**9
MIN_MEMORY_BYTES = 4 * 10**9  # Ray needs 0.6 GB of memory, and each concurrent run up to 0.9 GB
SHARED_MEMORY_PATH = Path("/dev/shm")  # noqa: S108  # only read
CGROUP_ROOT = Path("/sys/fs/cgroup")


def check_shared_memory() -> CheckResult:
    """Check the free space in /dev/shm, which is only 64 MB in a container by default."""
    try:
        file_system = os.statvfs(SHARED_MEMORY_PATH)
    except OSError as error:
        return warn_result(
            "shared memory",
            f"{SHARED_MEMORY_PATH} cannot be checked ({error.strerror})",
            f"mount a tmpfs at {SHARED_MEMORY_PATH}",
        )
    free, size = file_system.f_bavail * file_system.f_frsize, file_system.f_blocks * file_system.f_frsize
    summary = f"{free / 1e9:.1f} of {size / 1e9:.1f} GB free at {SHARED_MEMORY_PATH}"
    if free < MIN_SHARED_MEMORY_BYTES:
        why = f"{summary}; NCCL and Ray keep buffers there"
        return warn_result(
            "shared memory", why, f"provide {MIN_SHARED_MEMORY_BYTES / 1e9:g} GB; start a container with --shm-size=8g"
        )
    return ok_result("shared memory", summary)


def check_memory() -> CheckResult:
    """Check how much memory this process can still use, given the limits of the system and of its container."""
    bounds = [_available_bytes(), *_bytes_left_in_cgroups()]
    summary = f"{min(bounds) / 1e9:.1f} GB of memory free"
    if min(bounds) < MIN_MEMORY_BYTES:
        remedy = "stop other processes, or give the container more memory"
        return warn_result("memory", f"{summary}; Ray and two runs need {MIN_MEMORY_BYTES / 1e9:g} GB", remedy)
    return ok_result("memory", summary)


def _available_bytes() -> int:
    lines = dict(line.split(":") for line in Path("/proc/meminfo").read_text().splitlines())
    return int(lines["MemAvailable"].split()[0]) * 1024


def _bytes_left_in_cgroups() -> list[int]:
    """Return the memory left under each cgroup limit of this process; cached files count as free memory."""
    own = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    left = []
    for folder in (CGROUP_ROOT / own, *(CGROUP_ROOT / own).parents):
        limit = folder / "memory.max"
        if folder.is_relative_to(CGROUP_ROOT) and limit.exists() and (most := limit.read_text().strip()) != "max":
            held = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
            used = int((folder / "memory.current").read_text()) - int(held["inactive_file"])
            left.append(max(0, int(most) - used))
    return left
