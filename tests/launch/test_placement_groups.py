"""Check that the reservations of dead processes are released."""

from __future__ import annotations

import time
from typing import Any

import pytest

pytest.importorskip("ray.tune")
from harness.launch import placement_groups
from harness.launch.ray_cluster import connect_to_ray


@pytest.mark.ray
@pytest.mark.slow
def test_the_places_of_a_dead_process_are_released(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a dead process, such as the controller of Ray Train, loses its places, and that others keep theirs."""
    import ray  # noqa: PLC0415  # the harness must import Ray first, with its settings

    def reserve() -> Any:
        return ray.util.placement_group([{"CPU": 0.25}])

    @ray.remote(num_cpus=0)
    class Controller:
        def start(self) -> Any:
            return reserve()

    monkeypatch.setattr(placement_groups.PlacementGroupCleanup, "INTERVAL_S", 0.0)
    with connect_to_ray(None):
        dead, alive = Controller.remote(), Controller.remote()
        groups = [*ray.get([dead.start.remote(), alive.start.remote()]), reserve()]
        assert all(group.wait(120) for group in groups)
        ray.kill(dead)
        while ray.util.placement_group_table(groups[0])["state"] != "REMOVED":
            placement_groups.PlacementGroupCleanup().on_step_begin(0, [])
            time.sleep(0.05)
        assert [ray.util.placement_group_table(group)["state"] for group in groups[1:]] == ["CREATED", "CREATED"]
