"""Test the batch scripts with a simulated SLURM whose nodes are processes on this machine."""

from __future__ import annotations

import csv
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.tracking.metric_log import MetricLog
from tests.support import CHECKOUT, python_path
from tests.support.checkout import CELLS, Checkout
from tests.support.programs.slurm import FakeSlurm, kill_processes_with, processes_with
from tests.support.ray_settings import RAY_TEST_ENVIRONMENT

SCRIPT = "shared.sbatch"


@pytest.fixture
def slurm(tmp_path: Path) -> Iterator[FakeSlurm]:
    """Return a simulated SLURM with two nodes; afterwards, end the processes that a failed test has left running."""
    yield FakeSlurm(tmp_path / "slurm")
    kill_processes_with(str(tmp_path / "slurm"))


def environment(home: Path) -> dict[str, str]:
    """Return the environment variables of the user who submits the job."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("HARNESS_", "RAY_", "SLURM_"))}
    return kept | RAY_TEST_ENVIRONMENT | python_path(CHECKOUT) | {"HARNESS_HOME": str(home)}


@pytest.mark.soak
@pytest.mark.ray
@pytest.mark.timeout(1200)
def test_a_stopped_job_is_requeued_and_completes_the_table(slurm: FakeSlurm, tmp_path: Path) -> None:
    """Check that a job that receives SIGTERM is requeued and then completes the table on both nodes.

    SLURM sends SIGTERM before the time limit. The stopped job must leave no process running.
    """
    checkout = Checkout(tmp_path, epochs=3, pause_s=0.1)
    (checkout.root / "cluster").symlink_to(CHECKOUT / "cluster")
    (checkout.root / ".venv").symlink_to(sys.prefix)
    submitted = environment(checkout.home) | python_path(checkout.elsewhere) | {"HARNESS_ROOT": str(checkout.root)}
    told = {"job": 31_000 + os.getpid(), "root": checkout.root, **submitted}
    logs = checkout.home / "slurm" / str(told["job"])

    def begun() -> list[Path]:
        return [path for path in checkout.home.glob("runs/*/attempt-*/spool.jsonl") if path.stat().st_size]

    first = slurm.sbatch(SCRIPT, "table5b", "SEEDS=1", **told)
    first.until(begun)
    assert (logs / "token").stat().st_mode & 0o077 == 0, "other users on the nodes must not be able to read the token"
    first.send_signal(signal.SIGTERM)
    said, _ = first.communicate()
    log = (logs / "job.log").read_text()
    assert said == f"slurm: job {told['job']} on node[0-1]; logs in {logs}\n"
    assert slurm.asked == [f"requeue {told['job']}"], log
    assert first.returncode == 143, log
    assert not processes_with(str(tmp_path / "slurm")), "processes are left over"
    assert not list(Path("/tmp").glob(f"ray-{told['job']}-*"))
    before = len(list(checkout.home.glob("runs/*/attempt-1")))

    second = slurm.sbatch(SCRIPT, "table5b", "SEEDS=1", **told)
    second.communicate()
    log = (logs / "job.log").read_text()
    assert second.returncode == 0, log
    assert slurm.asked == [f"requeue {told['job']}"], "a finished job must not be requeued again"
    assert log.count("Ray on 2 of 2 nodes: node0, node1") == 2, log
    with (checkout.root / "tables" / "built" / "laptop" / "table5b.csv").open() as file:
        rows = {row["cell"]: row for row in csv.DictReader(file) if row["cell"] in CELLS}
    assert {row["status"] for row in rows.values()} == {"complete"}
    assert 0 < before <= 5
    for path in checkout.home.glob("runs/*/attempt-*/spool.jsonl"):
        steps = [point.step for point in MetricLog(path).read()]
        assert steps == sorted(set(steps)), "each update must be reported once over both jobs"
    assert not processes_with(str(tmp_path / "slurm"))
    assert not (logs / "token").exists()
