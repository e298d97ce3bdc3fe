"""Derive the model settings of a pretraining run whose `model.encoder` or `model.weights` names an imported encoder.

model.weights=mine              starts from the weights of `mine`, and takes its architecture and its way of resizing
model.encoder=mine              takes only the architecture, and starts from random weights
model.encoder=timm/resnet18     needs no import, because timm builds the network by its name
"""

from dataclasses import asdict
from typing import Any

from harness.config.experiment.encoders import DEFINITION, ENCODER, WEIGHTS, read_description
from harness.config.find_files import IMPORT_PREFIX, experiment_file_names
from harness.config.settings.layers import Layer, list_values
from harness.core.errors import ConfigError
from harness.specs.encoders import TIMM_PREFIX, ImportedEncoderSpec
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.specs.run_key import to_json_value


def describe_backbone(settings: Layer, named: Layer) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the defaults that `model.weights` brings, and the settings that it or `model.encoder` determines.

    Both are by dotted name. `settings` has all values of the run, and `named` those that the user has asked for.
    Raise ConfigError if the user has asked for another architecture than the imported encoder has.
    """
    values = list_values(settings)
    defaults: dict[str, Any] = {"model.calibrate_norms": True}  # the field's default is False, as run keys require
    if values.get(WEIGHTS) is not None:
        reference = values[WEIGHTS]
        imported = read_description(str(reference), settings[WEIGHTS].where.text).spec
        defaults |= {f"data.{name}": value for name, value in asdict(imported.style).items()}
        implied = {WEIGHTS: to_json_value(imported)}
    elif definition := _read_named_import(reference := values.get(ENCODER)):
        imported = definition
        implied = {DEFINITION: to_json_value(imported)}
    elif str(reference).startswith(TIMM_PREFIX):  # the tag after the dot selects weights
        return defaults, {ENCODER: str(reference).partition(".")[0]}
    else:
        return defaults, {}
    architecture: dict[str, object] = {ENCODER: imported.encoder, "model.width": imported.width}
    if imported.has_feature_maps:
        architecture["model.norm"] = imported.norm
    for name, value in architecture.items():
        if name in named and not _agrees(named[name].value, value, imported):
            problem = f"{named[name].value} does not fit {reference}, whose {name.partition('.')[2]} is {value}"
            raise ConfigError(f"{named[name].where}: {name}: {problem}", f"leave it out, or set it to {value}")
    return defaults, implied | architecture


def _read_named_import(reference: object) -> ImportedEncoderSpec | None:
    """Return the imported encoder that a value of `model.encoder` refers to, or None."""
    if reference in ENCODER_NAMES:
        return None
    name = str(reference).removeprefix(IMPORT_PREFIX)
    is_described = name.endswith(".yaml") or name in experiment_file_names("imported")
    return read_description(name).spec if is_described else None


def _agrees(named: object, implied: object, imported: ImportedEncoderSpec) -> bool:
    """Return whether a requested architecture, width or norm matches an imported encoder."""
    if other := _read_named_import(named):
        return (other.architecture, other.definition_sha256) == (imported.architecture, imported.definition_sha256)
    return str(implied) == str(named).removeprefix(TIMM_PREFIX).partition(".")[0]
