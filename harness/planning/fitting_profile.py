"""Find the profile to suggest if the runs of a plan do not fit on the GPUs."""

import math
from contextlib import suppress

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.find_files import profile_names
from harness.config.settings.profile import Profile
from harness.core.errors import ConfigError, UserError
from harness.planning.gpus import ClusterGpus, find_oversized_cells
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, make_plan
from harness.tracking.records import RunsFolder


def find_fitting_profile(plan: Plan, gpus: int, store: RunsFolder) -> str | None:
    """Return the largest GPU profile with which all runs fit on this many GPUs; None if there is none, or no need.

    A profile's size is the number of FLOPs in the first table. A profile that is larger than the plan's is no remedy.
    """
    memory_gb = plan.speeds.machine.memory_gb
    cluster = ClusterGpus(gpus, memory_gb)
    if memory_gb is None or not find_oversized_cells(plan, cluster, memory_gb).needs:
        return None

    def plan_with(profile: str, table_spec: TableSpec) -> Plan | None:
        """Plan the same cells with another profile. One seed is enough, because all seeds need the same memory."""
        try:
            scaled = expand_experiment(table_spec.experiment.with_seed_count(1), profile)
            return make_plan([scaled.with_cells(table_spec.cell_ids)], store, plan.speeds)
        except UserError:  # for example, a value of the user contradicts that profile
            return None

    def fits(profile: str, table_spec: TableSpec) -> bool:
        scaled = plan_with(profile, table_spec)
        return scaled is not None and not find_oversized_cells(scaled, cluster, memory_gb).needs

    sizes = {}
    for profile in dict.fromkeys([plan.profile, *_list_gpu_profiles()]):
        if first_table := plan_with(profile, plan.table_specs[0]):
            sizes[profile] = math.fsum(run.cost.flops for run in first_table.runs)
    own_size = sizes.pop(plan.profile, math.inf)
    for profile in sorted(sizes, key=sizes.__getitem__, reverse=True):
        if sizes[profile] <= own_size and all(fits(profile, table_spec) for table_spec in plan.table_specs):
            return profile
    return None


def _list_gpu_profiles() -> list[str]:
    """Return the profiles that are meant for GPUs, without any that a user has left invalid."""
    profiles = []
    for profile in profile_names():
        with suppress(ConfigError):
            file, *_ = Profile.read(profile).files[0]
            if find_machine(file.machine, profile).memory_gb:
                profiles.append(profile)
    return profiles
