"""Replace the names in `model.encoder` and `model.weights` by the content of the imports that they name."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from harness.config.cells import BEFORE_PREFIX, DeclaredCell, Layer
from harness.config.encoder_descriptions import read_description
from harness.config.experiment import Experiment
from harness.config.experiment_files import experiment_file_names, short_name
from harness.config.layered_config import LayeredConfig
from harness.config.names import IMPORT_PREFIX
from harness.core.errors import ConfigError
from harness.specs.encoders import TIMM_PREFIX, ImportedEncoderSpec
from harness.specs.pretraining_checks import BACKBONE_INITIALISATION, ENCODER_NAMES
from harness.specs.run_key import to_json_value

ENCODER, WEIGHTS, DEFINITION = "model.encoder", "model.weights", "model.definition"
CALIBRATE_NORMS = "model.calibrate_norms"


def calibrate_by_default(config: LayeredConfig) -> LayeredConfig:
    """Let a recipe calibrate the batch norms of given weights, unless it says otherwise.

    The default of the spec's field has to stay False, because the keys of finished runs depend on it. Without given
    weights, the spec drops this setting.
    """
    if config.has(ENCODER) and not config.has(CALIBRATE_NORMS):
        config.add(CALIBRATE_NORMS, True)
    return config


def resolve_backbone(config: LayeredConfig, changes: Layer) -> LayeredConfig:
    """Return a recipe whose backbone is identified by content; `changes` are the values that its cell has named."""
    if not (config.has(ENCODER) and config.has(WEIGHTS)):  # the later check of all settings reports this
        return config
    reference, weights = config.get(ENCODER), config.get(WEIGHTS)
    if weights is None and reference in ENCODER_NAMES:
        return config
    config = config.copy()
    for name, usual in BACKBONE_INITIALISATION.items():  # a recipe or profile chooses these for our ResNets
        if f"model.{name}" not in changes:
            config.set(f"model.{name}", usual, config.where(ENCODER))
    if weights is not None:
        setting, where = WEIGHTS, config.where(WEIGHTS)
        imported = read_description(str(weights), where).spec
    elif (named := _read_named_import(reference)) is not None:
        setting, where, imported = DEFINITION, config.where(ENCODER), named
    else:
        if isinstance(reference, str) and reference.startswith(TIMM_PREFIX):  # what follows the dot only names weights
            config.set(ENCODER, reference.partition(".")[0], config.where(ENCODER))
        return config
    config.set(setting, to_json_value(imported), where)
    _imply_architecture(config, changes, imported, str(weights or reference), where)
    return config


def varies_backbone(experiment: Experiment, cells: Iterable[DeclaredCell]) -> bool:
    """Return whether no cell starts from the encoder that the table's common settings describe, but from backbones."""

    def has_custom_backbone(cell: DeclaredCell) -> bool:
        own = (cell.find_value(name) for name in (ENCODER, WEIGHTS) if name not in experiment.set)
        return any(reference is not None and reference not in ENCODER_NAMES for reference in own)

    return all(has_custom_backbone(cell) for cell in cells)


def list_varied_weights(
    experiment: Experiment, cells: Sequence[DeclaredCell], untrained: DeclaredCell
) -> list[DeclaredCell]:
    """Return a copy of the cell `untrained` for each of the weights that only some cells continue from."""
    before: dict[str, DeclaredCell] = {}
    for cell in cells:
        weights = cell.typed.get(WEIGHTS) or cell.changes.get(WEIGHTS)
        if weights is not None and weights.value not in (None, experiment.set.get(WEIGHTS)):
            name = f"{BEFORE_PREFIX}{short_name(weights.value)}"
            before.setdefault(name, replace(untrained, name=name, row=name, typed=untrained.typed | {WEIGHTS: weights}))
    return list(before.values())


def _imply_architecture(
    config: LayeredConfig,
    changes: Layer,
    imported: ImportedEncoderSpec,
    reference: str,
    where: str,
) -> None:
    """Give a recipe the architecture of an import; raise ConfigError if its cell has named another one."""
    implied: dict[str, object] = {ENCODER: imported.encoder, "model.width": imported.width}
    if imported.has_feature_maps:
        implied["model.norm"] = imported.norm
    for name, value in implied.items():
        if name in changes and not _agrees(changes[name].value, value, imported):
            problem = f"{changes[name].value} does not fit {reference}, whose {name.partition('.')[2]} is {value}"
            raise ConfigError(f"{changes[name].where}: {name}: {problem}", f"leave out {name}")
        config.set(name, value, where)


def _read_named_import(reference: object) -> ImportedEncoderSpec | None:
    """Return the import that a value of `model.encoder` names; None if it names none."""
    name = str(reference).removeprefix(IMPORT_PREFIX)
    is_described = name.endswith(".yaml") or name in experiment_file_names("imported")
    return read_description(name).spec if reference not in ENCODER_NAMES and is_described else None


def _agrees(named: object, implied: object, imported: ImportedEncoderSpec) -> bool:
    """Return whether a named architecture, width or norm is that of an import."""
    if other := _read_named_import(named):
        return (other.architecture, other.definition_sha256) == (imported.architecture, imported.definition_sha256)
    return str(implied) == str(named).removeprefix(TIMM_PREFIX).partition(".")[0]
