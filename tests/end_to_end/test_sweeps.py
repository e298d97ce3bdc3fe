"""Test sweeps on Ray that are interrupted, run side by side, or share a GPU."""

import json
import signal
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest

from harness.core.driver_shutdown import RESUME_HINT
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.tracking.records import Record, RunsFolder, read_spec, write_spec
from tests.support.checkout import Checkout
from tests.support.processes import Child
from tests.support.stress.sweep_faults import COMMAND, IN_PID_NAMESPACE

pytestmark = [pytest.mark.ray, pytest.mark.timeout(1200)]


ONE_GPU = '{"GPU": 1}'


@pytest.mark.soak
def test_ctrl_c_ends_a_sweep_and_keeps_its_runs(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    one_cell = ("table5b", "--seeds", "1", "--cell", "byol")
    with Child(**checkout.command("run", *one_cell), **pipes) as process:
        process.until(RunsFolder(checkout.home / "runs").keys)
        process.send_signal(signal.SIGINT)
        said, complaint = process.communicate()
    assert process.returncode == 130, said + complaint
    assert (checkout.home / "data/digits/manifest.json").exists(), "the command must prepare the digits itself"
    assert RESUME_HINT in complaint.splitlines()[-1]
    begun = {run["state"] for run in json.loads(checkout.harness("status", *one_cell, "--json").stdout)}
    assert "missing" in begun, "the sweep must have been stopped before it finished"
    assert "interrupted" in begun or "done" in begun


@pytest.mark.soak
@pytest.mark.parametrize("isolation", [(), IN_PID_NAMESPACE], ids=["alike", "one in a container"])
def test_two_sweeps_train_each_run_once_and_print_the_same_table(isolation: tuple[str, ...], tmp_path: Path) -> None:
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
    tables = [[line for line in out.splitlines() if line.startswith("|")] for out, _ in said]
    assert tables[0] == tables[1] != []
    runs = RunsFolder(checkout.home / "runs")
    alone = RunsFolder(checkout.home.parent / "alone")
    specs = {path.parent.name: read_spec(runs, path.parent.name) for path in runs.path.glob("*/spec.json")}
    context = RunContext(runs=str(alone.path), data=str(checkout.home / "data"), commit="test")
    for spec in specs.values():
        write_spec(alone, spec)
    # pretrain first, because the evaluations need their encoders
    for key in sorted(runs.keys(), key=lambda key: specs[key].kind, reverse=True):
        record = runs.read(key)
        assert record is not None
        assert record.state == "done"
        assert record.results == execute_run(key, context).results, "the other sweep has changed a number"
        assert "dropped_after" not in runs.metric_log(key).path.read_text(), "both sweeps have started this run"


@pytest.mark.soak
def test_runs_share_a_gpu_on_request(tmp_path: Path) -> None:
    """Ray only simulates the GPU: the runs compute on the CPU."""
    checkout = Checkout(tmp_path, epochs=3, pause_s=0.3)  # the pause makes a run last until the next run has started
    checkout.change("launch/ray_tune/trial.py", '"cuda:0" if resources.gpu else "cpu"', '"cpu"')
    checkout.change("launch/worker.py", 'require_gpu("cuda" if device == "cpu" else device)', "pass")
    variables = {"RAY_OVERRIDE_RESOURCES": ONE_GPU, "HARNESS_GPU_SHARE": "0.5", "HARNESS_COMPILE": "0"}
    ended = checkout.harness("run", "table5b", "--seeds", "1", **variables)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    records = _records(checkout)
    assert {record.kind for record in records} == {"pretrain", "linear"}
    assert all((record.state, record.environment["world"]) == ("done", 1) for record in records)
    assert any(second.started_unix_s < (first.ended_unix_s or 0.0) for first, second in pairwise(records))


def _records(checkout: Checkout) -> list[Record]:
    """Return the records of all runs in the order in which the runs started."""
    runs = RunsFolder(checkout.home / "runs")
    records = [runs.read(key) for key in runs.keys()]  # noqa: SIM118  # Runs is not a mapping
    found = [record for record in records if record is not None]
    assert len(found) == 5
    return sorted(found, key=lambda record: record.started_unix_s)
