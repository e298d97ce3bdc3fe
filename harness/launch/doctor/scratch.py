"""Check that the folder for copies of datasets is on each node's own disk, and has room for the copies."""

import re
import tempfile
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.core.errors import ConfigError, DataError
from harness.core.paths import nearest_existing_path
from harness.data.storage.prepared_dataset import open_dataset
from harness.execution.run_dataset import NoCopyError, check_space, count_bytes_to_copy, name_file_system
from harness.launch.doctor.check_result import CheckResult
from harness.launch.doctor.workers import Worker, ask_workers, merge_nodes
from harness.planning.plan import Plan
from harness.planning.site import Site

NETWORK_FILE_SYSTEMS = re.compile(r"nfs4?|lustre|gpfs|beegfs|ceph|wekafs|panfs|cifs|smb3|fuse(\..*)?")


def check_scratch(workers: Sequence[Worker], plan: Plan, site: Site) -> tuple[list[CheckResult], set[str]]:
    """Return the results, and the hosts on which runs will read a copy from the node's disk."""
    if not site.scratch:
        return [], set()
    remedy = "set HARNESS_SCRATCH to a folder on each node's local disk that has room for the datasets"
    test = partial(try_scratch, Path(site.scratch), site.data, {run.dataset for run in plan.missing})
    one_a_node = [worker for worker in workers if worker.gpu in (None, 0)]
    answers, failures = ask_workers(dict.fromkeys(one_a_node, test), "storage", remedy)
    found = "HARNESS_SCRATCH is a local disk with room for the prepared datasets"
    results = [CheckResult("ok", "storage", worker.host, found) for worker in answers]
    results += [replace(failure, state="warn", found=f"HARNESS_SCRATCH: {failure.found}") for failure in failures]
    return merge_nodes(results), {worker.host for worker in answers}


def try_scratch(scratch: Path, data: Path, datasets: Collection[str]) -> None:
    """Raise ConfigError unless copies of these datasets fit into `scratch`, and are on another disk than `data`."""
    try:
        tempfile.TemporaryFile(dir=scratch).close()
    except OSError as error:  # omit the random file name, so that identical results can be merged
        raise ConfigError(f"not writable: {error.strerror}") from None
    file_system = name_file_system(scratch)
    if file_system == "tmpfs":
        raise ConfigError("a tmpfs, which is memory and not a disk; large files are not copied there")
    if NETWORK_FILE_SYSTEMS.fullmatch(file_system):
        raise ConfigError(f"not a local disk, but {file_system}")

    needed = 0
    for name in datasets:
        with suppress(DataError):  # already reported by check_datasets
            needed += count_bytes_to_copy(open_dataset(name, data).manifest, scratch)
    try:
        check_space(needed, scratch)
    except NoCopyError as error:
        raise ConfigError(f"no room for a copy of the data: {error}") from None
    if scratch.stat().st_dev == nearest_existing_path(data).stat().st_dev:
        raise ConfigError("on the same file system as HARNESS_DATA, so a copy is no faster")
