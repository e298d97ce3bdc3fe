"""Save the experiments of a study, and keep what else is filed under a name in step with its folder."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from harness.config.experiment.definition import FINAL_SUFFIX, Experiment
from harness.config.experiment.naming import has_default_name
from harness.config.experiment.reading import find_saved_file
from harness.config.saving import experiment_folder, is_saved, read_same_runs, save_experiment
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.core.text import Say
from harness.planning.site import Site, check_tables_writable
from harness.study.mlflow_sync import update_mlflow
from harness.study.resolved import ResolvedStudy
from harness.study.slurm_job import list_queued_jobs, read_job
from harness.tracking.history import HISTORY_FOLDER, is_in_use
from harness.tracking.run_index import INDEX_FOLDER


def save_study(resolved: ResolvedStudy, say: Say, *, only_named: bool = False) -> None:
    """Save the custom experiments that are not saved yet, or that replace another."""
    check_replacement(resolved)
    table_specs = {table_spec.table_id: table_spec for table_spec in resolved.table_specs}
    for experiment in resolved.request.experiments:
        if experiment.is_packaged or (only_named and has_default_name(experiment)):
            continue
        name = experiment.name
        if former := save_experiment(experiment, table_specs[experiment.id], replaces=resolved.replaces):
            say(f"the former {name} is now {former}")
            files = list_entries(resolved.site, name)
            for file in files:
                file.replace(file.with_name(former + file.name.removeprefix(name)))
            update_mlflow(resolved.site, [(file.parent.name, file.stem) for file in files])
        check_tables_writable(experiment_folder(name))


def use_saved_files(resolved: ResolvedStudy) -> ResolvedStudy:
    """Return a study with the saved forms of its experiments, which later edits to the user's files do not affect."""
    experiments = []
    for experiment in resolved.request.experiments:
        saved = None if experiment.is_packaged else read_same_runs(experiment)
        if saved is None:
            experiments.append(experiment)
            continue
        saved = replace(saved, snapshot_every=experiment.snapshot_every).with_origin(words=experiment.origin.words)
        experiments.append(saved)
    return resolved.with_experiments(experiments)


def describe_saving(experiment: Experiment, *, debug: bool) -> str:
    """Return what running an experiment does with its name."""
    if read_same_runs(experiment):
        return "continued"
    if debug and has_default_name(experiment):
        return "--debug does not save it"
    return "replaces the saved one" if find_saved_file(experiment.name) else "new"


def check_replacement(resolved: ResolvedStudy) -> None:
    """Raise ConfigError if the study would replace a table of the papers, or an experiment that is in use."""
    if not resolved.replaces:
        return
    experiments = resolved.request.experiments
    papers = tuple(experiment for experiment in experiments if experiment.is_packaged)
    if papers and (papers == experiments or any(experiment.origin.new_options for experiment in papers)):
        problem = f"--replace: {papers[0].name} is a table of the papers, which is never saved"
        raise ConfigError(problem, "leave it out, or add --name to save a copy of the table with these options")
    for experiment in experiments:
        if find_saved_file(experiment.name) and not is_saved(experiment):
            refuse_busy_name(resolved.site, experiment.name)


def refuse_busy_name(site: Site, name: str) -> None:
    """Raise ConfigError if a running command or a queued job has an experiment of this name."""
    if is_in_use(site.home, name):
        raise ConfigError(f"another command is running {name}", "wait until it has ended, or stop it")
    for folder in list_queued_jobs(site.home):
        names: tuple[str, ...] = ()
        with suppress(ConfigError):  # a damaged job cannot start
            names = read_job(folder).names
        if name in names:
            problem = f"the job in {display_path(folder)} runs {name}, and may still be queued"
            raise ConfigError(problem, "cancel it or wait for it; if it has ended, delete that folder")


def list_entries(site: Site, name: str) -> list[Path]:
    """Return the files of the index and of the history that belong to a name."""
    files = []
    for folder in (INDEX_FOLDER, HISTORY_FOLDER):
        for table_id in (name, name + FINAL_SUFFIX):
            files += sorted(site.home.glob(f"{folder}/*/{table_id}.json"))
    return files
