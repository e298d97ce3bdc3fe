"""Find the snapshots of a pretraining run: the copies of its encoder that `--snapshot-every` keeps.

    runs/<key>/attempt-N/snapshots/
        requested.json          the epochs to keep, so that any command that resumes or repeats the run keeps them too
        epoch-10.safetensors    the encoder after 10 epochs

The last epoch has no snapshot, because the run saves its encoder then anyway. Snapshots are not part of the run key.
"""

import re
from pathlib import Path
from typing import NamedTuple

from harness.core.files import list_folder, shared_path_exists
from harness.tracking.records import SNAPSHOTS_FOLDER

REQUEST_FILE = "requested.json"
_NAME = re.compile(r"epoch-([0-9]+)\.safetensors")


class Snapshot(NamedTuple):
    """The encoder of the run `key` after an epoch; the file of the last epoch is the run's final encoder."""

    key: str
    epoch: int
    file: Path


def list_snapshots(attempt: Path) -> list[int]:
    """Return the epochs of the snapshots in the folder of an attempt, in ascending order."""
    folder = attempt / SNAPSHOTS_FOLDER
    if not shared_path_exists(folder):
        return []
    matches = (_NAME.fullmatch(file.name) for file in list_folder(folder))
    return sorted(int(match[1]) for match in matches if match)


def suggest_training_again(key: str) -> str:
    """Explain how to get snapshots for a finished run."""
    retire = f"`harness clean --retire {key} --reason 'no snapshots'`"
    return f"to get them, run {retire}, and then retrain with --snapshot-every N"
