"""Check that a pretraining executes the copy of its method in its own folder."""

from __future__ import annotations

from dataclasses import replace

import pytest

from harness.core.custom_code import hash_code
from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.records import RunsFolder, write_spec
from tests.support.runs.custom_methods import EXAMPLE_METHODS, custom_method_spec


@pytest.mark.variants
@pytest.mark.parametrize("name", ["vicreg", "moco"])
def test_a_run_trains_the_copy_of_its_method_unless_it_was_edited(
    name: str, tiny: tuple[PretrainSpec, LinearSpec], runs: RunsFolder, place: RunContext
) -> None:
    spec = replace(tiny[0], objective=custom_method_spec(EXAMPLE_METHODS[name]).objective).canonical()
    spec = replace(spec, schedule=replace(spec.schedule, epochs=1, update_batch=256, statistics_batch=256))
    key, source = write_spec(runs, spec), EXAMPLE_METHODS[name].read_bytes()
    copy = runs.run_folder(key) / "method.py"
    assert copy.read_bytes() == source

    copy.write_text("x = 1")
    with pytest.raises(ConfigError, match=r"method.py is not the file with which this run was planned"):
        execute_run(key, place)

    copy.write_bytes(source)
    record = execute_run(key, place)
    assert record.state == "done"
    assert record.cost["updates"] == 5
    assert record.inputs["method"] == hash_code(source)
