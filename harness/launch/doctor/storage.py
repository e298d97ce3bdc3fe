"""Check that all nodes share the results and data directories with this machine, and can write to them."""

import os
import shutil
import uuid
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.files import link_once, rename_once, write_json
from harness.core.paths import nearest_existing_path
from harness.launch.doctor.check_result import STORAGE_LIMIT_S, CheckResult, call_with_time_limit
from harness.launch.doctor.workers import Worker, ask_workers, merge_nodes
from harness.planning.site import Site

TAKEN_FILE = Path("taken", "file")  # the driver writes this file into the probe folder, and the nodes look for it


def check_storage(workers: Sequence[Worker], site: Site) -> list[CheckResult]:
    one_a_node = [worker for worker in workers if worker.gpu in (None, 0)]
    results = _check_shared_folder(one_a_node, "HARNESS_HOME", site.home, try_leases)
    if site.data.is_dir() and not os.access(site.data, os.W_OK):
        results += _check_read_only_data(one_a_node, site.data)
    else:
        results += _check_shared_folder(one_a_node, "HARNESS_DATA", site.data, try_writing)
    return merge_nodes(results)


def _check_shared_folder(
    workers: Sequence[Worker], variable: str, folder: Path, test: Callable[[Path], object]
) -> list[CheckResult]:
    """Create a hidden folder from this machine, let every node try it, and delete it."""
    remedy = f"mount one writable POSIX file system at {folder} on all nodes, or set {variable} to one"
    try:
        probe = call_with_time_limit(partial(create_probe, folder), STORAGE_LIMIT_S)
        answers, failures = ask_workers(dict.fromkeys(workers, partial(test, probe)), "storage", remedy)
        call_with_time_limit(partial(shutil.rmtree, probe, ignore_errors=True), STORAGE_LIMIT_S)
    except OSError as error:
        return [CheckResult("fail", "storage", variable, f"not writable: {error.strerror or error}", remedy)]
    results = [replace(failure, found=f"{variable}: {failure.found}") for failure in failures]
    successes = [CheckResult("ok", "storage", worker.host, f"{variable} is shared and writable") for worker in answers]
    return successes + results


def _check_read_only_data(workers: Sequence[Worker], folder: Path) -> list[CheckResult]:
    """Check that every node can list the datasets, which is enough once they are prepared."""
    remedy = f"mount HARNESS_DATA at {folder} on all nodes"
    answers, failures = ask_workers(dict.fromkeys(workers, partial(os.listdir, folder)), "storage", remedy)
    return [CheckResult("ok", "storage", worker.host, "HARNESS_DATA is read-only") for worker in answers] + failures


def create_probe(folder: Path) -> Path:
    probe = nearest_existing_path(folder) / f".doctor-{uuid.uuid4().hex}"
    write_json(probe / TAKEN_FILE, "driver")
    return probe


def try_writing(probe: Path) -> Path:
    """Check that the driver's file is visible, then write a file from this node and return its path."""
    if not (probe / TAKEN_FILE).exists():
        raise ConfigError("not shared with the machine that runs this command")
    file = probe / uuid.uuid4().hex / "file"
    write_json(file, "node")
    return file


def try_leases(probe: Path) -> None:
    """Test the two operations that lock a run, linking and renaming: neither may overwrite an existing target."""
    file = try_writing(probe)
    try:
        link_once(file, file.with_name("link"))
    except OSError as error:
        raise ConfigError(f"does not support hard links ({error.strerror})") from None
    taken = probe / TAKEN_FILE
    if link_once(file, taken) or rename_once(file.parent, taken.parent):
        raise ConfigError("linking or renaming overwrites existing targets, so two commands could claim the same run")
