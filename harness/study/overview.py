"""Describe the recent experiments of a results directory, for `harness status`."""

from dataclasses import dataclass, replace

from harness.config.expansion.expand import expand_experiment
from harness.config.experiment.definition import FINAL_SUFFIX
from harness.core.errors import ConfigError
from harness.planning.plan import ENDED_STATUSES, NeededRun, list_runs
from harness.planning.site import Site
from harness.study.search import recall_experiment
from harness.study.slurm_job import list_queued_jobs
from harness.tracking.history import HistoryEntry, is_running
from harness.tracking.run_index import list_keys, list_seeds, read_index


@dataclass(frozen=True)
class ExperimentStatus:
    """How far an experiment is with one profile. `runs` counts the runs that its commands have asked for."""

    entry: HistoryEntry
    finished: int
    runs: int
    state: str


def describe_experiments(entries: list[HistoryEntry], site: Site) -> list[ExperimentStatus]:
    queued = {folder.name for folder in list_queued_jobs(site.home)} if any(entry.job for entry in entries) else set()
    described = []
    for entry in entries:
        runs = [run for name in (entry.name, entry.name + FINAL_SUFFIX) for run in _list_started(name, entry, site)]
        statuses = [run.status for run in runs]
        finished = sum(status in ENDED_STATUSES for status in statuses)
        if is_running(site.home, entry) or "running" in statuses:
            state = "running"
        elif not runs:
            state = "settings changed"
        elif finished == len(runs):
            state = "finished"
        elif entry.job in queued:
            state = "queued"
        elif entry.lease:
            state = "interrupted"
        else:
            state = "failed" if "failed" in statuses else "incomplete"
        described.append(ExperimentStatus(entry, finished, len(runs), state))
    return described


def _list_started(name: str, entry: HistoryEntry, site: Site) -> list[NeededRun]:
    """Return the runs of a table's present definition that a command has asked for."""
    index = read_index(site.home, entry.profile, name)
    if not index:
        return []
    try:
        experiment = recall_experiment(name, entry.profile)
        if experiment.is_packaged:
            experiment = replace(experiment, precision=entry.precision)
        table_spec = expand_experiment(experiment, entry.profile, also=list_seeds(index))
    except ConfigError:  # its definition is gone, or no longer fits the profile
        return []
    keys = list_keys(index)
    return [run for run in list_runs([table_spec], site.store) if run.key in keys]
