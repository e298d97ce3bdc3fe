"""Plant faults at the end of runs, and check that `harness smoke-test` reports them."""

import re
import subprocess
from pathlib import Path
from typing import Any

from harness.core.errors import PROCESS_DIED
from harness.tracking.records import LOG_FILE
from tests.support.checkout import Checkout

# Settings of the cells in which faults are planted, and what is printed about each fault.
CELLS: dict[str, dict[str, Any]] = {
    "whole": {},  # must be first, because a smoke test evaluates only the encoder of the first cell
    "unsaved": {"objective.normalization": "layer"},
    "full": {"objective.normalization": "batch"},
    "dying": {"objective.target": "online", "objective.tau_base": None},
}
MESSAGES = {
    "unsaved": ["an encoder that cannot be saved"],
    "whole": ["linear", "Input/output error"],
    "full": ["DiskFullError"],
    "dying": [PROCESS_DIED],
}


def problems_by_row(ended: subprocess.CompletedProcess[str]) -> dict[str, str]:
    """Return the first failure that `harness smoke-test` printed for each row of Table 5b; it names the run's log."""
    lines = [line for line in ended.stdout.splitlines() if f"/{LOG_FILE}" in line and " failed: " in line]
    return {re.findall(r"table5b:(\w+)", line)[0]: line for line in reversed(lines)}


def assert_smoke_test_finds(rows: tuple[str, ...], folder: Path, **variables: str) -> None:
    """Smoke-test a table with these rows of CELLS, and check that the fault of each row is reported."""
    checkout = Checkout(folder, cells={row: CELLS[row] for row in rows})
    checkout.plant(
        "training/pretraining.py",
        "        save_encoder(path, ",
        '        if self.spec.objective.normalization == "layer":\n'
        '            raise RuntimeError("an encoder that cannot be saved")\n',
    )
    checkout.plant(
        "training/pretraining.py",
        "        for name in RESULT_METRICS:",
        '        if self.spec.objective.target == "online":\n            __import__("os")._exit(3)\n',
    )
    checkout.plant(
        "training/pretraining.py",
        "        state = {**self.state.state_dict(), ",
        '        if self.spec.objective.normalization == "batch":\n'
        '            raise OSError(28, "No space left on device")\n',
    )
    checkout.plant(
        "evaluation/linear/compute.py",
        "        self._feed = ",
        '        raise OSError(5, "Input/output error", "train.beton")\n',
    )
    ended = checkout.harness("smoke-test", "table5b", **variables)
    assert ended.returncode == 1, ended.stdout + ended.stderr
    reported = problems_by_row(ended)
    assert set(reported) == set(rows), ended.stdout
    assert all(text in reported[row] for row in rows for text in MESSAGES[row]), reported
    assert not (checkout.home / "runs").exists(), "a smoke test must not write into the folder of real runs"
