"""Check that methods with a queue, a centre or random layers end with the same bits after their process was killed."""

from __future__ import annotations

import itertools
import os
import signal
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.tracking.attempts import find_busy_attempts
from harness.tracking.records import RunsFolder, write_spec
from tests.support.ranks import preloaded_process_context
from tests.support.runs.custom_methods import example_spec, with_tiny_vit

KILLED_AFTER, UPDATES = 3, 5


def run_until_killed(key: str, place: RunContext) -> None:
    """Execute a run, and kill this process without warning after KILLED_AFTER updates."""
    updates = itertools.count(1)

    def kill_when_due() -> bool:
        if next(updates) == KILLED_AFTER:
            os.kill(os.getpid(), signal.SIGKILL)
        return False

    execute_run(key, place, stop_requested=kill_when_due)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "is_vit"), [("moco", False), ("dino", False), ("dino", True)])
def test_killed_and_resumed_equals_undisturbed(name: str, is_vit: bool, data: Path, tmp_path: Path) -> None:
    """Check the encoder and all results after SIGKILL; the ViT has dropout and stochastic depth."""
    spec = example_spec(name, update=256, statistics=256, epochs=1)
    spec = with_tiny_vit(spec, drop_path_rate=0.5, proj_drop_rate=0.1) if is_vit else spec
    whole, killed = (RunsFolder(tmp_path / home / "runs") for home in ("whole", "killed"))
    first, second = (
        RunContext(runs=str(runs.path), data=str(data), commit="test", checkpoint_seconds=0.0)
        for runs in (whole, killed)
    )
    undisturbed = execute_run(write_spec(whole, spec), first)
    assert (undisturbed.state, undisturbed.cost["updates"]) == ("done", UPDATES)

    key = write_spec(killed, spec)
    process = preloaded_process_context().Process(target=run_until_killed, args=(key, second), daemon=True)
    process.start()
    process.join()
    assert process.exitcode == -signal.SIGKILL
    assert not find_busy_attempts([killed.attempt_folder(key)])
    resumed = execute_run(key, second, stop_requested=(after_update := Mock(return_value=False)))
    assert UPDATES - KILLED_AFTER <= after_update.call_count < UPDATES, "the run must continue from a checkpoint"
    assert (resumed.output, resumed.results) == (undisturbed.output, undisturbed.results)
