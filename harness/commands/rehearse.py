"""`harness rehearse`: execute short versions of the runs that the tables need, and report problems."""

from __future__ import annotations

import fcntl
import shutil
from argparse import ArgumentParser
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from harness.commands.arguments import add_cells, add_profile, add_table_names
from harness.commands.datasets import ready_data
from harness.commands.output import count, grid, print_grid, say
from harness.commands.plan import PlanOptions, price
from harness.commands.planning import plan_of
from harness.commands.rendering import build_tables, built_folder, layouts_of
from harness.commands.results import live
from harness.commands.selection import chosen_cells, expansions_of, parse_request
from harness.config.members import Expansion
from harness.config.rehearsal import rehearsed, stand_ins
from harness.core.errors import ConfigError
from harness.execution.run_observer import KILLED
from harness.planning.gpus import Gpus
from harness.planning.machines import machine_reporting
from harness.planning.plan import Plan, Planned
from harness.planning.progress import title
from harness.planning.site import Site, check_built, check_writable, read_site
from harness.reporting.layouts.prepared_datasets import PreparedDatasets
from harness.reporting.tables.write import write_table
from harness.scheduling.demand import Rehearsed
from harness.tracking.record import FEATURES, Record, Runs


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    add_table_names(parser)
    add_cells(parser)
    parser.set_defaults(command=rehearse)


def rehearse(names: Sequence[str], profile: str, cell: Sequence[str]) -> int:
    """Execute short versions of the runs, write the tables, and print problems; return 1 if there are problems.

    Runs that differ only in numbers such as the learning rate are tested by a single short run.
    """
    real = read_site()
    check_writable(real)
    check_built(built_folder(f"{profile}-rehearsal"))
    request = parse_request(names)
    whole = chosen_cells(expansions_of(request, profile, seeds=None), cell)
    once = chosen_cells(expansions_of(request, profile, seeds=1), cell)
    short = rehearsed(once)
    if not short:
        raise ConfigError(f"no runs are declared for {', '.join(names)}, so there is nothing to rehearse")
    site = real.rehearsal
    with _alone(site):
        plan = _planned_anew(short, profile, site, real.runs)
        say(f"rehearsing {count(len(plan.runs), 'form')} of run for a few updates each; records in {site.home}")
        runs = Rehearsed(plan_of(whole, profile, real), stand_ins(short, once))
        problems, gpus = _performed(plan, runs, site)
        tables = build_tables(layouts_of(request, short), short, profile, live(plan, site), PreparedDatasets())
        for table in request.tables:
            write_table(tables[table], built_folder(f"{profile}-rehearsal"))
        records = {run.key: record for run in plan.runs if (record := site.runs.read(run.key)) is not None}
        _print_forms(plan, records, gpus.memory_gb)
        for key in records:
            _leave_record(site.runs, key)
    devices = [str(record.environment.get("device")) for record in records.values()]
    say("")
    say("cost of the full runs:")
    price(
        PlanOptions(
            names=names,
            profile=profile,
            cell=cell,
            gpu=machine_reporting(devices[0]) if devices else None,
            gpus=gpus.number or None,
        )
    )
    say("")
    for problem in problems:
        say(f"problem: {problem}")
    say(f"{count(len(problems), 'problem')} in {count(len(plan.runs), 'form')} of run")
    return 1 if problems else 0


@contextmanager
def _alone(site: Site) -> Iterator[None]:
    site.home.mkdir(parents=True, exist_ok=True)
    with (site.home / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ConfigError(f"another rehearsal is running in {site.home}; wait until it ends") from None
        yield


def _planned_anew(short: Sequence[Expansion], profile: str, site: Site, real: Runs) -> Plan:
    """Delete earlier results of the short runs, link to the imported encoders, and plan the short runs."""
    plan = plan_of(short, profile, site, measured=False)
    for key in plan.keys():  # noqa: SIM118  # a plan is not a mapping
        shutil.rmtree(site.runs.base(key), ignore_errors=True)
    for file in (*site.home.glob("mlflow.db*"), site.home / KILLED):
        file.unlink(missing_ok=True)
    for key, subject in plan.subjects.items():
        encoder = real.folder(key) / "encoder.safetensors"
        if subject.imported and encoder.exists():
            site.runs.folder(key).mkdir(parents=True)
            (site.runs.folder(key) / encoder.name).symlink_to(encoder)
    return plan_of(short, profile, site, measured=False)


def _performed(plan: Plan, runs: Rehearsed, site: Site) -> tuple[list[str], Gpus]:
    """Execute the short runs with the resources of the full runs; return the problems, and the GPUs of the cluster."""
    ready = ready_data(plan, (), site)
    lacking = {run.key for run in plan.missing} - {run.key for run in ready.missing}
    problems = [f"{title(run)}: {run.dataset} is not prepared" for run in plan.runs if run.key in lacking]
    if not ready.missing:
        return problems, Gpus(0)
    from harness.scheduling.driver import sweep  # noqa: PLC0415  # imports Ray

    outcome = sweep(ready, site, say, runs)
    for run in outcome.failed:
        record = site.runs.read(run.key)
        reason = outcome.reasons.get(run.key) or (record.error if record else None) or "unknown error"
        problems.append(f"{title(run)}: {reason}")
    problems += [f"{title(run)}: not tried, because a run that it depends on failed" for run in outcome.skipped]
    for run in ready.missing:
        record = site.runs.read(run.key)
        if record is not None:
            problems += [f"{title(run)}: {note}" for note in record.notes]
            problems += [f"{title(run)}: {record.error}"] if record.state == "diverged" else []
    return problems, outcome.gpus


def _print_forms(plan: Plan, records: dict[str, Record], memory_gb: float | None) -> None:
    """Print the state and speed of each short run, and the fraction of time in which it waited for images."""
    held = f"GPU GB (of {memory_gb:.0f})" if memory_gb else "GPU GB"
    shown = grid(["run", "state"], ["devices", held, "s/update", "images/s", "waiting"])
    for run in plan.runs:
        shown.add_row(title(run), *_row(run, records.get(run.key)))
    print_grid(shown)


def _row(run: Planned, record: Record | None) -> list[str]:
    if record is None:
        return ["not tried", *["-"] * 5]
    cost, seconds = record.cost, record.cost.get("update_s")
    schedule = getattr(run.spec, "schedule", run.spec)
    images = getattr(schedule, "update_batch", getattr(schedule, "batch", None))
    return [
        record.state,
        str(record.environment.get("world", "-")),
        f"{cost['gpu_peak_bytes'] / 1e9:.1f}" if "gpu_peak_bytes" in cost else "-",
        f"{seconds:.3g}" if seconds else "-",
        f"{images / seconds:.4g}" if images and seconds else "-",
        f"{cost['stalled_s'] / seconds:.0%}" if seconds and "stalled_s" in cost else "-",
    ]


def _leave_record(runs: Runs, key: str) -> None:
    """Delete the large files of a rehearsed run, and keep the small ones, from which `harness plan` reads speeds."""
    for name in ("checkpoints", FEATURES):
        shutil.rmtree(runs.folder(key) / name, ignore_errors=True)
    for file in runs.folder(key).glob("*.safetensors"):
        file.unlink()
