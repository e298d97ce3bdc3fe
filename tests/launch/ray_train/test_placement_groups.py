"""Check which of Ray's placement groups are removed when a trial ends."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from harness.core.files import write_json
from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup

pytest.importorskip("ray")
import ray

from harness.launch.ray_train import placement_groups

JOB = ray.JobID.from_int(1)


class Reservations:
    """Stands for Ray's table of placement groups."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.table: dict[str, dict[str, Any]] = {}
        self.setup = TrialSetup(RunContext(runs="", data="", commit=""), folder, {})
        patch.setattr(ray, "get_runtime_context", lambda: SimpleNamespace(get_job_id=JOB.hex))
        patch.setattr(placement_groups, "placement_group_table", self.table.copy)
        patch.setattr(placement_groups, "remove_placement_group", lambda group: self.table.pop(group.id.hex()))

    def reserve(self, bundles: int = 2, job: Any = JOB) -> str:
        group = str(ray.PlacementGroupID.of(job).hex())
        self.table[group] = {"bundles": dict.fromkeys(range(bundles)), "state": "CREATED"}
        return group


@pytest.fixture
def reservations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Reservations:
    return Reservations(tmp_path, monkeypatch)


def test_groups_of_running_trials_of_tune_and_of_other_jobs_stay(reservations: Reservations) -> None:
    groups = placement_groups.PlacementGroups(reservations.setup)
    groups.add_trial("running")
    groups.add_trial("dead")
    running = reservations.reserve()
    write_json(reservations.setup.placement_file("running"), {"group": running})
    kept = {running, reservations.reserve(bundles=1), reservations.reserve(job=ray.JobID.from_int(2))}
    reservations.reserve()
    groups.end_trial("dead")
    assert reservations.table.keys() == kept


def test_two_retries_that_are_never_idle_together_get_the_abandoned_groups(reservations: Reservations) -> None:
    groups = placement_groups.PlacementGroups(reservations.setup)
    groups.add_trial("first")
    groups.add_trial("second")
    both = {reservations.reserve(), reservations.reserve()}
    groups.end_trial("first")
    assert reservations.table.keys() == both, "either can be the group of the second trial"
    groups.add_trial("first again")
    pending = reservations.reserve()
    groups.end_trial("second")
    assert reservations.table.keys() == {pending}
