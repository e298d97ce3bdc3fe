"""Hold the settings that say how and where a run is executed, which are no part of its spec or its key."""

import os
from dataclasses import dataclass, field
from pathlib import Path

from harness.core.errors import ConfigError
from harness.tracking.records import RunsFolder

KILLED_FILE = "killed"  # the name of a file that exists once a smoke test has killed one of its runs on purpose


@dataclass(frozen=True, kw_only=True)
class RunContext:
    """The settings for executing a run, as simple values that can be sent to other processes.

    Attributes:
        runs, data: the folder of all runs, and the folder of prepared datasets.
        gpu_share: the fraction of a GPU that each worker has, if the device is a GPU.
        checkpoint_seconds: the least time between two checkpoints.
        has_rivals: whether a search compares the run's kNN accuracy with other runs, to stop poor runs early.
        evaluated_on: for pretraining runs, by key, the dataset with classes on which their encoder will be evaluated.
        snapshot_epochs: for pretraining runs, by key, the epochs after which the encoder is kept.
        compiles: True to compile networks without a check, False to compile nothing, and None to follow the check.
        compiled_hours: for each run whose compiled code is checked, by key, the predicted GPU-hours of all runs that
            share this code.
        scratch: the folder on the node's own disk to which datasets are copied; if empty, they are read from `data`.
        recomputes: whether a pretraining run uses activation checkpointing in the encoder's blocks, which saves memory.
        smoke_test: whether to use a small part of the data, interrupt pretraining runs, and measure the time of a step.
        smoke_test_starts: for each training run of a smoke test, by key, the number of images used by earlier runs.
        silent_rank_s: the seconds after which processes stop waiting for one that does not answer; a process may be
            busy for minutes with compilation or scoring.

    """

    runs: str
    data: str
    commit: str
    threads: int = 1
    device: str = "cpu"
    gpu_share: float = 1.0
    checkpoint_seconds: float = 5.0
    has_rivals: bool = False
    evaluated_on: dict[str, str] = field(default_factory=dict)
    snapshot_epochs: dict[str, tuple[int, ...]] = field(default_factory=dict)
    compiles: bool | None = None
    compiled_hours: dict[str, float] = field(default_factory=dict)
    scratch: str = ""
    recomputes: bool = False
    smoke_test: bool = False
    smoke_test_starts: dict[str, int] = field(default_factory=dict)
    silent_rank_s: float = 900.0

    @property
    def runs_folder(self) -> RunsFolder:
        return RunsFolder(Path(self.runs), Path(self.data))


def requested_compilation() -> bool | None:
    """Return whether HARNESS_COMPILE forces compilation with 1 or forbids it with 0; None if it is not set."""
    text = os.environ.get("HARNESS_COMPILE")
    if not text:
        return None
    if text not in ("0", "1"):
        raise ConfigError(f"HARNESS_COMPILE={text}: must be 1 or 0")
    return text == "1"
