"""Check whether the file systems have enough space for the unfinished runs and for datasets."""

from __future__ import annotations

import os
from pathlib import Path

from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.launch.doctor.storage import existing_parent
from harness.launch.plan import Plan
from harness.launch.simulation import simulate_schedule
from harness.launch.site import Site

# estimated number of files for each run; most runs leave up to 8, but some store features in dozens of files
FILES_PER_RUN = 20
SPARE_BYTES = 10**9  # space in bytes for everything except runs: the database of MLflow, logs and tables
RUNS_REMEDY = "free some space (`harness clean` lists caches), or set HARNESS_HOME to another folder"
DATA_REMEDY = "free some space, or set HARNESS_DATA to another folder"


def check_free_space(plan: Plan, site: Site) -> list[CheckResult]:
    """Check for each file system whether it has enough space."""
    home, data = existing_parent(site.home), existing_parent(site.data)
    results = [_check_space_for_runs(plan, home)]
    if os.stat(home).st_dev != os.stat(data).st_dev:
        results.append(_check_space_for_data(data))
    return results


def _check_space_for_runs(plan: Plan, folder: Path) -> CheckResult:
    """Check whether there is enough space for the unfinished runs.

    The estimate is for one run at a time; `harness plan --gpus` estimates the disk space for a given cluster.
    """
    free, files = _free_bytes_and_files(folder)
    needed = simulate_schedule(plan.missing).peak_disk_bytes
    largest = max((run.cost.disk_bytes for run in plan.missing), default=0)
    count = len(plan.missing)
    summary = f"HARNESS_HOME has {_gb(free)} free; {count} runs need {_gb(needed)}, the largest {_gb(largest)}"
    if files is not None and files < FILES_PER_RUN * count:
        return fail_result(
            "disk", f"{summary}; only {files} of {FILES_PER_RUN * count} files can be created", RUNS_REMEDY
        )
    if free < largest + SPARE_BYTES:
        return fail_result("disk", summary, RUNS_REMEDY)
    if free < needed + SPARE_BYTES:
        return warn_result("disk", summary, RUNS_REMEDY)
    return ok_result("disk", summary)


def _check_space_for_data(folder: Path) -> CheckResult:
    """Check that at least 1 GB is free for datasets; `harness prepare` checks the exact size before it writes."""
    free, files = _free_bytes_and_files(folder)
    summary = f"HARNESS_DATA has {_gb(free)} free"
    if free < SPARE_BYTES or files == 0:
        return warn_result("disk", summary, DATA_REMEDY)
    return ok_result("disk", summary)


def _free_bytes_and_files(folder: Path) -> tuple[int, int | None]:
    """Return the number of free bytes, and how many files can still be created (None if there is no limit)."""
    file_system = os.statvfs(folder)
    return file_system.f_bavail * file_system.f_frsize, file_system.f_favail if file_system.f_files else None


def _gb(size: int) -> str:
    return f"{size / 1e9:.3g} GB"
