"""Test several runs that share one GPU, which Ray only simulates: the runs compute on the CPU."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest

from harness.tracking.records import Record, RunsFolder
from tests.support.checkout import Checkout

pytestmark = [pytest.mark.soak, pytest.mark.ray, pytest.mark.timeout(1200)]
ONE_GPU = '{"GPU": 1}'


def test_runs_share_a_gpu_on_request(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, epochs=3, pause_s=0.3)  # the pause makes a run last until the next run has started
    checkout.change("launch/trial.py", '"cuda:0" if resources.gpu else "cpu"', '"cpu"')
    checkout.change("launch/trial.py", 'require_gpu("cuda" if device == "cpu" else device)', "pass")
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
