"""Save the encoder of a pretraining run after the epochs that `--snapshot-every` has requested."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path

from harness.core.files import list_folder, path_exists, read_file, write_json
from harness.core.from_dict import from_dict
from harness.core.text import join_words
from harness.tracking.records import SNAPSHOTS_FOLDER, RecordError, attempt_number, snapshot_file
from harness.tracking.snapshots import REQUEST_FILE, list_snapshots
from harness.training.pretraining import Pretraining


class SnapshotWriter:
    """Saves the snapshots of one attempt at a run; only its first process has a writer."""

    def __init__(
        self, attempt: Path, task: Pretraining, requested: Sequence[int] | None, note: Callable[[str], None]
    ) -> None:
        """Keep the `requested` epochs; with None, keep the epochs that were last requested for this run."""
        self._attempt = attempt
        self._task = task
        self._note = note
        self._has_begun = False
        self._epochs_by_step = {task.count_steps(epoch): epoch for epoch in choose_epochs(attempt, requested)}

    def save_if_due(self, step: int) -> None:
        """Save a snapshot if a requested epoch ends with this step, which is counted from 1.

        Call this before the step's checkpoint is saved. A kill can then lose no snapshot, because the step is repeated.
        """
        if not self._has_begun:
            self._has_begun = True
            self._review_inherited(resumed_at=step - 1)
        if step in self._epochs_by_step:
            self._task.save_encoder(snapshot_file(self._attempt, self._epochs_by_step[step]))

    def _review_inherited(self, resumed_at: int) -> None:
        """Delete the snapshots of steps that are repeated, and name the requested epochs that have already passed."""
        inherited = list_snapshots(self._attempt)
        for epoch in inherited:
            if self._task.count_steps(epoch) > resumed_at:  # a GPU does not repeat these steps bit for bit
                snapshot_file(self._attempt, epoch).unlink()
        passed = [epoch for step, epoch in self._epochs_by_step.items() if step <= resumed_at]
        if missed := [epoch for epoch in passed if epoch not in inherited]:
            self._note(
                f"no snapshot of epoch {join_words(missed)}: it was requested after the run had passed that epoch"
            )


def choose_epochs(attempt: Path, requested: Sequence[int] | None) -> tuple[int, ...]:
    """Store any request, and return the latest. A repeated run keeps its snapshots, which others may evaluate."""
    if requested is not None:
        write_json(attempt / SNAPSHOTS_FOLDER / REQUEST_FILE, list(requested))
    attempts = sorted(list_folder(attempt.parent), key=attempt_number, reverse=True)
    files = [folder / SNAPSHOTS_FOLDER / REQUEST_FILE for folder in attempts if attempt_number(folder)]
    file = next(filter(path_exists, files), None)
    if file is None:
        return ()
    try:
        return from_dict(tuple[int, ...], json.loads(read_file(file)))
    except ValueError as error:
        raise RecordError(f"{file} is damaged ({error})", "repeat the command with --snapshot-every N") from None
