"""Check that a pretraining executes the copy of its method in its own folder."""

from __future__ import annotations

import hashlib
import json
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from harness.core.errors import ConfigError
from harness.execution.standalone import train_spec_file
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.runs_folder import RunsFolder
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec


@pytest.mark.variants
@pytest.mark.parametrize("name", ["vicreg", "moco"])
def test_a_custom_method_trains(name: str, tiny: tuple[PretrainSpec, LinearSpec], data: Path, tmp_path: Path) -> None:
    """Check that `harness worker` needs only a spec and the method beside it, and refuses a method that was edited."""
    spec = replace(tiny[0], objective=custom_method_spec(EXAMPLE_METHODS[name]).objective).canonical()
    spec = replace(spec, schedule=replace(spec.schedule, epochs=1, update_batch=256, statistics_batch=256))
    path, method = tmp_path / "spec.json", tmp_path / "method.py"
    path.write_text(json.dumps(to_json_value(spec)))
    shutil.copy(EXAMPLE_METHODS[name], method)
    method.write_text("x = 1")
    with pytest.raises(ConfigError, match=r"method.py is not the file with which this run was planned"):
        train_spec_file(path, "cpu", 1, tmp_path, data)
    shutil.copy(EXAMPLE_METHODS[name], method)
    assert train_spec_file(path, "cpu", 1, tmp_path, data) == 0
    runs, key = RunsFolder(tmp_path / "runs"), run_key(spec)
    record = runs.read(key)
    assert record is not None
    assert record.state == "done"
    assert record.cost["updates"] == 5
    assert record.inputs["method"] == hashlib.sha256(EXAMPLE_METHODS[name].read_bytes()).hexdigest()
    assert (runs.run_folder(key) / "method.py").read_bytes() == EXAMPLE_METHODS[name].read_bytes()
