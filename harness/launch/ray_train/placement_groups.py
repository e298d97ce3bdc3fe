"""Free the CPUs and GPUs that Ray Train has reserved for a trial, which Ray keeps if the controller dies.

Ray does not say who has created a placement group. A trial writes down its group once its workers have started, but the
controller can also die before that.
"""

import json

import ray
from ray.util.placement_group import PlacementGroup, placement_group_table, remove_placement_group

from harness.launch.driver import TrialSetup


class PlacementGroups:
    """Follows the trials with several workers, and removes the groups that cannot belong to any of them."""

    def __init__(self, setup: TrialSetup) -> None:
        self._setup = setup
        self._older_groups: dict[str, set[str]] = {}  # by trial id, the groups that existed before the trial

    def add_trial(self, trial_id: str) -> None:
        self._older_groups[trial_id] = list_groups()

    def end_trial(self, trial_id: str) -> None:
        del self._older_groups[trial_id]
        self.remove_abandoned()

    def remove_abandoned(self) -> None:
        """Remove the groups of ended trials; one that may belong to a starting trial stays until a later call."""
        abandoned = list_groups()
        for trial_id, older_groups in self._older_groups.items():
            try:
                abandoned.discard(json.loads(self._setup.placement_file(trial_id).read_bytes())["group"])
            except OSError:  # its workers have not started
                abandoned &= older_groups
        for group in abandoned:
            remove_placement_group(PlacementGroup(ray.PlacementGroupID(bytes.fromhex(group))))


def list_groups() -> set[str]:
    """Return the ids of the groups that Ray Train holds for this command; Tune's own groups have only one bundle."""
    job = ray.get_runtime_context().get_job_id()
    return {
        group
        for group, facts in placement_group_table().items()
        if group.endswith(job) and len(facts["bundles"]) > 1 and facts["state"] != "REMOVED"
    }
