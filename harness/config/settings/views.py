"""Read presets of augmentations: the files in experiments/views, a user's views file, or a Python transform."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from harness.config.find_files import experiment_file_names
from harness.config.place import Place
from harness.config.settings.layers import Assignment, Layer, list_values, make_layer, overlay, spell_out
from harness.config.settings.names import EVALUATION_PREFIX, EVALUATION_VIEW, VIEWS, VIEWS_KEYS
from harness.config.settings.recipes import read_layers
from harness.config.settings.scope import Scope
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.specs.run_key import is_within, is_within_any, to_json_value
from harness.specs.transform_file import read_transform
from harness.specs.views import NO_AUGMENTATION, ViewPair

BYOLS_VIEWS = "byol"  # the baseline of the ablations in Table 17
ReadPreset = Callable[[str, str], list[Layer]]


def read_preset(name: str, where: str) -> list[Layer]:
    """Return a layer for each file of a preset. `where` is the origin of its name."""
    if name.endswith(".py"):
        views = ViewPair(first=NO_AUGMENTATION, second=NO_AUGMENTATION, transform=read_transform(Path(name)))
        return [spell_out(make_layer({VIEWS: to_json_value(views)}, Place(display_path(Path(name)))))]
    files = read_layers("views", name, where, Scope({}, {}))
    return insert_presets(list(files.values()), read_preset)


def read_views(name: str, where: str = "") -> dict[str, Any]:
    """Return the values of a preset by their full names."""
    return list_values(overlay(read_preset(name, where)))


def list_ablated(preset: Assignment, read: ReadPreset) -> Layer:
    """Return the values that make a preset what its name says: the augmentations that it sets to 0.

    In the papers' tables, its other probabilities count too. Values inherited from BYOL's preset do not.
    A custom transform ablates nothing: the built-in augmentations just do not apply to it.
    """
    if preset.value.endswith(".py"):
        return {}
    byols = overlay(read(BYOLS_VIEWS, preset.where.text))
    own = {
        name: assignment
        for name, assignment in overlay(read(preset.value, preset.where.text)).items()
        if assignment != byols.get(name)
    }
    is_papers = bool(preset.where.built_in_file)
    return {
        name: assignment
        for name, assignment in own.items()
        if assignment.value == 0 or (is_papers and name.endswith("_prob"))
    }


def insert_presets(layers: Sequence[Layer], read: ReadPreset) -> list[Layer]:
    """Return the layers with the settings of each preset just below the layer that names it.

    A preset replaces all earlier augmentations, except single literal values. An empty mapping clears its section.
    """
    inserted: list[Layer] = []
    for position, layer in enumerate(layers):
        for name, assignment in layer.items():
            if assignment.value == {}:
                inserted = [_drop_sections(kept, [name]) for kept in inserted]
            elif name in VIEWS_KEYS and not any(name in later for later in layers[position + 1 :]):
                inserted = [_drop_inherited(kept, name) for kept in inserted]
                literal = [key for kept in inserted for key in kept if key.startswith(f"{name}.")]
                inserted += [_drop_sections(preset, literal) for preset in _select_views(name, assignment, read)]
        inserted.append(layer)
    return inserted


def _drop_sections(layer: Layer, sections: Sequence[str]) -> Layer:
    return {name: assignment for name, assignment in layer.items() if not is_within_any(name, sections)}


def _drop_inherited(layer: Layer, section: str) -> Layer:
    return {
        name: assignment for name, assignment in layer.items() if assignment.is_literal or not is_within(name, section)
    }


def _select_views(setting: str, named: Assignment, read: ReadPreset) -> list[Layer]:
    """Return the views of pretraining, or the single view of an evaluation, which has a name such as `byol.first`."""
    if setting == VIEWS:
        if isinstance(named.value, str):
            return read(named.value, named.where.text)
        presets = ", ".join(experiment_file_names("views"))
        problem = f"must be one preset, or a YAML or Python file; the presets are {presets}"
        raise ConfigError(f"{named.where}: {VIEWS}: {problem}")
    if named.value is None:
        return []
    file, _, view = str(named.value).rpartition(".")
    if view not in ("first", "second") or file.endswith(".py"):
        problem = f"must be one view of a YAML preset, such as byol.first or byol.second, not '{named.value}'"
        raise ConfigError(f"{named.where}: {EVALUATION_PREFIX}{EVALUATION_VIEW}: {problem}")
    section = f"{VIEWS}.{view}"
    return [_select_section(views, section) for views in read(file, named.where.text)]


def _select_section(views: Layer, section: str) -> Layer:
    return {
        name.replace(section, EVALUATION_VIEW): assignment
        for name, assignment in views.items()
        if is_within(name, section)
    }
