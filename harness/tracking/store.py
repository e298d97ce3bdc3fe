"""A run with everything that reports need."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True)
class TrackedRun:
    """A run as MLflow has stored it, with everything that reports need. `tags` may include those set by users."""

    key: str
    run_id: str  # empty if the run was read from its record alone
    state: str
    stamp: str
    results: dict[str, float] = field(default_factory=dict)
    flags: dict[str, bool] = field(default_factory=dict)
    tags: dict[str, str] = field(default_factory=dict)
    # the id of the MLflow experiment that contains the run
    experiment: str = ""
    # the digests of what the run was made from, and of what it has made, as in its record
    inputs: dict[str, str] = field(default_factory=dict)
    output: str = ""
    caveats: tuple[str, ...] = ()  # as in its record
    packages: str = ""  # as in its record
    # the files that have changed since they computed a finished run; `Results.find` sets them, as they cannot be stored
    changed_files: tuple[str, ...] = ()
