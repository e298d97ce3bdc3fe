"""Read and write the records of runs, and the specs with which runs start.

The folder runs/<key> contains the spec of a run (spec.json) and one folder for each attempt at the run (attempt-1,
attempt-2, ...). In the folder of an attempt, started.json is the record with which the attempt began, and record.json
is the record with which it ended. The last attempt determines the state and the results of the run. Imported encoders,
and runs of earlier versions, have no folders for attempts: all their files are directly in runs/<key>.

Records and specs are written atomically, and are on disk when the writing function returns.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, TypeVar

from harness.config.method_file import COPY, SOURCES
from harness.core.errors import ConfigError
from harness.core.file_io import write_json, write_whole
from harness.core.from_dict import structure
from harness.specs.base import Spec
from harness.specs.kinds import spec_from
from harness.specs.pretraining import Pretrain
from harness.specs.run_key import plain, run_key

_KEY = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")
# The following constants are names of files and folders.
# the file in an attempt's folder that contains the record with which the attempt began
STARTED = "started.json"
# the file in an attempt's folder that contains the record with which the attempt ended
RECORD = "record.json"
# an empty file in an attempt's folder which says that a search does not continue the run
STOPPED_EARLY = "stopped_early"
# the file in a fine-tuning run's folder that contains the fine-tuned encoder and its classifier
NETWORK = "network.safetensors"
# the folder in HARNESS_HOME for the results of checking that compilation does not change training updates
UPDATE_CHECKS = "update_checks"
# the folder in HARNESS_HOME for the runs and results of rehearsals, which are short tests of a table's runs
REHEARSAL = "rehearsal"
# the folder in an encoder's run folder for the features that the encoder has computed for evaluations
FEATURES = "features"
S = TypeVar("S")
State = Literal["running", "done", "failed", "diverged", "retired"]
FINISHED: tuple[State, ...] = ("done", "diverged")


class RecordError(ConfigError):
    """Raised if a record cannot be read or is invalid; the message names the file and says what to do."""


def forbidden(path: Path) -> str:
    """Return an error message for a file in a run's folder that this user may not read."""
    return f"{path} cannot be read by this user; ask its owner to run `chmod -R a+rX {path.parent}`"


@dataclass(frozen=True)
class Origin:
    """The code that computed a run or a part of it: the commit of the checkout, and a digest of the code that was used.

    `code`, the digest, is empty in the records of earlier versions.
    """

    commit: str
    code: str = ""


@dataclass(frozen=True, kw_only=True)
class Record:
    """Everything that is known about one run.

    Attributes:
        commit, code: the commit and the digest of the code that computed the last part of the run.
        earlier: the code that computed earlier parts, if the run was interrupted.
        results: the results of the run by the name of the metric; accuracies are in percent.
        cost: what the run has cost, such as seconds and updates.
        notes: messages that the user should see, for example that a damaged checkpoint was skipped.
        losses: how many earlier attempts in a row ended because their process died without saving a new checkpoint.

    """

    key: str
    kind: str
    state: State
    spec: dict[str, Any]
    commit: str
    code: str = ""
    earlier: tuple[Origin, ...] = ()
    environment: dict[str, Any]
    started_unix_s: float
    ended_unix_s: float | None = None
    results: dict[str, float] = field(default_factory=dict)
    flags: dict[str, bool] = field(default_factory=dict)
    selection: dict[str, Any] = field(default_factory=dict)
    cost: dict[str, float] = field(default_factory=dict)
    error: str | None = None
    notes: tuple[str, ...] = ()
    losses: int = 0

    @property
    def origins(self) -> tuple[Origin, ...]:
        """Return every version of the code that has worked on the run, in order and without repetitions."""
        return tuple(dict.fromkeys((*self.earlier, Origin(self.commit, self.code))))

    @property
    def held_out(self) -> dict[str, float]:
        """Return the held-out score of the candidate that an evaluation has chosen, by the name of the metric."""
        choice = self.selection
        scores = dict(zip(choice.get("candidates", ()), choice.get("scores", ()), strict=False))
        score = scores.get(choice.get("chosen"))
        return {} if score is None else {choice["metric"]: score}

    def ended(self, state: State, ended_unix_s: float, **changes: Any) -> Record:
        return replace(self, state=state, ended_unix_s=ended_unix_s, **changes)


class Runs:
    """The folder of all runs, which must be on storage that all nodes share.

    Each run has a folder named after its key.
    """

    def __init__(self, folder: Path) -> None:
        self.path = folder

    def base(self, key: str) -> Path:
        """Return the folder of a run, which contains its spec and its attempts.

        Raises RecordError if the key is not valid and might lead to another folder.
        """
        if not _KEY.fullmatch(key):
            raise RecordError(f"'{key[:40]}' is not a run key; use letters and digits, such as 0f3ad01f0f63a985")
        return self.path / key

    def folder(self, key: str) -> Path:
        """Return the folder of the last attempt at a run, which contains the run's results."""
        return last_attempt(self.base(key))

    def record_file(self, key: str) -> Path:
        """Return the path of the last record of a run; this file need not exist."""
        folder = self.folder(key)
        return folder / (RECORD if folder == self.base(key) or os.path.exists(folder / RECORD) else STARTED)

    def read(self, key: str) -> Record | None:
        """Return the record of a run, or None if the run was never started."""
        path = self.record_file(key)
        try:
            raw = path.read_bytes()
        except FileNotFoundError:
            return None
        except PermissionError:
            raise RecordError(forbidden(path)) from None
        try:
            record = structure(Record, json.loads(raw))
        except (RecursionError, ValueError) as error:  # the file is not text, not JSON, or not a valid record
            raise RecordError(f"{path} is not a valid record ({error}); delete its folder to run it again") from None
        if record.key != key:
            raise RecordError(f"{path} is the record of {record.key}; delete its folder to run {key} again")
        return record

    def began(self, keys: Iterable[str], warn: Callable[[str], None] = lambda _: None) -> dict[str, float]:
        """Return when each run has started, in Unix seconds; runs that have not started are left out.

        `warn` is called with a message for each invalid record. Reports need the start times of thousands of runs, for
        which `read` would take seconds.
        """
        found = {}
        for key in keys:
            path = self.record_file(key)
            try:
                found[key] = float(json.loads(path.read_bytes())["started_unix_s"])
            except FileNotFoundError:
                continue
            except PermissionError:
                warn(forbidden(path))
            except OSError as error:  # shared storage fails now and then
                warn(f"{path} cannot be read at the moment ({error.strerror}); its run is left out")
            except (LookupError, RecursionError, TypeError, ValueError):
                warn(f"{path} is not a valid record; delete its folder to run it again")
        return found

    def write(self, record: Record) -> None:
        """Write the record of a run on which no process works: an imported encoder, or a discarded run."""
        write_json(self.folder(record.key) / RECORD, asdict(record))

    def keys(self) -> list[str]:
        """Return the keys of all runs that were started, except those that this user may not read."""
        if not self.path.is_dir():
            return []
        names = (path.name for path in self.path.iterdir() if _KEY.fullmatch(path.name))
        return sorted(name for name in names if os.path.exists(self.record_file(name)))


def last_attempt(base: Path) -> Path:
    """Return the folder of the last attempt at a run, or the folder of the run itself if it contains no attempt."""
    try:
        return max((path for path in base.iterdir() if attempt_number(path)), key=attempt_number, default=base)
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return base  # the caller gets the same error when it opens a file in this folder


def attempt_number(folder: Path) -> int:
    """Return the number in the name of an attempt's folder; 0 for any other folder."""
    name, _, number = folder.name.partition("-")
    return int(number) if name == "attempt" and number.isdecimal() else 0


def write_spec(runs: Runs, spec: Spec) -> str:
    """Write a spec to the folder of its run, where the process that executes the run reads it; return the run's key.

    If the run uses a user's own method, the folder also gets a copy of the method's file, which this process has read.
    """
    key = run_key(spec)
    path = runs.base(key) / "spec.json"
    if not path.exists():
        if isinstance(spec, Pretrain) and spec.objective.method is not None:
            write_whole(path.with_name(COPY), SOURCES[spec.objective.method.sha256])
        write_json(path, plain(spec))
    return key


def read_spec(runs: Runs, key: str, of: type[S] = Spec) -> S:  # type: ignore[assignment]  # by default, every kind is accepted
    """Read the spec of a run or encoder; raise an error if it does not belong to the class `of`."""
    return spec_from(json.loads((runs.base(key) / "spec.json").read_text(encoding="utf-8")), of)
