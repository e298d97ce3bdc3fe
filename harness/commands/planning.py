"""Plan the runs of tables from the records at this site."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from harness.commands.output import print_line, print_warning
from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable, describe_size_differences, list_shortcuts
from harness.config.experiment_files import profile_names
from harness.config.own_rows import own_table_folder, own_table_ids
from harness.config.profile import read_profile
from harness.config.sweep_file import list_started_sweeps
from harness.config.table_file import table_ids
from harness.monitoring.progress import name_runs
from harness.planning.cost_model import DEFAULT_CORES_A_GPU, MachineSpeeds, estimate_cost
from harness.planning.gpu_sharing import with_gpu_sharing
from harness.planning.gpus import find_local_machine
from harness.planning.machines import Machine, find_machine
from harness.planning.plan import Plan, make_plan, total_device_hours
from harness.planning.site import Site
from harness.planning.throughput import find_gpu, measured_speeds
from harness.tracking.record import RecordError
from harness.tracking.runs_folder import RunsFolder


def plan_runs(
    expansions: Sequence[ExpandedTable], profile: str, site: Site, gpu: str | None = None, measured: bool = True
) -> Plan:
    """Plan the runs of the tables, and estimate their costs on the GPU `gpu`, or by default on the profile's machine.

    With `measured`, the estimates use the measured speeds of finished runs. Without `measured`, only the records of the
    tables' own runs are read.
    """
    file, document = read_profile(profile)
    machine = find_gpu(gpu, site.runs) if gpu else find_machine(file.machine, document.where("machine"))
    if not gpu and expansions and all(expansion.ignores_profile for expansion in expansions):
        machine = find_real_machine(site)
    speeds = measured_speeds(site.runs, machine) if measured else {}
    plan = make_plan(expansions, site.runs, MachineSpeeds(machine, speeds, site.threads or DEFAULT_CORES_A_GPU))
    for run in plan.runs:
        if run.status == "unreadable":
            _warn_of_unreadable_record(run.key, site)
    return with_gpu_sharing(plan, site.gpu_share)


def find_real_machine(site: Site) -> Machine:
    """Return the GPU or CPU that executes the runs of a site; an A100 stands for a GPU whose type is not known."""
    return (find_local_machine() if site.is_local else None) or find_machine("a100", "the default GPU")


def price_on_machine(plan: Plan, machine: Machine, site: Site) -> Plan:
    """Return a plan with the costs of its runs on another machine."""
    if machine == plan.speeds.machine:
        return plan
    speeds = MachineSpeeds(machine, measured_speeds(site.runs, machine), plan.speeds.cores_a_gpu)
    runs = tuple(replace(run, cost=estimate_cost(run.spec, plan.specs, speeds)) for run in plan.runs)
    return with_gpu_sharing(replace(plan, runs=runs, speeds=speeds), site.gpu_share)


def estimate_shortcut_savings(plan: Plan, expansions: Sequence[ExpandedTable], site: Site) -> dict[str, float]:
    """Return for each shortcut of the planned tables how many more device-hours they would need without it."""
    savings = {}
    for name in list_shortcuts(replicate for expansion in expansions for replicate in expansion.replicates):
        dearer = make_plan([expansion.without_shortcut(name) for expansion in expansions], site.runs, plan.speeds)
        dearer_hours = total_device_hours(with_gpu_sharing(dearer, site.gpu_share).missing)
        savings[name] = dearer_hours - total_device_hours(plan.missing)
    return savings


def warn_of_changed_code(plan: Plan) -> None:
    """Warn the user about finished runs that were computed by code that has changed since then."""
    if named := name_runs([run for run in plan.runs if run.other_code]):
        remedy = "`harness run ... --redo-changed` repeats these runs"
        print_warning(f"{named}: computed, at least in part, by code that has changed since then; {remedy}")


def warn_of_outdated_runs(plan: Plan) -> None:
    """Warn the user about finished runs whose inputs have changed, and say what becomes of them."""
    if named := name_runs([run for run in plan.runs if run.status == "outdated"]):
        problem = "outdated, because an encoder, a candidate or a dataset that was used has changed or is gone"
        print_warning(f"{named}: {problem}; `harness run` brings these runs up to date, and keeps the old attempts")


def print_size_differences(expansions: Sequence[ExpandedTable]) -> None:
    """Print which encoders are evaluated at another image size than that of their pretraining."""
    for expansion in expansions:
        for sentence in describe_size_differences(expansion):
            print_line(f"{expansion.name}: {sentence}")


def _warn_of_unreadable_record(key: str, site: Site) -> None:
    """Warn the user about a record that cannot be read; its run is left out, and all other runs continue."""
    try:
        site.runs.read(key)
    except RecordError as error:
        print_warning(str(error))


def plan_all_tables(site: Site) -> list[Plan]:
    """Plan every table at the scale of every profile, with the declared seeds and all other seeds of existing runs.

    Sweeps and tables with own rows are planned for the profiles at which they have been started.
    """
    seeds = _recorded_seeds(site.runs)
    plans = []
    for profile in profile_names():
        sweeps = list_started_sweeps(profile)
        own_tables = [table for table in own_table_ids() if (own_table_folder(table) / profile).is_dir()]
        expansions = [expand_table(table, profile, also=seeds) for table in (*table_ids(), *own_tables, *sweeps)]
        plans.append(plan_runs(expansions, profile, site, measured=False))
    return plans


def _recorded_seeds(runs: RunsFolder) -> set[int]:
    """Return the seeds of all runs that ever started; users may have requested more seeds than a table declares."""
    seeds = set()
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        with suppress(RecordError):
            record = runs.read(key)
            seed = record.spec.get("seed") if record else None
            seeds |= {seed} if isinstance(seed, int) else set()
    return seeds
