"""After a fault, the result of each run is bit-identical. Nothing finished is deleted unless it is named.

Lost nodes need a cluster: end_to_end/test_nodes.py and cluster/test_real_slurm.py have them, and
end_to_end/test_chaos.py has a sweep with a fault of every kind.
"""

import os
import signal
import sys
from pathlib import Path

import pytest

import harness
from harness.cli import main
from tests.support.failing_storage import failing
from tests.support.programs.ports import free_port
from tests.support.public_commands import (
    SHORT,
    SHORT_UPDATES,
    read_plan,
    read_scores,
    read_weights,
    run_here,
    watch_updates,
)
from tests.support.ranks import preloaded_process_context

pytestmark = pytest.mark.usefixtures("project")
COMMAND = ["byol_r50_300ep", *SHORT, "--name", "mine"]
CELL = "mine:byol_r50_300ep"


def read_outcome() -> tuple[bytes, object]:
    return read_weights(CELL), read_scores("mine")


@pytest.fixture
def undisturbed(project: Path) -> tuple[bytes, object]:
    """Return the outcome of the command in another results directory."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HARNESS_HOME", str(project / "undisturbed"))
        run_here(*COMMAND)
        return read_outcome()


def run_until_signal(number: int, at_update: int, environment: dict[str, str]) -> None:
    os.environ.clear()
    os.environ.update(environment)  # the fork server lacks the variables of this test

    def send_when_due(update: int) -> None:
        if update == at_update:
            os.kill(os.getpid(), number)

    with watch_updates(send_when_due):
        sys.exit(main(["run", *COMMAND, "--debug"]))


def interrupt_command(number: int, at_update: int) -> int | None:
    """Return the exit code of the command in a process that gets a signal during a training step."""
    arguments = (number, at_update, dict(os.environ))
    process = preloaded_process_context().Process(target=run_until_signal, args=arguments)
    process.start()
    process.join()
    return process.exitcode


def test_a_preemption_a_kill_and_read_errors_change_no_bit(undisturbed: tuple[bytes, object]) -> None:
    # A run looks for a request to stop after its first step, and then only once a second.
    assert interrupt_command(signal.SIGTERM, at_update=1) == 143
    assert interrupt_command(signal.SIGKILL, at_update=3) == -signal.SIGKILL
    with failing("*/home/runs/*", times=1), watch_updates() as updates:
        run_here(*COMMAND)
    assert 0 < len(updates) < SHORT_UPDATES, "the update before the preemption must not be repeated"
    assert read_outcome() == undisturbed


@pytest.mark.slow
def test_a_dead_mlflow_changes_no_bit_and_is_filled_later(
    undisturbed: tuple[bytes, object], project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_URI", f"http://127.0.0.1:{free_port()}")
    run_here(*COMMAND)
    assert read_outcome() == undisturbed

    store = f"sqlite:///{project / 'new.db'}"
    monkeypatch.setenv("MLFLOW_TRACKING_URI", store)
    assert main(["report", "mine"]) == 0
    assert harness.results("mine", source=store)["value"].equals(harness.results("mine")["value"])


@pytest.mark.slow
def test_cleaning_keeps_results_that_no_experiment_needs_now() -> None:
    run_here(*COMMAND)
    before = read_outcome()
    recipe = Path("experiments/recipes/byol_r50_300ep.yaml")
    text = recipe.read_text()
    recipe.write_text(text.replace("momentum: 0.9", "momentum: 0.8"))
    assert read_plan("mine")["to_run"] == 2
    assert main(["clean", "--yes"]) == 0
    recipe.write_text(text)
    assert read_plan("mine")["to_run"] == 0
    assert read_outcome() == before
