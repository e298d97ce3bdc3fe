"""Read presets of augmentations: the files in experiments/views, a user's views file, or a Python transform."""

from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path
from typing import Any

from harness.config.find_files import experiment_file_names
from harness.config.place import Place
from harness.config.settings.layers import Assignment, Layer, list_values, make_layer, overlay, spell_out
from harness.config.settings.names import EVALUATION_PREFIX, EVALUATION_VIEW, VIEWS, VIEWS_KEYS, split_views
from harness.config.settings.recipes import read_layers
from harness.config.settings.scope import Scope
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.specs.run_key import is_within, to_json_value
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
    return spell_out_views(files.values(), read_preset)


def read_views(name: str, where: str = "") -> dict[str, Any]:
    """Return the values of a preset by their full names."""
    return list_values(overlay(read_preset(name, where)))


def spell_out_views(layers: Iterable[Layer], read: ReadPreset) -> list[Layer]:
    """Return the layers with the values that their presets, and their settings without a view, stand for.

    A preset replaces all earlier augmentations. Its files go just below the layer that names it, whose own values
    therefore change it.

    >>> recipe = make_layer({VIEWS: "byol", f"{VIEWS}.blur_prob": 0}, Place("mine.yaml"))
    >>> option = make_layer({VIEWS: "simclr", f"{VIEWS}.hue": 0.3}, Place("--set"))
    >>> values = list_values(overlay(spell_out_views([recipe, option], read_preset)))
    >>> values["data.views.second.blur_prob"], values["data.views.second.hue"]
    (0.5, 0.3)
    """
    spelled: list[Layer] = []
    for layer in layers:
        for name in VIEWS_KEYS:
            if name in layer:
                spelled = [_drop_section(earlier, name) for earlier in spelled]
                spelled += _select_views(name, layer[name], read)
        for name, assignment in layer.items():
            if assignment.value == {}:
                spelled = [_drop_section(earlier, name) for earlier in spelled]
        spelled.append(split_views(layer, earlier=chain(*spelled)))
    return spelled


def _drop_section(layer: Layer, section: str) -> Layer:
    return {name: assignment for name, assignment in layer.items() if not is_within(name, section)}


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
