"""Plan the runs that experiments still need, and estimate their cost."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property, partial
from importlib.util import find_spec
from itertools import chain
from pathlib import Path

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.descriptions import describe_conversions, describe_size_differences
from harness.config.expansion.scale_notices import list_scale_notices
from harness.config.expansion.table_spec import TableSpec
from harness.config.find_files import PAPER_PROFILE
from harness.config.settings.profile import PRECISION_VARIABLE, Profile
from harness.core.custom_code import hash_code
from harness.core.files import read_file
from harness.core.parallel_map import usable_cores
from harness.core.paths import display_path
from harness.core.text import Say, format_bytes, pluralize, print_notice, shorten_hashes
from harness.planning.compile_time import add_compile_time
from harness.planning.cost import (
    DEFAULT_CORES_A_GPU,
    UNMEASURED_SLOWDOWN,
    MachineSpeeds,
    Speed,
    find_gpu,
    measured_speeds,
    predict_decoding_s,
)
from harness.planning.gpus import (
    ClusterGpus,
    Resources,
    describe_gpus_per_run,
    describe_lack_of_memory,
    find_fewest_gpus,
    list_runs_for_several_gpus,
    predict_resources,
)
from harness.planning.machines import Machine, find_local_machine, find_machine, has_bfloat16_cpu
from harness.planning.oversized import OversizedCells
from harness.planning.plan import NeededRun, Plan, PlannedRun, make_plan, name_runs, total_device_hours
from harness.planning.simulation import Schedule, kept_disk_bytes, simulate_schedule
from harness.planning.site import Site
from harness.specs.base import Spec
from harness.specs.code_file import CODE_PATHS
from harness.specs.costs import WorkloadShape
from harness.specs.datasets import dataset_facts, is_public
from harness.specs.run_key import flatten_settings, to_json_value
from harness.tracking.code_version import current_commit, name_files
from harness.tracking.records import FINISHED_STATES, Record, RunsFolder, list_code_copies
from harness.tracking.run_index import read_index

MOST_CPU_HOURS = 500  # core-hours; more work runs on CPUs only on request
NOTABLE_IDLE_HOURS = 1.0  # more threads are suggested only if they can save this much time
NOTABLE_DISK_BYTES = 1e9  # disk usage below this is not announced
NOTABLE_DECODING_HOURS = 1 / 60  # with less decoding, Pillow falls behind FFCV by only seconds


@dataclass(frozen=True)
class Estimate:
    """The cost of a study's missing runs, on a cluster if `gpus` is set and otherwise on one device."""

    plan: Plan
    gpus: int | None = None  # the number of devices in the cluster
    resources: Mapping[str, Resources] = field(default_factory=dict)  # for each missing run and rerun, by run key
    reruns: Plan | None = None  # the runs that will probably test the best trials of a search
    jobs: int = 1  # the number of SLURM jobs among which the devices are divided
    oversized: OversizedCells | None = None  # the cells that `plan` omits, because they do not fit on the cluster
    thread_advice: str = ""  # the result of `advise_on_threads`
    fitting_profile: str | None = None  # a profile whose runs fit on one GPU, if these do not

    @cached_property
    def schedule(self) -> Schedule:
        simulate = partial(simulate_schedule, gpus=self.gpus or 1, resources=self.resources, jobs=self.jobs)
        return simulate(self.todo).followed_by(simulate(self.later_runs))

    @cached_property
    def whole_plan(self) -> Plan:
        """Return the plan with the reruns of a search, which is what the costs are for."""
        if self.reruns is None:
            return self.plan
        return replace(self.reruns, runs=(*self.plan.runs, *self.reruns.runs))

    @property
    def todo(self) -> tuple[PlannedRun, ...]:
        """Return the missing runs, in the order in which they start."""
        return self.plan.missing

    @property
    def later_runs(self) -> tuple[PlannedRun, ...]:
        """Return the reruns of a search, which start when `todo` has ended."""
        return self.reruns.missing if self.reruns else ()

    @property
    def needs_gpus(self) -> bool:
        """Return whether the missing runs would take so long on CPUs that the user must have meant GPUs.

        The answer does not depend on this CPU, which may be a login node's.
        """
        on_cpu = MachineSpeeds(find_machine("cpu", "the CPU"))
        whole = self.whole_plan
        return sum(run.estimate_cost(whole.specs, on_cpu).device_hours for run in whole.missing) > MOST_CPU_HOURS

    @property
    def device_hours(self) -> float:
        """Return the total device-hours of the missing runs, including the reruns of a search."""
        return total_device_hours(self.whole_plan.missing)

    @property
    def wall_hours(self) -> float:
        """Return the wall-clock hours until the last run ends."""
        return self.schedule.wall_hours

    @property
    def first_table_hours(self) -> float | None:
        """Return the hours until every cell has one seed; None if that is already so, or is only so at the end."""
        return self.schedule.first_table_hours

    @property
    def notes(self) -> list[str]:
        """Return notes on GPU memory, scaled-down settings and differing image sizes."""
        notes = []
        if warning := describe_lack_of_memory(self.plan, self.resources, self.plan.speeds.machine.memory_gb):
            notes.append(warning)
        notes += _describe_slow_decoding(self.plan)
        for table_spec in self.plan.table_specs:
            sentences = (
                *describe_conversions(table_spec, only_own=True),
                *list_scale_notices(table_spec),
                *describe_size_differences(table_spec),
            )
            notes += [f"{table_spec.name}: {sentence}" for sentence in sentences]
        return notes

    def describe_work(self) -> list[str]:
        """Return the lines with the number of runs and their total time."""
        lines = [_describe_runs(self.plan)]
        if self.later_runs:
            lines.append(f"then, to test the best trials: {_count_runs(self.later_runs)}")
        return [*lines, _describe_time(self.whole_plan)]

    def describe_wall_time(self) -> str:
        plan = self.whole_plan
        line = f"on {self.gpus} x {plan.speeds.machine.device}: {_format_time_range(self.wall_hours, plan)}"
        if self.first_table_hours is not None:
            line += f"; first seed of every cell after {_format_time_range(self.first_table_hours, plan)}"
        return line

    def __repr__(self) -> str:
        """Summarise the number of runs, the time, the GPUs per run, the disk space and what does not fit."""
        if not self.todo:
            return _describe_runs(self.plan)
        plan = self.whole_plan
        lines = [] if self.gpus else _describe_misfit(plan, self.fitting_profile)
        lines += self.describe_work()
        if self.thread_advice:
            lines.append(self.thread_advice)
        if self.gpus:
            lines.append(self.describe_wall_time())
        if memory_gb := plan.speeds.machine.memory_gb:
            if self.gpus:
                lines.append(describe_gpus_per_run(self.resources.values()))
            else:
                lines.append(_describe_fewest(plan, memory_gb))
        if self.schedule.peak_disk_bytes >= NOTABLE_DISK_BYTES:
            lines.append(_describe_disk(self.schedule))
        if self.oversized:
            cells = pluralize(len(self.oversized.needs), "cell")
            lines.append(f"not counted, for lack of GPU memory: {cells}")
            lines += [f"  {line}" for line in self.oversized.describe_needs()]
        return "\n".join(lines)


def plan_runs(
    table_specs: Sequence[TableSpec], profile: str, site: Site, gpu: str | None = None, measured: bool = True
) -> Plan:
    """Plan the runs of the tables, and estimate their costs on the GPU `gpu`, or by default on the profile's machine.

    With `measured`, the estimates use the measured speeds of finished runs. Without `measured`, only the records of the
    tables' own runs are read.
    """
    file, document, _ = Profile.read(profile).files[0]
    machine = find_gpu(gpu, site.store) if gpu else find_machine(file.machine, document.where("machine"))
    is_too_large = machine.memory_gb is None and any(
        cell.is_unscaled for spec in table_specs for cell in spec.all_cells
    )
    if not gpu and table_specs and (is_too_large or all(table_spec.ignores_profile for table_spec in table_specs)):
        machine = _find_real_machine(site)
    speeds = measured_speeds(site.store, machine) if measured else {}
    cores = site.threads or DEFAULT_CORES_A_GPU
    has_bfloat16 = site.is_local and has_bfloat16_cpu()
    plan = make_plan(table_specs, site.store, MachineSpeeds(machine, speeds, cores, has_bfloat16))
    warn_of_unreadable_records(plan.runs, site)
    return add_compile_time(plan, site.compiles)


def _find_real_machine(site: Site) -> Machine:
    """Return the GPU or CPU that a site's runs will use; assume an A100 if the GPU type is unknown."""
    local = find_local_machine() if site.is_local else None
    return local or find_machine("a100", "the default GPU")


def price_on_machine(plan: Plan, machine: Machine, site: Site) -> Plan:
    """Return a plan with the costs of its runs on another machine."""
    if machine == plan.speeds.machine:
        return plan
    speeds = replace(plan.speeds, machine=machine, measured=measured_speeds(site.store, machine))
    runs = tuple(replace(run, cost=run.estimate_cost(plan.specs, speeds)) for run in plan.runs)
    return add_compile_time(replace(plan, runs=runs, speeds=speeds), site.compiles)


def warn_of_changed_code(runs: Sequence[NeededRun]) -> None:
    """Warn about finished or interrupted runs whose code has changed since, and list the changed files."""
    changed = [run for run in runs if run.changed_files]
    if changed:
        files = name_files(chain.from_iterable(run.changed_files for run in changed))
        problem = f"computed by code that has changed since ({files})"
        remedy = "if the change affects results, repeat these runs with `run --redo-changed`; if not, use `accept-code`"
        print_notice(f"{name_runs(changed)}: {problem}; {remedy}")


def warn_of_outdated_runs(runs: Sequence[NeededRun]) -> None:
    """Warn about finished runs whose inputs have changed, and explain how to update them."""
    if named := name_runs([run for run in runs if run.status == "outdated" and not run.only_rescores]):
        problem = "outdated, because an input (encoder, candidate run or dataset) has changed or is missing"
        print_notice(f"{named}: {problem}; `harness run` updates these runs and keeps the old attempts")
    if named := name_runs([run for run in runs if run.only_rescores]):
        problem = "the test scores are outdated, because the test split has changed or was not recorded"
        print_notice(f"{named}: {problem}; `harness run` re-evaluates the saved classifiers without retraining")


def warn_of_unreadable_records(runs: Sequence[NeededRun], site: Site) -> None:
    """Warn about unreadable records. The affected runs are skipped, and all other runs continue."""
    site.store.read_all([run.key for run in runs if run.status == "unreadable"], print_notice)


def warn_of_missing_ffcv(plan: Plan) -> None:
    """Warn if FFCV is missing, although the estimate counts on it for a notable time. One for CPUs never does."""
    decoding_hours = sum(run.cost.loader_hours for run in plan.missing)
    if decoding_hours >= NOTABLE_DECODING_HOURS and find_spec("ffcv") is None:
        problem = "FFCV is not installed, so images will load more slowly than the estimate assumes"
        print_notice(f"{problem}; `make setup` installs it (docs/install.md)")


def count_finished(runs: Sequence[PlannedRun]) -> int:
    return sum(run.finished for run in runs)


def expected_speeds(plan: Plan) -> dict[WorkloadShape, Speed]:
    """Return the expected speed of the missing runs, for each combination of kind, encoder and image size."""
    shapes = {run.cost.shape for run in plan.missing}
    return {shape: plan.speeds.speed(shape) for shape in sorted(shapes)}


def announce_work(estimate: Estimate, say: Say) -> None:
    """Print how many runs a command is about to start, and the estimated time."""
    for line in estimate.describe_work():
        say(line)
    if estimate.schedule.peak_disk_bytes >= NOTABLE_DISK_BYTES:
        say(_describe_disk(estimate.schedule))


def _describe_slow_decoding(plan: Plan) -> list[str]:
    """Return a note if decoding doubles the time of a dataset's runs, and smaller images would avoid that."""
    hours = defaultdict[str, float](float)
    without_decoding = defaultdict[str, float](float)
    for run in plan.missing:
        if run.cost.loader_hours and is_public(run.dataset) and dataset_facts(run.dataset).has_smaller_versions:
            hours[run.dataset] += run.cost.device_hours
            without_decoding[run.dataset] += max(run.cost.compute_hours, run.cost.host_hours)
    large = [name for name in hours if predict_decoding_s(name) > 1.5 * predict_decoding_s(f"{name}-500px")]
    slow = [name for name in large if hours[name] > 2 * without_decoding[name]]
    if not slow:
        return []
    waiting = format_hours(sum(hours[name] - without_decoding[name] for name in slow))
    smaller = ", ".join(f"{name}-500px" for name in slow)
    return [f"decoding large photographs adds {waiting} GPU-hours; {smaller} would load faster (docs/data.md)"]


def _count_runs(runs: Sequence[PlannedRun]) -> str:
    pretrainings = sum(run.spec.is_pretraining for run in runs)
    evaluations = len(runs) - pretrainings
    return f"{pluralize(pretrainings, 'pretraining run')} and {pluralize(evaluations, 'evaluation run')}"


def _describe_runs(plan: Plan) -> str:
    line = f"to do: {_count_runs(plan.missing)}"
    if not all(table_spec.ignores_profile for table_spec in plan.table_specs):
        line += f" with the {plan.profile} profile"
    if finished := count_finished(plan.runs):
        line += f" ({pluralize(finished, 'run')} already finished)"
    return line


def _describe_time(plan: Plan) -> str:
    time = _format_time_range(total_device_hours(plan.missing), plan)
    device = plan.speeds.machine.device
    if list_runs_for_several_gpus(plan, recomputes=False):
        return f"time: {time}, summed over all {device} GPUs{_speed_basis(plan)}"
    return f"time: {time} on one {device}{_speed_basis(plan)}"


def _describe_misfit(plan: Plan, fitting_profile: str | None) -> list[str]:
    """Return a line if some runs do not fit on one GPU, even with activation checkpointing."""
    machine = plan.speeds.machine
    too_large = list_runs_for_several_gpus(plan, recomputes=True)
    if not (too_large and machine.memory_gb):
        return []
    most, _ = max(find_fewest_gpus(plan, run, machine.memory_gb) for run in too_large)
    line = f"too large for one {machine.device}: {pluralize(len(too_large), 'run')} (up to {most} GPUs per run)"
    return [f"{line}; --profile {fitting_profile} fits on one" if fitting_profile else line]


def _describe_fewest(plan: Plan, memory_gb: float) -> str:
    fewest = []
    for run in plan.missing:
        workers, _ = find_fewest_gpus(plan, run, memory_gb)
        fewest.append(Resources(workers=workers, cpus=1, gpu=1.0))
    if all(resources.workers == 1 for resources in fewest):
        return describe_gpus_per_run(fewest)
    return f"{describe_gpus_per_run(fewest)}; with fewer, a run needs activation checkpointing or does not fit"


def _describe_disk(schedule: Schedule) -> str:
    kept = kept_disk_bytes(schedule.runs)
    return f"disk space for runs: {format_bytes(schedule.peak_disk_bytes)} at peak, {format_bytes(kept)} afterwards"


def _speed_basis(plan: Plan) -> str:
    """Return a note that says whether the estimated hours are based on measured or on assumed speeds."""
    speeds = expected_speeds(plan)
    if any(shape.transform and not speed.runs for shape, speed in speeds.items()):
        return " (assumed speed of the built-in loader; a custom transform is slower)"
    measured_runs = [speed.runs for speed in speeds.values()]
    if not any(measured_runs):
        return " (assumed speed)"
    rest = "" if all(measured_runs) else ", partly assumed"
    return f" (speed measured on {pluralize(sum(measured_runs), 'run')}{rest})"


def _format_time_range(hours: float, plan: Plan) -> str:
    """Format an estimated time; use a range such as `1,200 to 2,300 hours` if any speed is assumed."""
    assumed = [run for run in plan.missing if run.cost.shape not in plan.speeds.measured]
    ends = [hours]
    if assumed_hours := total_device_hours(assumed):
        assumed_part = assumed_hours / total_device_hours(plan.missing)
        ends.append(hours * (1 + (UNMEASURED_SLOWDOWN - 1) * assumed_part))
    if hours >= 2:
        return f"{_join_range(ends)} hours"
    minutes = [60 * end for end in ends]
    if minutes[-1] >= 1.5:
        return f"about {_join_range(map(round, minutes))} minutes"
    return f"about {_join_range(round(60 * end) for end in minutes)} s"


def _join_range(ends: Iterable[float]) -> str:
    """Join the distinct ends of a range, rounded to two significant digits."""
    texts = [format(Decimal(f"{end:.2g}"), ",f") for end in ends]
    return " to ".join(dict.fromkeys(texts))


def format_hours(value: float) -> str:
    """Format hours without decimals from 100, with two decimals from 1, and with two significant digits below."""
    if value >= 100:
        return f"{value:,.0f}"
    if value >= 1 or value == 0:
        return f"{value:.2f}"
    return f"{value:#.2g}"


def advise_on_threads(plan: Plan, site: Site) -> str:
    """Return advice if this machine's cores would wait for the longest run; otherwise an empty string.

    The number of threads affects rounding, so only the user may raise it.
    """
    if plan.speeds.machine.memory_gb or site.threads or not (site.is_local and plan.missing):
        return ""
    cores = usable_cores()
    resources = predict_resources(plan, site, ClusterGpus(0, cores=cores))
    longest = max(plan.missing, key=lambda run: run.hours_left)
    used = resources[longest.key].cpus * resources[longest.key].workers
    hours = longest.hours_left / used
    if hours - total_device_hours(plan.missing) / cores < NOTABLE_IDLE_HOURS:
        return ""
    peers = sum(run.kind == longest.kind for run in plan.missing)
    threads = min(cores, max(2 * used, cores // peers))
    problem = f"cores would idle while the longest run uses {used} of {cores} for about {hours:.0f} hours"
    return f"{problem}; HARNESS_THREADS={threads} gives each run more cores (this changes rounding)"


def suggest_precision(plan: Plan, site: Site, say: Say) -> None:
    """Suggest the precision that is faster on this CPU. It is part of the run key, so only the user may change it."""
    slower = "float32" if has_bfloat16_cpu() else "bfloat16"
    slow = [run for run in plan.list_full_size_runs() if getattr(run.spec, "precision", None) == slower]
    matters = total_device_hours(slow) > total_device_hours(plan.missing) / 2
    if not matters or _find_real_machine(site).memory_gb is not None:
        return
    if slower == "bfloat16":
        problem = "this CPU has no bfloat16 instructions, so the runs may take many times longer than predicted"
        say(f"{problem}; {PRECISION_VARIABLE}=float32 avoids this (it starts new runs)")
    else:
        setting = "precision" if any(run.spec.is_pretraining for run in slow) else "evaluate.precision"
        say(f"this CPU supports bfloat16: --set {setting}=bfloat16 may be about twice as fast (it starts a new run)")


def advise_on_toy_data(table_specs: Sequence[TableSpec]) -> Iterator[str]:
    """Yield a warning if custom rows are evaluated on toy data, which explains how to use real data."""
    custom_cells = chain.from_iterable(table_spec.custom_cells for table_spec in table_specs)
    subject = "a method" if any(cell.declared.method for cell in custom_cells) else "an encoder"
    cells = chain.from_iterable(table_spec.cells for table_spec in table_specs if table_spec.custom_cells)
    if any(cell.evaluation.data.is_toy for cell in cells):
        yield (
            f"the {table_specs[0].profile} profile uses toy data, so its results cannot be used to judge {subject}. "
            f"To use the real datasets that you have prepared, add --profile {PAPER_PROFILE}"
        )


def warn_of_other_results(table_specs: Sequence[TableSpec], runs: Sequence[NeededRun], site: Site) -> None:
    """Warn if missing results exist with different settings or code, as after an edit to a built-in recipe."""
    for table_spec in table_specs:
        found = _find_earlier_results(table_spec, runs, site)
        if not found or _warn_of_edited_files(table_spec.name, found, site.store):
            continue
        cell_seed, record = found[0]
        differences = "; ".join(_list_differences(cell_seed, record, site.store)[:4]) or "other input runs"
        problem = f"found {pluralize(len(found), 'earlier result')} with different settings ({differences})"
        remedy = "to use them, restore these settings"
        if "precision was" in differences:
            remedy += f" and {PRECISION_VARIABLE}"
        if record.commit[:7] != current_commit()[:7]:  # an update may have changed a built-in recipe
            remedy += f", or check out commit {record.commit[:7]}"
        print_notice(f"{table_spec.name}: {problem}; {remedy}")


def _warn_of_edited_files(experiment: str, found: Iterable[tuple[CellSeed, Record]], store: RunsFolder) -> bool:
    """Name each method or transform file whose edit has left results unused; return whether there is such a file."""
    old_copies = defaultdict[str, list[Path]](list)  # by the name of the user's file; a copy for each result
    for cell_seed, record in found:
        encoder = _read_subject(record, store) or record
        for copy_name, sha256 in list_code_copies(cell_seed.encoder).items():
            copy = store.run_folder(encoder.key) / copy_name
            if copy.exists() and hash_code(read_file(copy)) != sha256:
                old_copies[CODE_PATHS.get(sha256, copy).name].append(copy)
    for name, copies in old_copies.items():
        problem = f"{name} has changed, which leaves {pluralize(len(copies), 'earlier result')} unused"
        print_notice(f"{experiment}: {problem}; the old version is in {display_path(copies[0])}")
    return bool(old_copies)


def _find_earlier_results(
    table_spec: TableSpec, runs: Sequence[NeededRun], site: Site
) -> list[tuple[CellSeed, Record]]:
    """Return each seed of a cell whose result is missing but exists under another run key, with the latest record."""
    missing = {run.key for run in runs if run.is_missing}
    index = read_index(site.home, table_spec.profile, table_spec.name)
    found = []
    for cell_seed in table_spec.cell_seeds:
        if cell_seed.evaluation_key not in missing:
            continue
        earlier_keys = set(index.get(f"{cell_seed.cell_id}:{cell_seed.seed}", ())) - set(cell_seed.keys)
        if record := _find_latest_result(earlier_keys, cell_seed.evaluation.kind, site.store):
            found.append((cell_seed, record))
    return found


def _find_latest_result(keys: Iterable[str], kind: str, store: RunsFolder) -> Record | None:
    records = store.read_all(keys).values()
    finished = [record for record in records if record.kind == kind and record.state in FINISHED_STATES]
    return max(finished, key=lambda record: record.started_unix_s, default=None)


def _read_subject(evaluation: Record, store: RunsFolder) -> Record | None:
    """Return the record of the encoder that a run has evaluated, if there is one."""
    subject = evaluation.spec.get("subject")
    return store.read_all([subject]).get(subject) if subject else None


def _list_differences(cell_seed: CellSeed, earlier: Record, store: RunsFolder) -> list[str]:
    """List the settings that differ between an earlier evaluation (including its encoder) and the current cell."""
    differences = _compare_settings(earlier, cell_seed.evaluation)
    if cell_seed.pretraining and (encoder := _read_subject(earlier, store)):
        differences = _compare_settings(encoder, cell_seed.encoder) + differences
    return list(dict.fromkeys(differences))


def _compare_settings(earlier: Record, spec: Spec) -> list[str]:
    then = dict(flatten_settings(earlier.spec))
    now = dict(flatten_settings(to_json_value(spec)))
    names = [name for name in then | now if then.get(name) != now.get(name) and name not in ("subject", "candidates")]
    return [shorten_hashes(f"{name} was {then.get(name, 'unset')}, now {now.get(name, 'unset')}") for name in names]
