"""List the checks of one machine: this one, or a node of a cluster, on which a small Ray task runs them."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from harness.core.check_result import CheckResult
from harness.launch.doctor.gpus import check_gpus, probe_gpus
from harness.launch.doctor.memory import check_memory, check_shared_memory
from harness.launch.doctor.open_files import check_open_files
from harness.launch.doctor.packages import SETUP_REMEDY, check_node_versions
from harness.launch.doctor.runner import Check, run_checks
from harness.launch.doctor.storage import STORAGE_REMEDY, FolderProbe, check_local_folder, check_probed_folder
from harness.launch.doctor.throughput import THROUGHPUT_CHECK, RequiredThroughput, check_throughput


@dataclass(frozen=True, kw_only=True)
class NodeCheckSettings:
    """The settings that the checks of a machine use.

    machine: the type of GPU or CPU for which the runs are planned.
    scratch: the folder on the node's own disk to which datasets are copied, if one is set.
    throughput: the number of images per second that runs will need, if it is known.
    """

    machine: str
    scratch: Path | None
    throughput: RequiredThroughput | None = None


def check_node(
    settings: NodeCheckSettings, probes: list[FolderProbe], expected: dict[str, str], node: str, node_id: str
) -> list[CheckResult]:
    """Run all checks on this node of a cluster.

    `expected` has the package versions of the process that starts the sweep.
    """
    shared = [Check(probe.name, partial(check_probed_folder, probe, node_id), STORAGE_REMEDY) for probe in probes]
    throughput = Check(THROUGHPUT_CHECK, partial(check_throughput, settings.throughput), STORAGE_REMEDY)
    versions = Check("versions", partial(check_node_versions, expected), SETUP_REMEDY)
    checks = [*shared, *local_checks(settings, cluster=True), throughput, versions]
    return [replace(result, node=node) for result in run_checks(checks)]


def local_checks(settings: NodeCheckSettings, cluster: bool) -> list[Check]:
    """Return the checks that do not depend on other machines."""
    checks = [
        Check("open files", partial(check_open_files, cluster), "check the limit with `ulimit -n`"),
        Check("shared memory", check_shared_memory, "check whether `df /dev/shm` responds"),
        Check("memory", check_memory, "check the memory with `free`"),
        Check("gpus", lambda: check_gpus(settings.machine, probe_gpus()), "check whether `nvidia-smi` responds"),
    ]
    if settings.scratch is not None:
        check_scratch = partial(check_local_folder, "HARNESS_SCRATCH", settings.scratch)
        checks.append(Check("HARNESS_SCRATCH", check_scratch, STORAGE_REMEDY))
    return checks
