"""Use all nodes of a SLURM job that the user has started with `salloc` or with their own batch script."""

import os
import shlex
import shutil
import signal
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from harness.core.driver_shutdown import STOP_SIGNALS
from harness.core.errors import ConfigError
from harness.core.lease import hold_lease
from harness.core.paths import project_root
from harness.core.text import print_notice, unique_notices
from harness.launch.slurm.submit import JOB_SCRIPT, name_program, put_harness_on_path
from harness.planning.site import read_site

ONE_NODE_REMEDY = "set RAY_ADDRESS=local to use only this machine"


def has_several_nodes() -> bool:
    """Return whether this process is in a job with several nodes; in a step, SLURM_NNODES counts only the step's."""
    return any(sign in os.environ.get("SLURM_JOB_NODELIST", "") for sign in ",[")


def has_whole_job() -> bool:
    """Return whether this process can use the resources of its job as it would use those of a workstation."""
    if has_several_nodes():
        return False
    if "CUDA_VISIBLE_DEVICES" not in os.environ:  # a local Ray would take all GPUs, even those of other jobs
        return False
    tasks = os.environ.get("SLURM_STEP_NUM_TASKS")
    is_batch_script = tasks is None
    is_interactive = tasks == "1" and "SLURM_PTY_PORT" in os.environ
    return is_batch_script or is_interactive  # any other step may have only the cores and GPUs of one task


def attach_to_job(words: Sequence[str]) -> int | None:
    """In a job, let the job script run `harness WORDS` with all of the job's resources, and return its exit code.

    Returns None if this process should run the command. Raises ConfigError if it cannot reach the whole job.
    """
    job = os.environ.get("SLURM_JOB_ID")
    if not (job and "SLURM_JOB_NODELIST" in os.environ) or read_site().ray_address:
        return None
    if "SLURMD_NODENAME" not in os.environ:
        command = shlex.join(["srun", name_program(), *words])
        problem = f"this shell is not on a node of SLURM job {job}"
        raise ConfigError(problem, f"run `{command}`, which uses all its nodes, or {ONE_NODE_REMEDY}")
    if has_whole_job():
        return None
    if shutil.which("srun") is None:  # as in a container
        remedy = "use --submit, with `launcher` for a container (docs/cluster.md)"
        if has_several_nodes():
            problem = f"SLURM job {job} has several nodes, but srun was not found"
            raise ConfigError(problem, f"{remedy}, or {ONE_NODE_REMEDY}")
        if os.environ.get("SLURM_STEP_NUM_TASKS", "1") != "1" and "SLURM_PTY_PORT" not in os.environ:
            problem = f"this task has only a part of SLURM job {job}, and srun was not found to reach the rest"
            raise ConfigError(problem, f"give all cores and GPUs to one task (--ntasks=1), or {remedy}")
        return None
    with ExitStack() as stack:
        lock = Path(os.environ.get("SLURM_SUBMIT_DIR", ""), f"slurm-{job}.lock")
        wait = partial(print_notice, f"waiting for another command, which uses all nodes of job {job}")
        with unique_notices(), suppress(OSError):  # the folder may be read-only, and most jobs run only one command
            stack.enter_context(hold_lease(lock, wait))
        attach = ["bash", str(project_root() / JOB_SCRIPT), "--attach", "harness", *words]
        script = stack.enter_context(subprocess.Popen(attach, env=put_harness_on_path(os.environ)))
        for number in STOP_SIGNALS:
            signal.signal(number, lambda *_: script.terminate())
        return script.wait()
