"""`harness status`: list the recent experiments, or show the progress of the runs of one."""

import time
from argparse import ArgumentParser
from dataclasses import asdict
from typing import Any

from harness.commands.arguments import add_json
from harness.commands.grammar import add_study_arguments, has_target, resolve_arguments
from harness.commands.output import print_json, print_table, text_table
from harness.core.paths import postpone_home
from harness.core.text import escape_controls, print_line, print_notice
from harness.execution.progress_file import read_progress
from harness.launch.progress import DATA_WAIT_ADVICE, RunStatus, count_runs
from harness.planning.plan import run_title
from harness.planning.site import Site, read_site
from harness.study import stages
from harness.study.overview import describe_experiments
from harness.study.profiles import mention_other_profiles
from harness.study.slurm_job import JOBS_FOLDER, list_queued_jobs
from harness.tracking.attempts import attempt_seems_over
from harness.tracking.history import HistoryEntry, is_running, read_history
from harness.tracking.run_index import name_indexed_runs

RECENT_EXPERIMENTS = 15


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    parser.set_defaults(command=status)


@postpone_home()
def status(json: bool, **arguments: Any) -> int:
    """Print the progress of the requested runs, or by default the recent experiments and all active runs."""
    if not (has_target(arguments) or arguments["cell"] or json):
        print_overview(read_site())
        return 0
    study = resolve_arguments(arguments)
    run_statuses = stages.read_progress(study)
    mention_other_profiles(study.table_specs, study.site)
    if json:
        return print_json([_run_status_json(run_status) for run_status in run_statuses])
    names = {experiment.name for experiment in study.request.experiments}
    entries = [
        entry for entry in read_history(study.site.home) if entry.name in names and entry.profile == study.profile
    ]
    for command in dict.fromkeys(command for entry in entries for command in entry.commands):
        print_line(f"command: {command}")
    for run_status in run_statuses:
        print_line(f"{run_status.status:12} {run_status.fraction_done:4.0%}  {run_status.describe()}")
    statuses = [run_status.status for run_status in run_statuses]
    print_line(f"{count_runs(statuses)} with the {study.profile} profile")
    if "running" not in statuses and any(run_status.run.is_missing for run_status in run_statuses):
        _advise_resubmission(read_site())
    return 0


def _advise_resubmission(site: Site) -> None:
    """Say that SLURM has no job that could resume the runs; the jobs of an array do not wait to replace each other."""
    if (site.home / JOBS_FOLDER).exists() and not list_queued_jobs(site.home):
        print_line("no submitted job is left in SLURM's queue; if any runs remain, submit the command again")


def _run_status_json(run_status: RunStatus) -> dict[str, Any]:
    return {
        "key": run_status.run.key,
        "run": run_title(run_status.run),
        "state": run_status.status,
        "share": run_status.fraction_done,
        "eta_s": run_status.eta_s,
        "phase": run_status.phase,
        "stalled_share": run_status.progress.stalled_share if run_status.progress else None,
        "diagnosis": asdict(run_status.diagnosis) if run_status.diagnosis else None,
    }


def print_overview(site: Site) -> None:
    """Print a line for each recent experiment and for each active run, across all profiles."""
    keys = site.store.keys()
    history = read_history(site.home)
    if not (keys or history):
        print_line(f"nothing has been run in {site.home} yet; start with `harness run table5b`")
        return
    if history:
        _print_experiments(history, site)
    if running := [key for key in keys if not attempt_seems_over(site.store.attempt_folder(key))]:
        _print_runs(running, site)
    else:
        print_line("no run is active; `harness status NAME` lists the runs and the command of an experiment")
        _advise_resubmission(site)


def _print_experiments(history: list[HistoryEntry], site: Site) -> None:
    older = history[RECENT_EXPERIMENTS:]
    shown = history[:RECENT_EXPERIMENTS] + [entry for entry in older if is_running(site.home, entry)]
    table = text_table(["experiment", "profile", "started", "state"], ["finished runs"])
    for status in describe_experiments(shown, site):
        started = time.strftime("%Y-%m-%d %H:%M", time.localtime(status.entry.unix_s))
        texts = map(escape_controls, (status.entry.name, status.entry.profile))
        table.add_row(*texts, started, status.state, f"{status.finished} of {status.runs}")
    print_table(table)
    if len(shown) < len(history):
        print_line(f"and {len(history) - len(shown)} older; `harness list experiments` lists all saved experiments")
    print_line("")


def _print_runs(running: list[str], site: Site) -> None:
    names = name_indexed_runs(site.home)
    table = text_table(["running", "cell and seed", "profile", "key"], ["done", "loss"])
    waits = []
    for key, record in site.store.read_all(running, print_notice).items():
        address, profile = names.get(key, ("", ""))
        done = loss = ""
        if progress := read_progress(site.store.attempt_folder(key)):
            done = f"{progress.fraction_done:.0%}"
            loss = "" if progress.loss is None else f"{progress.loss:.4g}"
            if wait := progress.describe_data_wait():
                waits.append(f"{key}: {wait}")
        table.add_row(*map(escape_controls, (record.kind, address, profile)), key, done, loss)
    print_table(table)
    for wait in waits:
        print_line(f"{wait}; {DATA_WAIT_ADVICE}")
