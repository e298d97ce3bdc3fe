"""Test two sweeps of the same table at the same time."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.tracking.records import MetricLog, RunsFolder, read_spec, write_spec
from tests.support.checkout import Checkout
from tests.support.processes import Child
from tests.support.stress.sweep_faults import COMMAND, IN_PID_NAMESPACE

pytestmark = [pytest.mark.soak, pytest.mark.ray, pytest.mark.timeout(1200)]


@pytest.mark.parametrize("isolation", [(), IN_PID_NAMESPACE], ids=["alike", "one in a container"])
def test_two_simultaneous_sweeps(isolation: tuple[str, ...], tmp_path: Path) -> None:
    """Check that two simultaneous sweeps train each run only once and print the same table.

    A process in a container cannot see whether the processes outside it are alive.
    """
    checkout = Checkout(tmp_path, epochs=3, pause_s=0.2)
    checkout.harness("prepare", "digits")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    told = checkout.command(*COMMAND)
    with Child(**told, **pipes) as one, Child(**{**told, "args": [*isolation, *told["args"]]}, **pipes) as other:
        said = [one.communicate(), other.communicate()]
    assert [one.returncode, other.returncode] == [0, 0], said
    tables = [out[out.index("**Table 5b.**") : out.index("written:")] for out, _ in said]
    assert tables[0] == tables[1]
    runs, alone = RunsFolder(checkout.home / "runs"), RunsFolder(checkout.home.parent / "alone")
    specs = {path.parent.name: read_spec(runs, path.parent.name) for path in runs.path.glob("*/spec.json")}
    context = RunContext(runs=str(alone.path), data=str(checkout.home / "data"), commit="test")
    for spec in specs.values():
        write_spec(alone, spec)
    # execute the pretrainings first, because the evaluations need their encoders
    for key in sorted(runs.keys(), key=lambda key: specs[key].kind, reverse=True):
        record = runs.read(key)
        assert record is not None
        assert record.state == "done"
        assert record.results == execute_run(key, context).results, "the other sweep has changed a number"
        assert MetricLog(runs.attempt_folder(key) / "spool.jsonl").history()[1] == 0, (
            "both sweeps have started this run"
        )
