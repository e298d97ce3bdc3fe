"""Check how many files a process may open."""

from __future__ import annotations

import resource

from harness.core.errors import CheckResult, fail, ok, warn

# a process must be allowed to open this many files; a single run opens hundreds: libraries, data, connections to Ray
FEWEST_FILES = 1024
CLUSTER_FILES = 65536  # Ray recommends this limit, because each process of a cluster needs a connection


def open_files(cluster: bool) -> CheckResult:
    """Check how many files a process may open."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    remedy = "run `ulimit -n 65536` before Ray starts; start a container with --ulimit nofile=65536"
    found = f"{_count(soft)} open files per process, hard limit {_count(hard)}"
    if soft == resource.RLIM_INFINITY or soft >= CLUSTER_FILES:
        return ok("open files", found)
    if soft < FEWEST_FILES:
        return fail("open files", f"{found}; a run needs {FEWEST_FILES}", remedy)
    if cluster:
        return warn("open files", f"{found}; each process of a cluster needs a connection", remedy)
    return ok("open files", found)


def _count(number: int) -> str:
    return "unlimited" if number == resource.RLIM_INFINITY else str(number)
