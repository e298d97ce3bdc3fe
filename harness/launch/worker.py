"""Perform a run in a Ray process: the trial's own process, or one of Ray Train's workers."""

import gc
import math
import os
import time
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from pathlib import Path

import torch

from harness.core.breakpoints import refuse_breakpoints
from harness.core.devices import compiler_warning, require_gpu
from harness.core.errors import UserError
from harness.core.files import is_listed
from harness.execution.compile_check import check_compilation
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.driver import TrialRequest, TrialSetup
from harness.launch.ray_cluster import NodeError, UnusableGpuError, check_this_node, find_own_node
from harness.planning.machines import list_local_gpus
from harness.tracking.attempts import RunBusyError, end_idle_run
from harness.tracking.code_version import current_commit
from harness.tracking.records import Record
from harness.training.loop import Stopped

STOP_FILE_INTERVAL_S = 1.0
# The commit that this process imported; the checkout may have changed since the driver started.
_OWN_COMMIT = current_commit()
# It is never closed, because a logging handler may keep it for later runs.
_NOWHERE = os.fdopen(os.open(os.devnull, os.O_WRONLY), "w", encoding="utf-8", errors="replace", closefd=False)


class RunInterruptedError(Exception):
    """Raised if a run was asked to stop, another process holds it, or Ray has no room for it yet."""


@dataclass(frozen=True)
class Worker:
    """The work of each process of a trial. `run` is the only way from Ray into a run; `check` comes first."""

    request: TrialRequest
    setup: TrialSetup

    def check(self, device: str) -> None:
        """Raise ConfigError if this node or GPU is unusable; the driver checks the nodes only at start-up."""
        check_this_node(self.setup.versions, [str(self.setup.folder), self.setup.context.data])
        if self.request.resources.gpu:  # Ray Train falls back to the CPU if torch cannot use the GPU
            require_gpu("cuda" if device == "cpu" else device)

    def run(self, device: str) -> Record:
        """Perform the run, alone or as one of its ranks."""
        request, setup = self.request, self.setup
        resources = request.resources
        context = replace(
            setup.context,
            commit=setup.context.commit if _OWN_COMMIT == "unknown" else _OWN_COMMIT,
            device=device,
            threads=resources.cpus,
            gpu_share=resources.gpu,
            recomputes=resources.recomputes,
            compiles=resources.compiles,
            has_rivals=request.has_rivals,
        )
        stop_files = _StopFiles(setup.stop_file(), setup.stop_file(request.key))
        try:
            # The run copies what Python prints to its log, which would get it again with the native output.
            with refuse_breakpoints(), redirect_stdout(_NOWHERE), redirect_stderr(_NOWHERE):
                return execute_run(request.key, context, request.companions, stop_files.exist)
        except Stopped:
            if is_listed(setup.stop_file(request.key)):
                end_idle_run(context.runs_folder, request.key, "stopped", "stopped early")
            raise RunInterruptedError from None
        except RunBusyError:
            raise RunInterruptedError from None
        finally:
            if resources.gpu:  # Tune reuses this process for the next run
                gc.collect()
                torch.cuda.empty_cache()


class _StopFiles:
    """Checks for stop files at most once per second, because a run asks after every step."""

    def __init__(self, *paths: Path) -> None:
        self._paths = paths
        self._looked_at = -math.inf

    def exist(self) -> bool:
        if time.monotonic() - self._looked_at < STOP_FILE_INTERVAL_S:
            return False
        self._looked_at = time.monotonic()
        try:
            return any(map(is_listed, self._paths))
        except OSError:  # shared storage can fail temporarily, and the next check follows soon
            return False


def check_compiled_code(key: str, context: RunContext, model: str) -> str | NodeError | None:
    """Check a run's compiled code on a GPU of this model; return any note, or the error (Ray prints what is raised)."""
    try:
        names = [name for name, _, _ in list_local_gpus()] if model else []
        if model in names:
            context = replace(context, device=f"cuda:{names.index(model)}")
        require_gpu(context.device)
    except UserError as error:
        return UnusableGpuError(str(error), [find_own_node()])
    if model in names:
        torch.cuda.set_device(context.device)
    try:
        return check_compilation(key, context)
    except UserError as error:
        failure = UnusableGpuError if compiler_warning(torch.device(context.device)) else NodeError
        return failure(str(error), [find_own_node()])
