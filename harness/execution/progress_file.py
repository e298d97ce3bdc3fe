"""Read progress.json, in which a run says how far it has come; this needs no torch."""

import json
from dataclasses import dataclass
from pathlib import Path

from harness.core.files import is_storage_failure, read_file
from harness.core.from_dict import from_dict
from harness.specs.diagnosis import Diagnosis
from harness.tracking.records import PROGRESS_FILE

COPY_TIME_FILE = "copying"  # holds the time at which a rank last saw a copy of the dataset advance
NOTABLE_STALLED_SHARE = 0.25


@dataclass(frozen=True)
class PhaseProgress:
    """The progress of a pass over the images of a split, such as `features of train`."""

    name: str
    done: int
    total: int
    images_per_s: float | None = None


@dataclass(frozen=True)
class RunProgress:
    """The content of the file that records the progress of a run.

    If several runs are trained together, the elapsed time is divided among them. `spent_s` counts as the time of this
    run, and `companions_s` as the time of the runs that are trained together with it.

    Attributes:
        steady_updates_per_s: the speed since the first step, which includes compilation; None until it is known.
        loss: the last loss that the run has reported, if any.
        stalled_share: the part of its recent steps for which the first GPU has waited for data; None on CPUs.
        share: the finished part of all work, in a run that also passes over images; `done` and `total` count steps.
        left_s: the seconds that such a run still needs for all its phases; None until its speed is known.
        phase: the pass over images at which the run is; None while it is training.
        diagnosis: whether a pretraining run is learning; None before its first report, and for other runs.

    """

    done: int
    total: int
    updates_per_s: float
    spent_s: float
    time_unix_s: float
    companions_s: float = 0.0
    notes: tuple[str, ...] = ()  # the run's messages for the user so far
    steady_updates_per_s: float | None = None
    loss: float | None = None
    stalled_share: float | None = None
    share: float | None = None
    left_s: float | None = None
    phase: PhaseProgress | None = None
    diagnosis: Diagnosis | None = None

    @property
    def fraction_done(self) -> float:
        if self.share is not None:
            return self.share
        return self.done / self.total if self.total else 0.0

    def describe_data_wait(self) -> str:
        """Return a text such as `60% waiting for data`; empty if the run waits little, or is not training."""
        if self.phase or self.stalled_share is None or self.stalled_share < NOTABLE_STALLED_SHARE:
            return ""
        return f"{self.stalled_share:.0%} waiting for data"


def read_progress(folder: Path) -> RunProgress | None:
    """Return the last progress of a run; None if its file is missing, damaged or closed to this user."""
    try:
        raw = json.loads(read_file(folder / PROGRESS_FILE))
        return from_dict(RunProgress, raw)
    except (OSError, OverflowError, RecursionError, ValueError) as error:
        if is_storage_failure(error):
            raise
        return None


def read_last_copy_time(folder: Path) -> bytes:
    """Return a value that keeps changing while a node copies the run's dataset."""
    try:
        return (folder / COPY_TIME_FILE).read_bytes()
    except FileNotFoundError:
        return b""
