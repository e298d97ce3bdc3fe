"""Find, read and write the records in the folder of all runs.

The folder runs/<key> contains the spec of a run (spec.json) and one folder for each attempt at the run (attempt-1,
attempt-2, ...). In the folder of an attempt, started.json is the record with which the attempt began, and record.json
is the record with which it ended. The last attempt determines the state and the results of the run. A run without
attempts, such as an imported encoder, has all its files directly in runs/<key>.

Records are written atomically, and are on disk when the writing function returns.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from harness.core.files import (
    list_folder,
    path_exists,
    shared_path_exists,
    write_json,
)
from harness.tracking.metric_log import MetricLog
from harness.tracking.record import Record, RecordError, add_checksum, read_record_file

_KEY = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")
# The following constants are names of files and folders.
# the file in an attempt's folder that contains the record with which the attempt began
STARTED_FILE = "started.json"
# the file in an attempt's folder that contains the record with which the attempt ended
RECORD_FILE = "record.json"
# the file in an attempt's folder that contains all metrics that the run has reported
SPOOL_FILE = "spool.jsonl"
# the file in a fine-tuning run's folder that contains the fine-tuned encoder and its classifier
NETWORK_FILE = "network.safetensors"
# the file in a pretraining's folder that contains its last state: all networks and buffers of its method
STATE_FILE = "method.pt"
# the file in a pretraining's folder that shows a few images with their views and their nearest neighbours
PICTURE_FILE = "neighbours.jpg"
# the folder in HARNESS_HOME for the results of checking that compiled code gives the numbers of plain torch
COMPILE_CHECKS_FOLDER = "compile_checks"
# the folder in HARNESS_HOME with a file for each custom method that has passed the method check
METHOD_CHECKS_FOLDER = "method_checks"
# the folder in HARNESS_HOME for the runs and results of rehearsals, which are short tests of a table's runs
REHEARSAL_FOLDER = "rehearsal"
# the folder in an encoder's run folder for the features that the encoder has computed for evaluations
FEATURES_FOLDER = "features"


class RunsFolder:
    """The folder of all runs, which must be on storage that all nodes share.

    Each run has a folder named after its key. `datasets` is the folder of prepared datasets, with which the inputs of
    the runs are compared; None if it is not at hand.
    """

    def __init__(self, folder: Path, datasets: Path | None = None) -> None:
        self.path, self.datasets = folder, datasets

    @property
    def rehearsed(self) -> RunsFolder:
        """Return the folder of the short runs that rehearsals have executed in the same home."""
        return RunsFolder(self.path.parent / REHEARSAL_FOLDER / "runs")

    def run_folder(self, key: str) -> Path:
        """Return the folder of a run, which contains its spec and its attempts.

        Raises RecordError if the key is not valid and might lead to another folder.
        """
        if not _KEY.fullmatch(key):
            raise RecordError(f"'{key[:40]}' is not a run key; use letters and digits, such as 0f3ad01f0f63a985")
        return self.path / key

    def attempt_folder(self, key: str) -> Path:
        """Return the folder of the last attempt at a run, which contains the run's results."""
        return last_attempt_folder(self.run_folder(key))

    def record_file(self, key: str) -> Path:
        """Return the path of the last record of a run; this file need not exist."""
        folder = self.attempt_folder(key)
        return folder / (
            RECORD_FILE if folder == self.run_folder(key) or shared_path_exists(folder / RECORD_FILE) else STARTED_FILE
        )

    def metric_log(self, key: str) -> MetricLog:
        """Return the log of the metrics that the last attempt at a run has reported."""
        return MetricLog(self.attempt_folder(key) / SPOOL_FILE)

    def check_file(self, folder: str, facts: Mapping[str, object]) -> Path:
        """Return the file in a folder of the home that keeps the result of a check, for all runs with these facts."""
        digest = hashlib.sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()[:16]
        return self.path.parent / folder / f"{digest}.json"

    def read(self, key: str) -> Record | None:
        """Return the record of a run, or None if the run was never started."""
        path = self.record_file(key)
        record = read_record_file(path)
        if record is not None and record.key != key:
            raise RecordError(f"{path} is the record of {record.key}; delete its folder to run {key} again")
        return record

    def read_all(self, keys: Iterable[str], warn: Callable[[str], None] = lambda _: None) -> dict[str, Record]:
        """Return the records of the runs that have started; `warn` gets a message for each that cannot be read."""
        records = {}
        for key in keys:
            try:
                if (record := self.read(key)) is not None:
                    records[key] = record
            except RecordError as error:
                warn(str(error))
            except OSError as error:  # shared storage fails now and then
                warn(f"{error.filename} cannot be read at the moment ({error.strerror}); its run is left out")
        return records

    def write(self, record: Record) -> None:
        """Write the record of a run on which no process works: an imported encoder, or a discarded run."""
        write_json(self.attempt_folder(record.key) / RECORD_FILE, add_checksum(record))

    def keys(self) -> list[str]:
        """Return the keys of all runs that were started, except those that this user may not read."""
        names = (path.name for path in list_folder(self.path) if _KEY.fullmatch(path.name))
        return sorted(name for name in names if path_exists(self.record_file(name)))


def last_attempt_folder(run_folder: Path) -> Path:
    """Return the folder of the last attempt at a run, or the folder of the run itself if it contains no attempt."""
    try:
        return max(
            (path for path in list_folder(run_folder) if attempt_number(path)), key=attempt_number, default=run_folder
        )
    except (NotADirectoryError, PermissionError):
        return run_folder  # the caller gets the same error when it opens a file in this folder


def attempt_number(folder: Path) -> int:
    """Return the number in the name of an attempt's folder; 0 for any other folder."""
    name, _, number = folder.name.partition("-")
    return int(number) if name == "attempt" and number.isdecimal() else 0
