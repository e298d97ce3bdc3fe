"""`harness status`: show the progress of the runs."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import asdict
from typing import Any

from harness.commands.arguments import add_json
from harness.commands.grammar import add_study_arguments, has_target, make_study
from harness.commands.output import print_json, print_table, text_table
from harness.core.paths import postpone_home
from harness.core.text import escape_controls, print_line, print_notice
from harness.execution.progress_file import read_progress
from harness.launch.progress import RunSnapshot, count_runs
from harness.planning.plan import run_title
from harness.planning.site import Site, read_site
from harness.study.job import JOBS_FOLDER, list_queued_jobs
from harness.tracking.attempts import attempt_seems_over
from harness.tracking.run_index import name_indexed_runs


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    parser.set_defaults(command=status)


@postpone_home()
def status(json: bool, **arguments: Any) -> int:
    """Print the progress of the requested runs, or by default of all active runs, whichever process started them."""
    if not (has_target(arguments) or arguments["cell"] or json):
        print_running(read_site())
        return 0
    snapshots = make_study(arguments).status()
    if json:
        return print_json([_snapshot_json(snapshot) for snapshot in snapshots])
    for snapshot in snapshots:
        print_line(f"{snapshot.status:12} {snapshot.fraction_done:4.0%}  {snapshot.describe()}")
    statuses = [snapshot.status for snapshot in snapshots]
    print_line(count_runs(statuses))
    if "running" not in statuses and any(snapshot.run.is_missing for snapshot in snapshots):
        _advise_resubmission(read_site())
    return 0


def _advise_resubmission(site: Site) -> None:
    """Say that SLURM has no job that could resume the runs; the jobs of an array do not wait to replace each other."""
    if (site.home / JOBS_FOLDER).exists() and not list_queued_jobs(site.home):
        print_line("no submitted job is left in SLURM's queue; if any runs remain, submit the command again")


def _snapshot_json(snapshot: RunSnapshot) -> dict[str, Any]:
    return {
        "key": snapshot.run.key,
        "run": run_title(snapshot.run),
        "state": snapshot.status,
        "share": snapshot.fraction_done,
        "eta_s": snapshot.eta_s,
        "phase": snapshot.phase,
        "diagnosis": asdict(snapshot.diagnosis) if snapshot.diagnosis else None,
    }


def print_running(site: Site) -> None:
    """Print a row for each active run, across all experiments and profiles."""
    keys = site.runs.keys()
    if not keys:
        print_line(f"nothing has been run in {site.home} yet; start with `harness run table5b`")
        return
    running = [key for key in keys if not attempt_seems_over(site.runs.attempt_folder(key))]
    if not running:
        print_line("nothing is running; `harness status NAME --profile PROFILE` lists the runs of an experiment")
        _advise_resubmission(site)
        return
    names = name_indexed_runs(site.home)
    table = text_table(["running", "cell and seed", "profile", "key"], ["done", "loss"])
    for key, record in site.runs.read_all(running, print_notice).items():
        address, profile = names.get(key, ("", ""))
        done = loss = ""
        if progress := read_progress(site.runs.attempt_folder(key)):
            done = f"{progress.fraction_done:.0%}"
            loss = "" if progress.loss is None else f"{progress.loss:.4g}"
        table.add_row(*map(escape_controls, (record.kind, address, profile)), key, done, loss)
    print_table(table)
