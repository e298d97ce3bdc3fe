"""Release the placement groups, Ray's reservations of CPUs and GPUs, that dead processes have left behind."""

from __future__ import annotations

import time
from typing import Any

import ray
from ray.core.generated.gcs_pb2 import PlacementGroupTableData
from ray.tune import Callback
from ray.util.placement_group import PlacementGroup, remove_placement_group


def release_abandoned_placement_groups() -> None:
    """Release the CPUs and GPUs that processes of this driver had reserved before they died.

    Ray keeps such reservations (placement groups) until the driver ends, and moves those of a lost node to the next
    free node. Ray Train releases them only if Ray's dashboard is running.
    """
    job = ray.get_runtime_context().get_job_id()
    table = ray._private.state.state._connect_and_get_accessor().get_placement_group_table()
    for group in map(PlacementGroupTableData.FromString, table):
        creator = ray.ActorID(group.creator_actor_id)  # nil if the driver itself has made the reservation
        if group.state == group.REMOVED or group.creator_job_id.hex() != job or creator.is_nil():
            continue
        if ray._private.state.actors(creator.hex()).get("State") == "DEAD":
            remove_placement_group(PlacementGroup(ray.PlacementGroupID(group.placement_group_id)))


class PlacementGroupCleanup(Callback):
    """Regularly releases the placement groups of runs that have died, so that their next attempts can be placed."""

    INTERVAL_S = 15.0

    def __init__(self) -> None:
        self._polled_at = time.monotonic()

    def on_step_begin(self, iteration: int, trials: list[Any], **_info: Any) -> None:
        if time.monotonic() - self._polled_at >= self.INTERVAL_S:
            release_abandoned_placement_groups()
            self._polled_at = time.monotonic()
