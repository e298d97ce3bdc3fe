"""Refer to our own pretraining runs, as `evaluate RUN` and `weights=RUN` do, and check that these sources are usable.

A reference names run keys, not weights. Its results are therefore outdated if a source is retired or repeated, and
the next command computes them from the new weights. It never trains a source.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.stack import StackReader
from harness.config.expansion.table_spec import CellSeed, TableSpec
from harness.config.experiment.definition import Experiment
from harness.config.experiment.encoders import EncoderDescription, read_description, write_description
from harness.config.experiment.options import choose_probe
from harness.config.experiment.reading import read_saved
from harness.config.find_files import experiment_file_names, short_name
from harness.config.settings.layers import DATASET
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.errors import ConfigError
from harness.core.files import shared_path_exists
from harness.core.text import join_words, print_notice
from harness.models.interop.import_options import NO_OPTIONS
from harness.planning.plan import NeededRun
from harness.planning.site import Site, check_home_writable, read_site
from harness.specs.datasets import dataset_facts
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.study.encoders.references import (
    ALL_SNAPSHOTS,
    find_snapshot,
    import_reference,
    locate_weights,
    name_cell,
    names_run,
    resolve_cell,
    resolve_run_key,
    split_epoch,
)
from harness.tracking.code_version import find_changed_files, name_files
from harness.tracking.inputs import InputCheck
from harness.tracking.records import FINISHED_STATES, RecordError, RunsFolder, read_spec
from harness.tracking.results import Results
from harness.tracking.run_index import name_indexed_runs
from harness.tracking.snapshots import list_snapshots, suggest_training_again

_EVALUATION_DATASET = EVALUATION_PREFIX + DATASET


def refer_to_run(reference: str, profile: str, *, every_seed: bool) -> str:
    """Describe the runs that a cell, a sweep or a run key names, and return the name of the description.

    With `every_seed`, all seeds that have the encoder are used, and otherwise only the first seed.
    """
    from harness.study.encoders.importing import store_references  # noqa: PLC0415  # imports torch

    runs = read_site().runs
    address, suffix = split_epoch(reference)
    keys, epoch = list_named_runs(address, profile)
    if not every_seed:
        keys = dict(list(keys.items())[:1])
    started = [key for key in keys.values() if runs.has_spec(key)]
    spec = read_spec(runs, started[0]) if started else None
    if not isinstance(spec, PretrainSpec) or suffix == ALL_SNAPSHOTS:
        # an untrained or imported encoder has no run to refer to; in any other case, this says what is wrong
        return import_reference(reference, None, profile, NO_OPTIONS, print_notice)

    named_epoch = int(suffix) if suffix else epoch
    epoch = 0 if named_epoch == spec.schedule.epochs else named_epoch
    problems = {seed: _find_problem(key, epoch, runs) for seed, key in keys.items()}
    usable = {seed: keys[seed] for seed, problem in problems.items() if not problem}
    if not usable or (suffix and not named_epoch):
        find_snapshot(reference, profile)  # its error lists the epochs that exist
        seed, key = next(iter(keys.items()))
        raise ConfigError(f"{reference} {problems[seed]}", _suggest_training(key, read_site()))
    for seed, problem in problems.items():
        if problem and runs.read(keys[seed]):
            print_notice(f"seed {seed} of {reference} is left out, because it {problem}")

    check_home_writable(read_site().home)
    first, *_ = store_references(spec, usable.values(), epoch, runs)
    source = {"file": run_key(spec.with_seed(0)), "origin": "run", "word": reference, "profile": profile}
    if named_epoch:
        source["epoch"] = str(named_epoch)
    return write_description(None, EncoderDescription(first, spec.data.image_size, source, runs=usable)).stem


def use_training_data(experiment: Experiment, profile: str) -> Experiment:
    """Give an experiment that only evaluates encoders the data of our runs among them, unless it names a dataset."""
    is_named = experiment.data or experiment.evaluate_on or _EVALUATION_DATASET in (*experiment.set, *experiment.varied)
    if is_named or not experiment.only_evaluates:
        return experiment
    where = experiment.where("evaluate")
    reader = StackReader(experiment)
    fixed = [name for name in experiment.evaluations if DATASET not in reader.list_inheritable(name, where)]
    referring = [described for described in map(read_description, experiment.encoders) if described.runs]
    if len(fixed) == len(experiment.evaluations) or not referring:
        return experiment

    datasets = {described.title: _find_labelled_data(described) for described in referring}
    dataset, *others = dict.fromkeys(datasets.values())
    if others:
        listed = join_words([f"{title} ({name})" for title, name in datasets.items()])
        raise ConfigError(f"{listed} were trained on different data", "name one dataset with --evaluate-on")
    usual = expand_experiment(Experiment(encoders=experiment.encoders[:1]), profile).cell_seeds[0]
    if dataset == usual.evaluation.data.dataset:
        return experiment
    if fixed:
        problem = f"{short_name(fixed[0])} has its own dataset, but the other evaluations would use {dataset}"
        raise ConfigError(f"{where}: {problem}", "run it in a separate command, or name one dataset with --evaluate-on")
    return choose_probe(replace(experiment, data=dataset))


def _find_labelled_data(described: EncoderDescription) -> str:
    """Return the dataset of a reference's runs or, if it has no labels, the dataset that their experiment evaluates."""
    key, *_ = described.runs.values()
    dataset = read_spec(read_site().runs, key, PretrainSpec).data.dataset
    if dataset_facts(dataset, read_site().data).record != "unlabelled":
        return dataset
    address, _ = split_epoch(described.source.get("word", ""))
    saved = read_saved(address.partition(":")[0])
    if saved and saved.evaluate_on:
        return saved.evaluate_on
    problem = f"{described.title} was trained on {dataset}, which has no labels to evaluate on"
    raise ConfigError(problem, "name labelled images with --evaluate-on")


def expand_snapshots(reference: str, profile: str) -> list[str]:
    """Expand `RUN@all` into a reference for each snapshot and for the final encoder."""
    address, suffix = split_epoch(reference)
    if suffix != ALL_SNAPSHOTS or not names_run(reference):
        return [reference]
    runs = read_site().runs
    keys, _ = list_named_runs(address, profile)
    epochs: set[int] = set()
    for key in keys.values():
        epochs.update(epoch for epoch in _list_epochs(key, runs) if not _find_problem(key, epoch, runs))
    if not epochs:
        find_snapshot(reference, profile)  # its error says how to get snapshots
    for key, record in runs.read_all(keys.values()).items():
        if record.state == "done" and not _find_problem(key, 0, runs):
            epochs.add(read_spec(runs, key, PretrainSpec).schedule.epochs)
    return [f"{address}@{epoch}" for epoch in sorted(epochs)]


def list_named_runs(address: str, profile: str) -> tuple[dict[int, str], int]:
    """Return the run that has the encoder of each seed of an address, and the epoch if the address names snapshots."""
    site = read_site()
    address = name_cell(address, profile)
    if ":" in address:
        cell = resolve_cell(address, profile)
        encoders = {cell_seed.seed: cell_seed.encoder_key for cell_seed in cell.cell_seeds}
    else:
        key = resolve_run_key(address, profile, site.runs)
        run, _ = locate_weights(key, site.runs)
        encoders = {getattr(read_spec(site.runs, run), "seed", 0): key}
    seeds_by_weights: dict[tuple[str, int], int] = {}
    for seed, key in encoders.items():  # some cells repeat only the evaluation
        seeds_by_weights.setdefault(locate_weights(key, site.runs), seed)
    _, epoch = next(iter(seeds_by_weights))
    return {seed: key for (key, _), seed in seeds_by_weights.items()}, epoch


def _list_epochs(key: str, runs: RunsFolder) -> set[int]:
    """Return the epochs of a run's snapshots. If these were deleted, return the epochs that may have results."""
    if epochs := list_snapshots(runs.attempt_folder(key)):
        return set(epochs)
    descriptions = map(read_description, experiment_file_names("imported"))
    return {described.spec.epoch for described in descriptions if key in described.runs.values()} - {0}


def _find_problem(key: str, epoch: int, runs: RunsFolder) -> str:
    """Return why a run's snapshot, or for epoch 0 its final encoder, cannot have valid results; "" if it can."""
    record = runs.read(key)
    if record is None:
        return "has not been trained, or has been deleted"
    if record.state == "retired":
        return "is retired"
    if InputCheck(runs.read, runs.datasets).has_changed_inputs(record):
        return "is outdated, because its inputs have changed"
    if epoch:
        return "" if epoch in _list_epochs(key, runs) else f"has no snapshot of epoch {epoch}"
    return "" if record.state in FINISHED_STATES else "has not finished"


def refuse_unusable_sources(todo: Sequence[NeededRun], site: Site) -> None:
    """Raise ConfigError if one of these runs needs weights that neither exist nor come from another of these runs."""
    keys = {run.key for run in todo}
    checked = set()
    for run in todo:
        reference = run.reference
        if reference is None or reference.run in keys or reference in checked:
            continue
        checked.add(reference)
        needs = f"{run.cells[0]} needs the pretraining run {reference.run}"
        if problem := _find_problem(reference.run, reference.epoch, site.runs):
            raise ConfigError(f"{needs}, which {problem}", _suggest_training(reference.run, site))
        if shared_path_exists(site.runs.encoder_file(reference.run, reference.epoch)):
            continue
        if reference.epoch:
            remedy = f"if it has passed that epoch, its snapshots are gone; {suggest_training_again(reference.run)}"
            raise ConfigError(f"{needs}, which has no snapshot of epoch {reference.epoch}", remedy)
        raise ConfigError(f"{needs}, which has no encoder", f"`harness explain {reference.run}` shows how it ended")


def warn_of_source_runs(table_specs: Iterable[TableSpec], site: Site) -> None:
    """Warn about the sources of experiments that are unusable, or were computed by code that has changed since."""
    results = Results(site.runs)
    for table_spec in table_specs:
        keys_by_problem: dict[tuple[str, str], dict[str, None]] = {}
        for cell_seed in table_spec.cell_seeds:
            for key, problem, option in _list_problems(cell_seed, results, site.runs):
                keys_by_problem.setdefault((problem, _suggest_training(key, site, option)), {})[key] = None
        for (problem, remedy), keys in keys_by_problem.items():
            print_notice(f"{table_spec.name} has weights from a run that {problem}: {join_words(keys)}; {remedy}")


def _list_problems(cell_seed: CellSeed, results: Results, runs: RunsFolder) -> Iterator[tuple[str, str, str]]:
    """Yield the key of each source with a problem, the problem, and the option of `harness run` that solves it."""
    reference = cell_seed.reference
    if reference is None:
        return
    with suppress(RecordError):  # the command warns that the dependent runs cannot be read
        if problem := _find_problem(reference.run, reference.epoch, runs):
            yield reference.run, problem, ""
            return
    sources = results.list_sources(cell_seed.encoder)
    for record in results.list_records(sources):
        if files := find_changed_files(record, sources, runs):
            yield record.key, f"was computed by code that has changed since ({name_files(files)})", " --redo-changed"


def _suggest_training(key: str, site: Site, option: str = "") -> str:
    address, profile = name_indexed_runs(site.home).get(key, ("", ""))
    if not address:
        return f"repeat the command that trains it{' with' if option else ''}{option}"
    target = f"{address.partition(':')[0]} --profile {profile}"
    alternative = f", and `harness accept-code {target} --reason TEXT` keeps it" if option else ""
    return f"`harness run {target}{option}` trains it{alternative}"
