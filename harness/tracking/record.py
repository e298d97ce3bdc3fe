"""The record of a run: its spec, state, results and cost, and the code that computed it; and its file."""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from harness.core.errors import ConfigError
from harness.core.files import read_file
from harness.core.from_dict import from_dict
from harness.specs.metrics import DirectionCounts

# A search has given a `stopped` run up. Any other experiment that needs it continues it from its checkpoint.
RunState = Literal["running", "done", "failed", "diverged", "stopped", "retired"]
FINISHED_STATES: tuple[RunState, ...] = ("done", "diverged")
CHECKSUM_FIELD = "checksum"


class RecordError(ConfigError):
    """Raised if a record cannot be read or is invalid; the message names the file and says what to do."""


def permission_message(path: Path) -> str:
    """Return an error message for a file in a run's folder that this user may not read."""
    return f"{path} cannot be read by this user; ask its owner to run `chmod -R a+rX {path.parent}`"


@dataclass(frozen=True)
class CodeVersion:
    """The code that computed a run or a part of it: the commit of the checkout, and a digest of the code that was used.

    `code`, the digest, is empty if it is unknown, as for an imported encoder.
    """

    commit: str
    code: str = ""


@dataclass(frozen=True, kw_only=True)
class Record:
    """Everything that is known about one run.

    Attributes:
        commit, code: the commit and the digest of the code that computed the last part of the run.
        earlier: the code that computed earlier parts, if the run was interrupted.
        inputs: a digest of everything from which the run was made, by the names that tracking/inputs.py explains.
        output: a digest of what the run has made, which other runs record among their inputs.
        results: the results of the run by the name of the metric; accuracies are in percent.
        directions: how the representations of a pretraining were spread, for Figure 3 of the RAFT paper.
        cost: what the run has cost, such as seconds and updates.
        notes: messages that the user should see, for example that a damaged checkpoint was skipped.
        caveats: what the notes on every table say about a row with this run, such as the assumptions of an import.
        deaths_in_a_row: how many earlier attempts in a row ended because their process died without a new checkpoint.

    """

    key: str
    kind: str
    state: RunState
    spec: dict[str, Any]
    commit: str
    code: str = ""
    earlier: tuple[CodeVersion, ...] = ()
    inputs: dict[str, str] = field(default_factory=dict)
    output: str = ""
    environment: dict[str, Any]
    started_unix_s: float
    ended_unix_s: float | None = None
    results: dict[str, float] = field(default_factory=dict)
    flags: dict[str, bool] = field(default_factory=dict)
    directions: tuple[DirectionCounts, ...] = ()
    selection: dict[str, Any] = field(default_factory=dict)
    cost: dict[str, float] = field(default_factory=dict)
    error: str | None = None
    notes: tuple[str, ...] = ()
    caveats: tuple[str, ...] = ()
    deaths_in_a_row: int = 0

    @property
    def code_versions(self) -> tuple[CodeVersion, ...]:
        """Return every version of the code that has worked on the run, in order and without repetitions."""
        return tuple(dict.fromkeys((*self.earlier, CodeVersion(self.commit, self.code))))

    @property
    def code_digests(self) -> tuple[str, ...]:
        """Return the digests of all code that has worked on the run."""
        return tuple(dict.fromkeys(version.code for version in self.code_versions))

    @property
    def packages(self) -> str:
        """Return the packages that its method or encoder has imported in any attempt, as in `einops==0.8 timm==1.0`."""
        return " ".join(self.environment.get("packages", ()))

    @property
    def validation_score(self) -> dict[str, float]:
        """Return the validation score of the candidate that an evaluation has chosen, by the name of the metric."""
        choice = self.selection
        scores = dict(zip(choice.get("candidates", ()), choice.get("scores", ()), strict=False))
        score = scores.get(choice.get("chosen"))
        return {} if score is None else {choice["metric"]: score}

    def with_end(self, state: RunState, ended_unix_s: float, **changes: Any) -> Record:
        return replace(self, state=state, ended_unix_s=ended_unix_s, **changes)


def add_checksum(record: Record) -> dict[str, Any]:
    """Return the content of a record's file."""
    values = json.loads(json.dumps(asdict(record)))  # as a reader will find them: all keys are text, and sort as text
    return {**values, CHECKSUM_FIELD: _compute_checksum(values)}


def parse_record(values: object) -> Record:
    """Convert JSON data to a record; earlier versions wrote `deaths_in_a_row` as `losses`."""
    if isinstance(values, dict):
        values = {"deaths_in_a_row" if name == "losses" else name: value for name, value in values.items()}
    return from_dict(Record, values)


def read_record_file(path: Path) -> Record | None:
    """Return the record in a file, or None if there is no such file; raise RecordError if the file is damaged.

    Records of earlier versions have no checksum, and are accepted. Damage to the checksum's name cannot make a record
    look like one of them, because unknown fields are refused.
    """
    try:
        content = read_file(path)
    except FileNotFoundError:
        return None
    except PermissionError:
        raise RecordError(permission_message(path)) from None
    try:
        values = json.loads(content)
        checksum = values.pop(CHECKSUM_FIELD, None) if isinstance(values, dict) else None
        record = parse_record(values)
        if checksum is not None and checksum != _compute_checksum(values):
            raise ValueError("it has changed since it was written")
    except (RecursionError, ValueError) as error:  # the file is not text, not JSON, or not a valid record
        raise RecordError(
            f"{path} is not a valid record ({error})",
            "restore it from a backup, or delete this file to run it again, from its last checkpoint if it has one",
        ) from None
    return record


def _compute_checksum(values: dict[str, Any]) -> str:
    """Return a hash of the values in a file, so that fields which are added to `Record` later do not change it."""
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]
