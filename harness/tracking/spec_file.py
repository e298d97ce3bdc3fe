"""Write and read spec.json, the file in a run's folder that says what to execute."""

from __future__ import annotations

import json
from typing import TypeVar

from harness.config.method_file import METHOD_COPY_NAME, METHOD_SOURCES
from harness.core.atomic_write import write_atomically, write_json
from harness.specs.base import Spec
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.runs_folder import RunsFolder

S = TypeVar("S")


def write_spec(runs: RunsFolder, spec: Spec) -> str:
    """Write a spec to the folder of its run, where the process that executes the run reads it; return the run's key.

    If the run uses a user's own method, the folder also gets a copy of the method's file, which this process has read.
    """
    key = run_key(spec)
    path = runs.run_folder(key) / "spec.json"
    if not path.exists():
        if isinstance(spec, PretrainSpec) and spec.objective.method is not None:
            write_atomically(path.with_name(METHOD_COPY_NAME), METHOD_SOURCES[spec.objective.method.sha256])
        write_json(path, to_json_value(spec))
    return key


def read_spec(runs: RunsFolder, key: str, of: type[S] = Spec) -> S:  # type: ignore[assignment]  # by default, every kind is accepted
    """Read the spec of a run or encoder; raise an error if it does not belong to the class `of`."""
    return parse_spec(json.loads((runs.run_folder(key) / "spec.json").read_text(encoding="utf-8")), of)
