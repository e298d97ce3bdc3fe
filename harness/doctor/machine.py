"""List the checks of one machine: this one, or a node of a cluster, on which a small Ray task runs them."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from harness.core.errors import CheckResult
from harness.doctor import feeding
from harness.doctor.feeding import Appetite
from harness.doctor.gpus import gpus, probe_gpus
from harness.doctor.memory import memory, shared_memory
from harness.doctor.open_files import open_files
from harness.doctor.packages import SETUP, node_versions
from harness.doctor.runner import Check, examine
from harness.doctor.storage import STORAGE_REMEDY, Meeting, keeps, visit


@dataclass(frozen=True, kw_only=True)
class Question:
    """The settings that the checks of a machine use.

    machine: the type of GPU or CPU for which the runs are planned.
    scratch: the folder on the node's own disk to which datasets are copied, if one is set.
    appetite: the number of images per second that runs will need, if it is known.
    """

    machine: str
    scratch: Path | None
    appetite: Appetite | None = None


def on_node(
    question: Question, meetings: list[Meeting], expected: dict[str, str], node: str, visitor: str
) -> list[CheckResult]:
    """Run all checks on this node of a cluster.

    `expected` has the package versions of the process that starts the sweep.
    """
    shared = [Check(one.name, partial(visit, one, visitor), STORAGE_REMEDY) for one in meetings]
    fed = Check(feeding.NAME, partial(feeding.feeding, question.appetite), STORAGE_REMEDY)
    alike = Check("versions", partial(node_versions, expected), SETUP)
    return [replace(one, node=node) for one in examine([*shared, *own_checks(question, cluster=True), fed, alike])]


def own_checks(question: Question, cluster: bool) -> list[Check]:
    """Return the checks that do not depend on other machines."""
    checks = [
        Check("open files", partial(open_files, cluster), "check the limit with `ulimit -n`"),
        Check("shared memory", shared_memory, "check whether `df /dev/shm` responds"),
        Check("memory", memory, "check the memory with `free`"),
        Check("gpus", lambda: gpus(question.machine, probe_gpus()), "check whether `nvidia-smi` responds"),
    ]
    if question.scratch is not None:
        checks.append(Check("HARNESS_SCRATCH", partial(keeps, "HARNESS_SCRATCH", question.scratch), STORAGE_REMEDY))
    return checks
