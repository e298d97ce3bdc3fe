"""No sequence of commands shows a stale number in silence, loses a result, or counts one run as several seeds.

tests/support/stress/random_commands.py has the commands and the rules. A failure prints the commands that led to it.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.support.stress.cheap_runs import CheapRuns
from tests.support.stress.random_commands import Bench, RandomCommands


@pytest.fixture
def bench(cheap_runs: CheapRuns, tmp_path: Path, data: Path) -> Iterator[Bench]:
    made = Bench(tmp_path, data / "digits", cheap_runs)
    yield made
    print(f"{made.commands.total()} commands: {dict(made.commands)}")


def test_a_few_random_commands_keep_the_rules(bench: Bench) -> None:
    """Take each kind of step, because Hypothesis's first sequences would repeat one kind."""
    machine = RandomCommands(bench)
    machine.begin(seed=8)
    for step in (machine.edit, machine.remove, machine.look, machine.repeat, machine.define, machine.remove):
        step()  # each step asserts the rules
    assert bench.truths, "no number was compared with that of a new results directory"


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_many_random_commands_keep_the_rules(bench: Bench) -> None:
    """Try new sequences each time; HARNESS_SEQUENCES sets their number."""
    long = settings(
        max_examples=int(os.environ.get("HARNESS_SEQUENCES", "20")),
        stateful_step_count=20,
        derandomize=False,
        phases=[Phase.generate],  # shrinking would take hours
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(partial(RandomCommands, bench), settings=long)
