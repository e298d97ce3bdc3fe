"""Turn the arguments of `harness evaluate` into those of `harness run`.

    evaluate mine --evaluate knn       run mine --evaluate knn, with a new name and only the finished seeds
    evaluate mine@20 theirs.ckpt       run --encoder mine@20 --encoder theirs.ckpt

The first form shares the pretraining runs of the experiment `mine` by their keys. The second copies the weights.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.stack import StackReader
from harness.config.experiment.cells import BEST_CELL
from harness.config.experiment.definition import DEFAULT_EVALUATION, NO_EVALUATION, Experiment
from harness.config.experiment.encoders import read_description
from harness.config.experiment.options import choose_probe, parse_options
from harness.config.experiment.reading import find_experiment, read_saved
from harness.config.find_files import PAPER_PROFILE, check_encoder_word
from harness.config.settings.layers import DATASET
from harness.config.settings.names import EVALUATION_PREFIX, name_evaluation_settings
from harness.config.settings.scope import Scope, as_list
from harness.core.errors import ConfigError
from harness.core.text import join_words, print_notice
from harness.planning.site import read_site
from harness.specs.datasets import dataset_facts
from harness.specs.run_key import is_within_any
from harness.study.encoders.references import RunAddress, parse_reference
from harness.study.resolved import ResolvedStudy
from harness.study.search import require_profile
from harness.tracking.code_version import find_all_changed_files, name_files
from harness.tracking.results import Results

_EVALUATION_DATASET = EVALUATION_PREFIX + DATASET


def translate_evaluation(
    encoders: Sequence[Any], options: Mapping[str, Any]
) -> tuple[list[Experiment], dict[str, Any]]:
    """Return the targets and options for `run`. If there is a target, check its study with `refuse_pretraining`."""
    options = name_evaluation_settings(options)
    # a search would train new seeds for its final table
    experiment = None if options.get("method") or options.get("over") else _find_lone_experiment(encoders)
    if experiment is None:
        return [], options | {"encoder": list(encoders)}

    if BEST_CELL in as_list(options.get("cell")):
        problem = f"--cell {BEST_CELL}: the new evaluation has no scores yet"
        raise ConfigError(problem, f"`harness evaluate {experiment.name}:{BEST_CELL}` takes the best cell so far")

    names_seeds = options.get("seeds") is not None or options.get("first_seed") is not None
    target = replace(experiment, name="", seeds=experiment.seeds if names_seeds else _list_finished_seeds(experiment))
    target = target.with_display(caption="")  # it describes the former evaluation
    images = options.get("evaluate_on") or options.get("data")  # `data` would also change the pretraining
    if target.evaluate == NO_EVALUATION:
        target = choose_probe(_forget_evaluation(target))
    elif target.evaluate == DEFAULT_EVALUATION and images:  # the default for these images may be another
        target = _forget_evaluation(target)
    if evaluate := parse_options({"evaluate": options.get("evaluate")}).keys.get("evaluate"):
        target = _drop_unfit_settings(target, [str(name) for name in as_list(evaluate) if name != NO_EVALUATION])
    return [target], options | {"encoder": None, "data": None, "evaluate_on": images}


def _find_lone_experiment(encoders: Sequence[Any]) -> Experiment | None:
    """Return the saved experiment if its name is the only encoder. For a search, the user must name a trial."""
    if len(encoders) != 1 or not isinstance(encoders[0], str):
        return None
    check_encoder_word(encoders[0], Path(), "ENCODER")
    address = parse_reference(encoders[0])
    if not isinstance(address, RunAddress) or address.key or address.cell_id or address.epoch is not None:
        return None
    experiment = read_saved(address.experiment)
    return experiment if experiment and not experiment.search else None


def _list_finished_seeds(experiment: Experiment) -> tuple[int, ...]:
    """Return the seeds for which all pretraining runs have finished, and name the others.

    If no seed has finished, return all seeds, so that `refuse_pretraining` can name a run that is missing.
    """
    results = Results(read_site().store)
    table_spec = expand_experiment(experiment, experiment.profile or PAPER_PROFILE)
    unfinished = set()
    for cell_seed in table_spec.cell_seeds:
        if cell_seed.pretraining and not results.finished([cell_seed.encoder_key]):
            unfinished.add(cell_seed.seed)
    finished = tuple(seed for seed in experiment.seeds if seed not in unfinished)
    if finished and unfinished:
        seeds = join_words([f"seed {seed}" for seed in sorted(unfinished)])
        print_notice(f"left out until `harness run {experiment.name}` has finished the pretraining: {seeds}")
    return finished or experiment.seeds


def _drop_unfit_settings(experiment: Experiment, evaluations: Sequence[str]) -> Experiment:
    """Drop the values that were stated for the former evaluation if the new ones lack them, as kNN lacks epochs."""
    known = Scope({}, dict.fromkeys(evaluations, "--evaluate")).evaluation_names
    stated = (*experiment.set, *experiment.varied)
    unfit = [name for name in stated if name.startswith(EVALUATION_PREFIX) and not is_within_any(name, known)]
    if unfit:
        print_notice(f"left out, because only the former evaluation has such a setting: {join_words(unfit)}")

    def keep_fit(settings: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in settings.items() if name not in unfit}

    return replace(
        experiment, set=keep_fit(experiment.set), grid=keep_fit(experiment.grid), paired=keep_fit(experiment.paired)
    )


def _forget_evaluation(experiment: Experiment) -> Experiment:
    places = {key: place for key, place in experiment.origin.places.items() if key != "evaluate"}
    return replace(experiment, evaluate=DEFAULT_EVALUATION).with_origin(places=places)


def refuse_pretraining(study: ResolvedStudy, name: str, *, redoes_changed: bool = False) -> None:
    """Raise ConfigError if the study that evaluates the experiment `name` would start a pretraining run."""
    results = study.read_results()
    for table_spec in study.requested:
        for cell_seed in table_spec.cell_seeds:
            if not cell_seed.pretraining:
                continue
            key = cell_seed.encoder_key
            run = f"seed {cell_seed.seed} of {name}:{cell_seed.cell_id} (run {key})"
            finished = results.finished([key])
            if not finished:
                require_profile(find_experiment(name), study.profile)
                problem = f"`evaluate` never pretrains, and {run} is {results.state(key)}"
                raise ConfigError(problem, f"use `harness run {name}` with the same seeds and settings first")
            if redoes_changed and (files := find_all_changed_files(finished[0], cell_seed.specs, study.site.store)):
                problem = f"`evaluate` never pretrains, but the code of {run} has changed ({name_files(files)})"
                raise ConfigError(problem, f"`harness run {name} --redo-changed` repeats it")


def use_training_data(experiment: Experiment, profile: str) -> Experiment:
    """Evaluate copies of our encoders on the dataset of their runs, unless the user or the evaluation names one."""
    is_named = experiment.named_dataset or _EVALUATION_DATASET in experiment.varied
    if is_named or not experiment.only_evaluates:
        return experiment
    datasets = {}  # by the title of the copy
    for described in map(read_description, experiment.encoders):
        if "dataset" in described.source and not described.is_named_by_user:
            datasets[described.title] = described.source["dataset"]
    where = experiment.where("evaluate")
    reader = StackReader(experiment)
    if not datasets or not any(DATASET in reader.list_inheritable(name, where) for name in experiment.evaluations):
        return experiment

    listed = join_words([f"{title} on {name}" for title, name in datasets.items()])
    dataset, *others = dict.fromkeys(datasets.values())
    if others:
        raise ConfigError(f"the encoders were trained on different data: {listed}", "name one with --evaluate-on")
    if dataset_facts(dataset, read_site().data).record == "unlabelled":
        raise ConfigError(f"the training data has no labels: {listed}", "name labelled images with --evaluate-on")
    default = expand_experiment(Experiment(encoders=experiment.encoders[:1]), profile).cell_seeds[0]
    if dataset == default.evaluation.data.dataset:
        return experiment
    return choose_probe(replace(experiment, data=dataset))
