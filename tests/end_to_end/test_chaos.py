"""Test a real sweep with one fault of each kind; tests/support/stress/chaos.py draws faults at random."""

from pathlib import Path

import pytest

from tests.support.programs.postgres import NO_POSTGRES_REASON, find_postgres
from tests.support.stress.chaos import ChaosTest
from tests.support.stress.sweep_faults import Fault

pytestmark = [pytest.mark.soak, pytest.mark.ray]


@pytest.mark.server
@pytest.mark.timeout(1200)
@pytest.mark.skipif(find_postgres() is None, reason=NO_POSTGRES_REASON)
def test_a_sweep_survives_a_fault_of_each_kind(tmp_path: Path) -> None:
    said: list[str] = []
    chaos = ChaosTest(tmp_path, said.append, cells={"byol": {}}, epochs=6)
    faults = [
        Fault("postgres", 0.05, 2.0),
        Fault("server", 0.3, 2.0),
        Fault("worker", 0.35, 0.0),
        Fault("read", 0.4, 0.0),
        Fault("frozen", 0.45, 2.0),
        Fault("bit", 0.5, 0.0),
        Fault("driver", 0.6, 0.0),
        Fault("clock", 0.65, 0.0),
        Fault("files", 0.7, 2.0),
        Fault("disk", 0.8, 2.0),
    ]
    chaos.run_with_faults(0, faults)
    assert sum("of the steps are done: " in line for line in said) == len(faults)
    assert said[-1] == "seed 0: 10 faults survived"
