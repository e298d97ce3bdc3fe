"""Tell a run that has diverged from a run on a faulty GPU, before the divergence becomes a final result."""

import shutil
import socket
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from harness.core.devices import require_gpu
from harness.core.errors import ConfigError, FaultyGpuError
from harness.execution.active_run import ActiveRun, delete_checkpoints
from harness.specs.base import find_encoder_key
from harness.tracking.records import FEATURES_FOLDER, Record
from harness.training.distributed import broadcast_from_rank0, gather_objects


def confirm_divergence(record: Record, unfinished: Sequence[ActiveRun]) -> Record:
    """Test the GPU of every rank, and return the diverged run's record with the names of its nodes.

    If a test fails, discard the progress of the runs that are trained together, and raise FaultyGpuError on every rank.
    """
    answers = gather_objects((socket.gethostname(), _find_fault(unfinished[0].context.device)))
    faults = {rank: fault for rank, (_, fault) in enumerate(answers) if fault}
    if faults:
        error = FaultyGpuError(faults[min(faults)], list(faults))
        # The other ranks wait, because Ray Train kills rank 0 as soon as one of them raises.
        broadcast_from_rank0(partial(_discard_progress, unfinished, str(error)))
        raise error
    nodes = list(dict.fromkeys(node for node, _ in answers))
    return replace(record, environment=record.environment | {"nodes": nodes})


def _find_fault(device: str) -> str | None:
    if device == "cpu":
        return None
    try:
        require_gpu(device)
    except ConfigError as error:
        return str(error)
    return None


def _discard_progress(runs: Sequence[ActiveRun], reason: str) -> None:
    """Let the runs start from scratch, because nobody knows since when their checkpoints and features are wrong."""
    for run in runs:
        assert run.attempt is not None, "only rank 0 writes files"
        run.attempt.end(run.record.with_end("retired", time.time(), error=reason))
        delete_checkpoints(run.folder)
        if encoder := find_encoder_key(run.spec):
            shutil.rmtree(run.store.attempt_folder(encoder) / FEATURES_FOLDER, ignore_errors=True)
