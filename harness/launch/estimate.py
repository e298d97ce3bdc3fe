"""Plan the runs of experiments from the records at this site, and estimate what they cost."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property
from importlib.util import find_spec
from itertools import chain

from harness.config.expanded_table import CellReplicate, ExpandedTable, describe_conversions, describe_size_differences
from harness.config.names import PAPER_PROFILE
from harness.config.profile import PRECISION_VARIABLE, read_profile
from harness.config.scale_notices import list_scale_notices
from harness.core.from_dict import StructureError
from harness.core.text import Say, format_bytes, format_rough_duration, pluralize, print_notice, shorten_hashes
from harness.launch.cost import (
    DEFAULT_CORES_A_GPU,
    SPEED_WITHOUT_FFCV,
    UNMEASURED_SLOWDOWN,
    MachineSpeeds,
    Speed,
    find_gpu,
    measured_speeds,
)
from harness.launch.gpus import Resources, describe_gpus_per_run, describe_lack_of_memory, find_fewest_gpus
from harness.launch.machines import Machine, find_local_machine, find_machine, has_bfloat16_cpu
from harness.launch.plan import NeededRun, Plan, PlannedRun, make_plan, total_device_hours
from harness.launch.progress import name_runs
from harness.launch.simulation import Schedule, kept_disk_bytes, simulate_schedule
from harness.launch.site import Site
from harness.specs.base import Spec
from harness.specs.costs import WorkloadShape
from harness.specs.kinds import parse_spec
from harness.specs.run_key import flatten_settings, to_json_value
from harness.tracking.code_version import name_files
from harness.tracking.records import FINISHED_STATES, Record, RunsFolder
from harness.tracking.run_index import read_index

NOTABLE_DISK_BYTES = 1e9  # a sweep that needs less does not mention the disk


@dataclass(frozen=True)
class Estimate:
    """The cost of a study's missing runs, on a cluster or else on one device."""

    plan: Plan
    gpus: int | None = None  # the devices of the cluster
    resources: Mapping[str, Resources] = field(default_factory=dict)  # of each missing run on the cluster
    later_runs: tuple[str, ...] = ()  # sentences on runs that depend on results, and so are not counted

    @cached_property
    def schedule(self) -> Schedule:
        return simulate_schedule(self.todo, self.gpus or 1, self.resources)

    @property
    def todo(self) -> tuple[PlannedRun, ...]:
        """Return the missing runs, in the order in which they start."""
        return self.plan.missing

    @property
    def needs_gpus(self) -> bool:
        """Return whether a pretraining is missing, at a scale that is made for GPUs."""
        return self.plan.speeds.machine.memory_gb is not None and any(run.spec.is_pretraining for run in self.todo)

    @property
    def device_hours(self) -> float:
        """Return the hours of all devices together that the missing runs take."""
        return total_device_hours(self.todo)

    @property
    def wall_hours(self) -> float:
        """Return the hours until the last run has ended, on the cluster or else on one device."""
        return self.schedule.wall_hours

    @property
    def first_table_hours(self) -> float | None:
        """Return the hours until every cell has its first seed; None if that is now, or only at the end."""
        return self.schedule.first_table_hours

    @property
    def notes(self) -> list[str]:
        """Return what may not fit, what the profile has replaced, where image sizes differ, and what follows."""
        notes = []
        if warning := describe_lack_of_memory(self.plan, self.resources, self.plan.speeds.machine.memory_gb):
            notes.append(warning)
        for one in self.plan.expansions:
            sentences = (
                *describe_conversions(one, brief=True),
                *list_scale_notices(one),
                *describe_size_differences(one),
            )
            notes += [f"{one.name}: {sentence}" for sentence in sentences]
        return [*notes, *self.later_runs]

    def __repr__(self) -> str:
        """Answer in a few lines: the runs, their time, the GPUs of a run, and the disk space."""
        plan = self.plan
        lines = [_describe_runs(plan)]
        if not self.todo:
            return lines[0]
        lines.append(_describe_time(plan))
        if self.gpus:
            line = f"on {self.gpus} x {plan.speeds.machine.device}: {_format_time_range(self.wall_hours, plan)}"
            if self.first_table_hours is not None:
                line += f"; a first whole table after {_format_time_range(self.first_table_hours, plan)}"
            lines.append(line)
        if memory_gb := plan.speeds.machine.memory_gb:
            if self.gpus:
                lines.append(describe_gpus_per_run(self.resources.values()))
            else:
                lines.append(_describe_fewest(plan, memory_gb))
        lines.append(_describe_disk(self.schedule))
        return "\n".join(lines)


def plan_runs(
    expansions: Sequence[ExpandedTable], profile: str, site: Site, gpu: str | None = None, measured: bool = True
) -> Plan:
    """Plan the runs of the tables, and estimate their costs on the GPU `gpu`, or by default on the profile's machine.

    With `measured`, the estimates use the measured speeds of finished runs. Without `measured`, only the records of the
    tables' own runs are read.
    """
    file, document = read_profile(profile)
    machine = find_gpu(gpu, site.runs) if gpu else find_machine(file.machine, document.where("machine"))
    is_too_large = machine.memory_gb is None and any(expansion.unscaled_cells for expansion in expansions)
    if not gpu and expansions and (is_too_large or all(expansion.ignores_profile for expansion in expansions)):
        machine = _find_real_machine(site)
    speeds = measured_speeds(site.runs, machine) if measured else {}
    cores = site.threads or DEFAULT_CORES_A_GPU
    loader_speed = 1.0 if find_spec("ffcv") else SPEED_WITHOUT_FFCV
    plan = make_plan(expansions, site.runs, MachineSpeeds(machine, speeds, cores, loader_speed))
    warn_of_unreadable_records(plan.runs, site)
    return plan


def _find_real_machine(site: Site) -> Machine:
    """Return the GPU or CPU that executes the runs of a site; an A100 stands for a GPU whose type is not known."""
    local = find_local_machine() if site.is_local else None
    return local or find_machine("a100", "the default GPU")


def price_on_machine(plan: Plan, machine: Machine, site: Site) -> Plan:
    """Return a plan with the costs of its runs on another machine."""
    if machine == plan.speeds.machine:
        return plan
    speeds = replace(plan.speeds, machine=machine, measured=measured_speeds(site.runs, machine))
    runs = tuple(replace(run, cost=run.estimate_cost(plan.specs, speeds)) for run in plan.runs)
    return replace(plan, runs=runs, speeds=speeds)


def warn_of_changed_code(runs: Sequence[NeededRun]) -> None:
    """Name the finished runs that were computed by code that has changed since, and the changed files."""
    changed = [run for run in runs if run.changed_files]
    if changed:
        files = name_files(chain.from_iterable(run.changed_files for run in changed))
        problem = f"computed by code that has changed since ({files})"
        print_notice(f"{name_runs(changed)}: {problem}; if this moves numbers, `run --redo-changed` repeats the runs")


def warn_of_outdated_runs(runs: Sequence[NeededRun]) -> None:
    """Warn the user about finished runs whose inputs have changed, and say what becomes of them."""
    if named := name_runs([run for run in runs if run.status == "outdated" and not run.only_rescores]):
        problem = "outdated, because an encoder, a candidate or a dataset that was used has changed or is gone"
        print_notice(f"{named}: {problem}; `harness run` brings these runs up to date, and keeps the old attempts")
    if named := name_runs([run for run in runs if run.only_rescores]):
        problem = "the test scores are outdated, because the test split has changed or was not recorded"
        print_notice(f"{named}: {problem}; `harness run` scores the saved classifiers again, without training")


def warn_of_unreadable_records(runs: Sequence[NeededRun], site: Site) -> None:
    """Say why records cannot be read; their runs are left out, and all other runs continue."""
    site.runs.read_all([run.key for run in runs if run.status == "unreadable"], print_notice)


def count_finished(runs: Sequence[PlannedRun]) -> int:
    return sum(run.finished for run in runs)


def expected_speeds(plan: Plan) -> dict[WorkloadShape, Speed]:
    """Return the expected speed of the missing runs, for each combination of kind, encoder and image size."""
    shapes = {run.cost.shape for run in plan.missing}
    return {shape: plan.speeds.speed(shape) for shape in sorted(shapes)}


def announce_work(plan: Plan, say: Say, with_ray: bool = True) -> None:
    """Say in a few words which runs a command is going to execute, and how long this takes."""
    say(_describe_runs(plan))
    if not plan.missing:
        return
    time = _describe_time(plan)
    if with_ray and plan.speeds.machine.memory_gb is None:
        time += ", plus about a minute to start Ray"
    say(time)
    if plan.speeds.loader_speed < 1 and any(run.spec.data.store != "raw" for run in plan.missing):
        say("FFCV is not installed, so these runs decode their JPEG files more slowly; `make setup` installs it")
    schedule = simulate_schedule(plan.missing)
    if schedule.peak_disk_bytes >= NOTABLE_DISK_BYTES:
        say(_describe_disk(schedule))


def _describe_runs(plan: Plan) -> str:
    pretrainings = sum(run.spec.is_pretraining for run in plan.missing)
    evaluations = len(plan.missing) - pretrainings
    line = f"to do: {pluralize(pretrainings, 'pretraining')} and {pluralize(evaluations, 'evaluation')}"
    if not all(expansion.ignores_profile for expansion in plan.expansions):
        line += f" at the profile {plan.profile}"
    if finished := count_finished(plan.runs):
        line += f" ({pluralize(finished, 'run')} finished before)"
    return line


def _describe_time(plan: Plan) -> str:
    time = _format_time_range(total_device_hours(plan.missing), plan)
    return f"time: {time} on one {plan.speeds.machine.device}{_speed_basis(plan)}"


def _describe_fewest(plan: Plan, memory_gb: float) -> str:
    fewest = []
    for run in plan.missing:
        workers, _ = find_fewest_gpus(plan, run, memory_gb)
        fewest.append(Resources(workers=workers, cpus=1, gpu=1.0))
    return f"{describe_gpus_per_run(fewest)} (the fewest that hold them)"


def _describe_disk(schedule: Schedule) -> str:
    kept = kept_disk_bytes(schedule.runs)
    return f"disk for runs: {format_bytes(schedule.peak_disk_bytes)}, of which {format_bytes(kept)} are kept"


def _speed_basis(plan: Plan) -> str:
    """Return a note that says whether the estimated hours are based on measured or on assumed speeds."""
    speeds = expected_speeds(plan)
    if any(shape.transform and not speed.runs for shape, speed in speeds.items()):
        return " (assumed speed of the built-in loader; a custom transform is slower)"
    measured_runs = [speed.runs for speed in speeds.values()]
    if not any(measured_runs):
        return " (assumed speed)"
    rest = "" if all(measured_runs) else ", partly assumed"
    return f" (measured on {pluralize(sum(measured_runs), 'run')}{rest})"


def _format_time_range(hours: float, plan: Plan) -> str:
    """Format a time of a plan's missing runs; unless all speeds were measured, as in `1,200 to 2,300 hours`."""
    assumed = [run for run in plan.missing if run.cost.shape not in plan.speeds.measured]
    ends = [hours]
    if assumed:
        assumed_part = total_device_hours(assumed) / total_device_hours(plan.missing)
        ends.append(hours * (1 + (UNMEASURED_SLOWDOWN - 1) * assumed_part))
    if hours < 2:
        texts = [format_rough_duration(3600 * end) for end in ends]
        return f"about {' to '.join(dict.fromkeys(texts))}"
    texts = [format(Decimal(f"{end:.2g}"), ",f") for end in ends]
    return f"{' to '.join(dict.fromkeys(texts))} hours"


def format_hours(value: float) -> str:
    """Format hours without decimals from 100, with two decimals from 1, and with two significant digits below."""
    if value >= 100:
        return f"{value:,.0f}"
    if value >= 1 or value == 0:
        return f"{value:.2f}"
    return f"{value:#.2g}"


def suggest_bfloat16(plan: Plan, site: Site, say: Say) -> None:
    """Say if this CPU could compute faster. The precision is part of a run's key, so only the user changes it."""
    slow = [run for run in plan.list_full_size_runs() if getattr(run.spec, "precision", None) == "float32"]
    if slow and has_bfloat16_cpu() and _find_real_machine(site).memory_gb is None:
        setting = "precision" if any(run.spec.is_pretraining for run in slow) else "evaluate.precision"
        say(f"this CPU has bfloat16: --set {setting}=bfloat16 may be about twice as fast, and starts a new run")


def advise_on_toy_data(expansions: Sequence[ExpandedTable], say: Say) -> None:
    """Say how custom rows get numbers on real data."""
    custom_cells = chain.from_iterable(expansion.custom_cells.values() for expansion in expansions)
    subject = "a method" if any(cell.method for cell in custom_cells) else "an encoder"
    replicates = chain.from_iterable(table.replicates for table in expansions if table.custom_cells)
    if any(one.evaluation.data.is_toy for one in replicates):
        say(
            f"stand-in data: the profile {expansions[0].profile} uses small generated stand-ins, whose numbers say "
            f"nothing about {subject}. For the real datasets that you have prepared, add --profile {PAPER_PROFILE}"
        )


def warn_of_other_results(expansions: Sequence[ExpandedTable], runs: Sequence[NeededRun], site: Site) -> set[str]:
    """Say which missing results the home has with other settings, and return the ids of their tables."""
    missing = {run.key for run in runs if run.is_missing}
    tables = set()
    for expansion in expansions:
        index = read_index(site.home, expansion.profile, expansion.name)
        found = []
        for replicate in expansion.replicates:
            if replicate.evaluation_key not in missing:
                continue
            earlier_keys = set(index.get(f"{replicate.cell}:{replicate.seed}", ())) - set(replicate.keys)
            if record := _find_latest_result(earlier_keys, replicate.evaluation.kind, site.runs):
                found.append((replicate, record))
        if not found:
            continue
        replicate, record = found[0]
        differences = "; ".join(_list_differences(replicate, record, site.runs)[:4]) or "other candidates"
        problem = f"the home has {pluralize(len(found), 'result')} with other settings ({differences})"
        remedy = f"to get them, restore the {PRECISION_VARIABLE} and the files of then (commit {record.commit[:7]})"
        print_notice(f"{expansion.name}: {problem}; {remedy}")
        tables.add(expansion.table)
    return tables


def _find_latest_result(keys: Iterable[str], kind: str, runs: RunsFolder) -> Record | None:
    records = runs.read_all(keys).values()
    finished = [record for record in records if record.kind == kind and record.state in FINISHED_STATES]
    return max(finished, key=lambda record: record.started_unix_s, default=None)


def _list_differences(replicate: CellReplicate, earlier: Record, runs: RunsFolder) -> list[str]:
    """Return the settings in which an earlier evaluation and its encoder differ from a cell's present ones."""
    differences = _compare_settings(earlier, replicate.evaluation)
    subject = earlier.spec.get("subject")
    if subject and (encoder := runs.read_all([subject]).get(subject)):
        differences = _compare_settings(encoder, replicate.encoder) + differences
    return list(dict.fromkeys(differences))


def _compare_settings(earlier: Record, spec: Spec) -> list[str]:
    try:
        recorded = to_json_value(parse_spec(earlier.spec))  # this gives renamed settings their current names
    except StructureError:  # other code has written the record, and knew other settings
        recorded = earlier.spec
    then = dict(flatten_settings(recorded))
    now = dict(flatten_settings(to_json_value(spec)))
    names = [name for name in then | now if then.get(name) != now.get(name) and name not in ("subject", "candidates")]
    return [shorten_hashes(f"{name} {then.get(name, 'unset')}, now {now.get(name, 'unset')}") for name in names]
