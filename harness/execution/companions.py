"""Decide which linear evaluations are trained together with a run, as its companions.

Evaluations that use the same image features are trained together, so that the encoder computes the features of each
batch only once. They have the same encoder and the same batches, but may differ in loss, learning rates and optimizer.
Training evaluations together does not change their results.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from harness.execution.active_run import ActiveRun, start_run
from harness.specs.base import RunSpec
from harness.tracking.attempt import must_start_again
from harness.tracking.inputs import read_inputs
from harness.tracking.record import FINISHED_STATES, RecordError
from harness.tracking.spec_file import read_spec
from harness.training.checkpoint import Checkpoints
from harness.training.distributed import broadcast_from_rank0


def start_companion(leader: ActiveRun, key: str, stop_requested: Callable[[], bool]) -> ActiveRun | None:
    """If the run `key` can be trained together with `leader`, begin the run and return it; otherwise return None.

    A run can be trained together with `leader` if it uses the same features, has not ended, and no other process works
    on it. Two runs can be trained together only if their last checkpoints are from the same update, because the
    features of earlier updates are not computed again.
    """
    if not broadcast_from_rank0(lambda: _can_accompany(leader, key)):
        return None
    started = start_run(key, leader.context, stop_requested)
    return started if isinstance(started, ActiveRun) else None


def _can_accompany(leader: ActiveRun, key: str) -> bool:
    runs = leader.runs
    try:
        record, spec = runs.read(key), read_spec(runs, key, RunSpec)
        record = None if record is None or must_start_again(record, read_inputs(runs, spec)) else record
    except RecordError:  # the user has to look at the damaged record first
        return False
    if record is not None and record.state in FINISHED_STATES:
        return False
    step = 0 if record is None else _resume_step(runs.attempt_folder(key))
    return step == _resume_step(leader.folder) and spec.shared_features == leader.spec.shared_features


def _resume_step(folder: Path) -> int:
    """Return the number of the update from which a run would continue."""
    saved = Checkpoints(folder / "checkpoints", warn=_ignore_warning).latest()
    return 0 if saved is None else saved[0]


def _ignore_warning(_line: str) -> None:
    """Ignore the warning about a damaged checkpoint, because it is given again when the run continues."""
