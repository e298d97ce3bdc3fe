"""Write and read spec.json, the file in a run's folder that says what to execute.

The file needs no checksum, because the name of its folder, the run key, is a hash of the spec.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import TypeVar

from harness.config.method_file import METHOD_COPY_NAME, METHOD_SOURCES
from harness.core.errors import UserError, first_line
from harness.core.files import read_file, write_atomically, write_json
from harness.specs.base import Spec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.record import RecordError
from harness.tracking.runs_folder import RunsFolder

S = TypeVar("S")


def write_spec(runs: RunsFolder, spec: Spec) -> str:
    """Write a spec to the folder of its run, where the process that executes the run reads it; return the run's key.

    If the run uses a custom method, the folder also gets a copy of the method's file, which this process has read.
    A damaged spec.json is replaced.
    """
    key = run_key(spec)
    path = runs.run_folder(key) / "spec.json"
    try:
        _read_verified(path, key)
    except (FileNotFoundError, RecordError):
        if isinstance(spec, PretrainSpec) and spec.objective.method is not None:
            write_atomically(path.with_name(METHOD_COPY_NAME), METHOD_SOURCES[spec.objective.method.sha256])
        write_json(path, to_json_value(spec))
    return key


def read_spec(runs: RunsFolder, key: str, of: type[S] = Spec) -> S:  # type: ignore[assignment]  # by default, every kind is accepted
    """Read the spec of a run or encoder; raise an error if it does not belong to the class `of`.

    If spec.json is damaged, return the copy in the run's record; without such a copy, raise RecordError.
    """
    try:
        spec = _read_verified(runs.run_folder(key) / "spec.json", key)
    except RecordError:
        record = runs.read(key)
        if record is None or run_key(spec := parse_spec(record.spec)) != key:
            raise
    assert isinstance(spec, of), f"{spec.kind} is no {of.__name__}"
    return spec


def _read_verified(path: Path, key: str) -> Spec:
    """Return the spec in a file; raise RecordError unless it is the spec of the run `key`."""
    try:
        spec: Spec = parse_spec(json.loads(read_file(path)))
        if run_key(spec) != key:
            raise ValueError(f"its settings are not those of the run {key}")
    except (RecursionError, TypeError, UserError, ValueError) as error:
        raise RecordError(
            f"{path} is damaged ({first_line(error)})", "repeat the command that made this run, which writes it again"
        ) from None
    return spec
