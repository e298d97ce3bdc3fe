"""Replace the encoders and folders of images that an experiment names by imports and prepared datasets.

Run keys depend on their content, so even a plan has to read them. A later change of a file reaches no experiment.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.config.backbone_settings import ENCODER, WEIGHTS
from harness.config.encoder_descriptions import FILE_ENDINGS
from harness.config.experiment import ENCODER_KEYS, NO_EVALUATION
from harness.config.experiment_files import is_file_name, map_values, short_name
from harness.config.names import DATASET_PREFIX, IMPORT_PREFIX, check_images_word
from harness.config.site_settings import data_folder
from harness.core.text import Say, print_notice
from harness.specs.encoders import TIMM_PREFIX
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.study.encoders import has_form_of_hub_name, names_run, recall_python_encoder, resolve_encoder


@dataclass
class Importer:
    """Imports the inputs of experiments.

    Attributes:
        executes: whether the Python file of an encoder is executed. If not, it stands for its last import.
        has_skipped_code: whether there was such a file, which was not executed.

    """

    profile: str
    say: Say
    executes: bool = False
    has_skipped_code: bool = False

    def import_inputs(self, data: Mapping[str, Any]) -> dict[str, Any]:
        """Return the keys of an experiment with the names of imports and datasets in place of files and folders."""
        resolved = self._import_encoders(data)
        return resolved | self._prepare_images(data)

    def _import_encoders(self, data: Mapping[str, Any]) -> dict[str, Any]:
        names = {}
        for reference in sorted(data.get("encoders", ()), key=has_form_of_hub_name):  # mistakes before any download
            names[reference] = self._import_encoder(reference)
        has_weights = any(WEIGHTS in data.get(section, ()) for section in ("set", "grid", "paired"))

        def resolve(key: str, reference: str) -> str:
            if key not in ("encoders", "imported", ENCODER, WEIGHTS):
                return reference
            if key == ENCODER and not _needs_import(reference):
                if reference.startswith(TIMM_PREFIX) and "." in reference and not has_weights:
                    remedy = f"{WEIGHTS}={reference} continues from its own"
                    print_notice(f"{ENCODER}={reference} starts with random weights; {remedy}")
                return reference
            if reference not in names:
                names[reference] = self._import_encoder(reference)
            if key == ENCODER and names[reference] in ENCODER_NAMES:
                return IMPORT_PREFIX + names[reference]
            return names[reference]

        resolved: dict[str, Any] = map_values(data, ENCODER_KEYS, resolve)
        if "encoders" in data:
            resolved["encoders"] = list(dict.fromkeys(resolved["encoders"]))
        return resolved | _name_rows(data, names)

    def _import_encoder(self, reference: str) -> str:
        if Path(reference).suffix == ".py" and not self.executes and Path(reference).exists():
            self.has_skipped_code = True
            return recall_python_encoder(reference)
        return resolve_encoder(reference, self.profile).name

    def _prepare_images(self, data: Mapping[str, Any]) -> dict[str, str]:
        """Return the datasets for the keys `data` and `evaluate_on`, as far as these are given."""
        words = {key: data[key] for key in ("data", "evaluate_on") if data.get(key)}
        for key, word in words.items():
            check_images_word(word, Path(), f"--{key.replace('_', '-')}")
        if not any(os.path.isdir(word) or "/" in word or word.endswith(".parquet") for word in words.values()):
            return {key: word.removeprefix(DATASET_PREFIX) for key, word in words.items()}
        from harness.study.images import prepare_images  # noqa: PLC0415  # imports the readers

        images = words.get("data") or words["evaluate_on"]
        labelled = words.get("evaluate_on")
        if labelled is None and data.get("evaluate") != NO_EVALUATION:
            labelled = images
        prepared = prepare_images(images, labelled, data_folder(), self.say)
        datasets = {"data": prepared.dataset, "evaluate_on": str(prepared.labelled)}
        return {key: datasets[key] for key in words}


def _name_rows(data: Mapping[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    """Return the labels and the baseline of an experiment, with the ids of rows in place of files and models."""
    imports = {Path(reference).name: name for reference, name in names.items()} | dict(names)
    named: dict[str, Any] = {}
    if labels := data.get("labels"):
        named["labels"] = {_name_row(key, imports): text for key, text in labels.items()}
    if baseline := data.get("baseline"):
        named["baseline"] = _name_row(baseline, imports)
    return named


def _name_row(typed: str, imports: Mapping[str, str]) -> str:
    if typed in imports:
        return short_name(imports[typed])
    return short_name(typed) if is_file_name(typed) else typed


def _needs_import(reference: str) -> bool:
    """Return whether a value of `model.encoder` has the form of a file, a model on the hub or one of our runs."""
    is_path = os.path.exists(reference)
    if reference in ENCODER_NAMES or (reference.startswith((TIMM_PREFIX, IMPORT_PREFIX)) and not is_path):
        return False
    return is_path or "/" in reference or bool(FILE_ENDINGS.search(reference)) or names_run(reference)
