"""Warn if the files, encoders or images of a saved experiment have changed. The experiment keeps using its copies."""

from collections.abc import Iterable

from harness.config.experiment.definition import DATASET_KEYS, ENCODER_KEYS, Experiment, name_owner
from harness.config.experiment.reading import read_recipe_documents, read_saved
from harness.config.experiment.writing import to_file_content
from harness.config.find_files import (
    IMPORT_PREFIX,
    experiment_file_names,
    map_values,
    recall_source,
)
from harness.config.saving import warn_of_changed_files
from harness.config.settings.recipes import list_encoders
from harness.core.text import print_notice
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.study.encoders.import_cache import warn_if_source_changed
from harness.study.encoders.references import EncoderReference, RunAddress


def warn_of_changed_inputs(experiments: Iterable[Experiment]) -> None:
    """Warn about files, encoders and images that changed after the experiments were saved. Runs no custom code."""
    imports = experiment_file_names("imported")
    for experiment in experiments:
        if experiment.origin.kind != "saved":
            continue
        warn_of_changed_files(experiment)
        for key, reference in _list_inputs(experiment):
            name = reference.removeprefix(IMPORT_PREFIX)
            if key in DATASET_KEYS:
                _warn_if_images_changed(reference)
            elif reference not in ENCODER_NAMES and name in imports:
                warn_if_source_changed(name)


def warn_of_changed_experiment(reference: EncoderReference) -> None:
    """Give the warnings of `warn_of_changed_inputs` if a reference names a saved experiment or one of its cells."""
    if isinstance(reference, RunAddress) and (experiment := read_saved(name_owner(reference.experiment))):
        warn_of_changed_inputs([experiment])


def _list_inputs(experiment: Experiment) -> list[tuple[str, str]]:
    """Return the encoders and datasets that an experiment and its recipes name, each after its key."""
    inputs = []

    def collect(key: str, value: str) -> str:
        inputs.append((key, value))
        return value

    map_values(to_file_content(experiment), (*ENCODER_KEYS, *DATASET_KEYS), collect)
    for document in read_recipe_documents(experiment):
        imported = experiment.origin.imports.get(str(document.path), {})
        inputs += [(key, imported.get(word, word)) for key, word in list_encoders(document).items()]
    return inputs


def _warn_if_images_changed(dataset: str) -> None:
    path, listing = recall_source(dataset)
    if not listing:
        return
    from harness.data.preparation.custom import hash_listing  # noqa: PLC0415  # imports numpy

    if hash_listing(path) not in (listing, ""):  # the original images may have been deleted
        print_notice(f"{path} has changed since it was copied to {dataset}; pass this path again to use the changes")
