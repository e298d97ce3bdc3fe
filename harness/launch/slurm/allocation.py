"""Use all nodes of a SLURM job that the user has started with `salloc` or with their own batch script."""

from __future__ import annotations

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


def attach_to_job(words: Sequence[str]) -> int | None:
    """In a job with several nodes, let the job script run `harness WORDS` on all of them, and return its exit code.

    Returns None if this process should run the command. Raises ConfigError in a shell on the login node, and if `srun`
    has started several copies of the command.
    """
    job = os.environ.get("SLURM_JOB_ID")
    if not (job and "SLURM_JOB_NODELIST" in os.environ) or read_site().ray_address:
        return None
    step = "srun --nodes=1 --ntasks=1 --whole --overlap"
    if "SLURM_GPUS" in os.environ and has_several_nodes():  # the step would ask one node for the GPUs of all
        step += " --gpus=1"
    command = shlex.join([name_program(), *words])
    if "SLURMD_NODENAME" not in os.environ:
        problem = f"this shell is not on a node of SLURM job {job}"
        raise ConfigError(problem, f"run `{step} {command}`, which uses all its nodes, or {ONE_NODE_REMEDY}")
    tasks = os.environ.get("SLURM_STEP_NUM_TASKS", "1")
    if tasks != "1" and "SLURM_PTY_PORT" not in os.environ:  # with `srun --pty`, only the first task has a shell
        problem = f"srun has started {tasks} copies of this command, but one copy uses all nodes"
        raise ConfigError(problem, f"run `{step} {command}`, or leave out srun in a batch script")
    if not has_several_nodes():
        return None
    if shutil.which("srun") is None:
        remedy = f"use --submit, with `launcher` for a container (docs/cluster.md), or {ONE_NODE_REMEDY}"
        raise ConfigError(f"SLURM job {job} has several nodes, but srun was not found", remedy)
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
