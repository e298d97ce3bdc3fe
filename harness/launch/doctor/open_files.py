"""Check how many files a process may open."""

from __future__ import annotations

import resource

from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result

# a process must be allowed to open this many files; a single run opens hundreds: libraries, data, connections to Ray
MIN_OPEN_FILES = 1024
CLUSTER_OPEN_FILES = 65536  # Ray recommends this limit, because each process of a cluster needs a connection


def check_open_files(cluster: bool) -> CheckResult:
    """Check how many files a process may open."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    remedy = "run `ulimit -n 65536` before Ray starts; start a container with --ulimit nofile=65536"
    summary = f"{_format_limit(soft)} open files per process, hard limit {_format_limit(hard)}"
    if soft == resource.RLIM_INFINITY or soft >= CLUSTER_OPEN_FILES:
        return ok_result("open files", summary)
    if soft < MIN_OPEN_FILES:
        return fail_result("open files", f"{summary}; a run needs {MIN_OPEN_FILES}", remedy)
    if cluster:
        return warn_result("open files", f"{summary}; each process of a cluster needs a connection", remedy)
    return ok_result("open files", summary)


def _format_limit(number: int) -> str:
    return "unlimited" if number == resource.RLIM_INFINITY else str(number)
