"""Test Ctrl-C during a sweep on Ray."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout
from tests.support.processes import Child

pytestmark = [pytest.mark.ray, pytest.mark.timeout(1200)]


@pytest.mark.slow
def test_ctrl_c_ends_a_sweep(tmp_path: Path) -> None:
    """Check that Ctrl-C ends a sweep with one line of output and exit code 130, and that started runs are kept."""
    checkout = Checkout(tmp_path)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    one_cell = ("table5b", "--seeds", "1", "--cell", "byol")
    with Child(**checkout.command("run", *one_cell), **pipes) as process:
        process.until(RunsFolder(checkout.home / "runs").keys)
        process.send_signal(signal.SIGINT)
        said, complaint = process.communicate()
    assert process.returncode == 130, said + complaint
    assert "digits: ready in" in said
    assert "to do: 1 pretraining and 1 evaluation" in said
    assert complaint.splitlines()[-1].startswith("harness: stopped; finished runs are kept")
    begun = checkout.harness("status", *one_cell).stdout
    assert "missing" in begun, "the sweep must have been stopped before it finished"
    assert "interrupted" in begun or "done" in begun
