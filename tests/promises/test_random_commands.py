"""No sequence of commands shows a stale number in silence, loses a result, or puts a number under a wrong label.

tests/support/stress/random_commands.py has the commands, and command_model.py the general rules. A failure prints its
seed and the commands that led to it.
"""

import os
import random
from pathlib import Path

import pytest

from harness.study import running
from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.command_model import Bench, Truth
from tests.support.stress.random_commands import RandomCommands

STEPS = 20
SEQUENCES = int(os.environ.get("HARNESS_SEQUENCES", "10"))
FIRST_SEED = int(os.environ.get("HARNESS_FIRST_SEED", random.SystemRandom().randrange(10**9)))


@pytest.fixture(scope="module")
def truths() -> dict[object, Truth]:
    return {}


@pytest.fixture
def bench(
    cheap_runs: CheapRuns,
    drawn_figures: object,
    truths: dict[object, Truth],
    tmp_path: Path,
    data: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Bench:
    """Execute the runs in this process; --debug would do so too, but does not save an experiment without a name."""
    monkeypatch.setattr(running, "_execute_with_ray", running._execute_here)
    return Bench(tmp_path, data / "digits", cheap_runs, truths)


@pytest.mark.slow
def test_a_few_random_commands_keep_the_rules(bench: Bench) -> None:
    commands = RandomCommands(bench, seed=44)
    commands.begin()
    for step in (
        commands.edit,
        commands.remove,
        commands.look,
        commands.repeat,
        commands.run_without_name,
        commands.repeat_earlier,
    ):
        step()  # each step asserts the rules
    assert bench.truths, "no number was compared with that of a new results directory"


@pytest.mark.soak
@pytest.mark.parametrize("sequence", range(SEQUENCES))
def test_many_random_commands_keep_the_rules(bench: Bench, sequence: int) -> None:
    """Try new sequences each time. HARNESS_SEQUENCES sets their number, and HARNESS_FIRST_SEED repeats a failure."""
    commands = RandomCommands(bench, FIRST_SEED + sequence)
    commands.begin()
    for _ in range(STEPS):
        commands.take_step()  # each step asserts the rules
    assert bench.truths, "no number was compared with that of a new results directory"
