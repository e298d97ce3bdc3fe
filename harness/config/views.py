"""Read the augmentations in experiments/views or in a user's file, and insert them where a setting names them."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple

from harness.config.cells import Layer, Stated
from harness.config.layered_config import LayeredConfig
from harness.config.names import experiment_file_names, is_file_name, read_with_bases
from harness.config.setting_files import nest_settings, read_settings
from harness.config.setting_names import EVALUATION_VIEW, VIEWS, Scope
from harness.core.from_dict import StructureError, from_dict
from harness.specs.run_key import is_within, to_json_value
from harness.specs.transform_file import read_transform
from harness.specs.views import NO_AUGMENTATION, ViewPair, ViewSpec


class Views(NamedTuple):
    """The settings of a views file, including inherited settings."""

    data: dict[str, Any]
    places: dict[str, str]  # the file and line of the value in use, by dotted key
    own_keys: set[str]  # the dotted keys that come from the user's files rather than from experiments/views


def read_views(name: str, where: str | None = None) -> Views:
    """Read experiments/views/<name>.yaml, with all settings that it inherits from the file that it extends.

    `where` is the file and line that contain the name.
    """
    data: dict[str, Any] = {}
    places: dict[str, str] = {}
    own_keys: set[str] = set()
    for reference, document in reversed(read_with_bases("views", name, where).items()):
        settings = read_settings(document, Scope({}, {}), f"{VIEWS}.")
        data = _merge_settings(data, nest_settings(settings.values))
        places |= {key: document.where(key) for key in document.lines} | settings.places
        if is_file_name(reference):
            own_keys.update(settings.values)
    return Views(data, places, own_keys)


def _merge_settings(inherited: Any, own: Any) -> Any:
    if not (isinstance(inherited, dict) and isinstance(own, dict)):
        return own
    return inherited | {name: _merge_settings(inherited.get(name), value) for name, value in own.items()}


def resolve_pretraining_views(config: LayeredConfig) -> None:
    """Replace the name of a file, as in `views: byol`, by the settings in the file, so that the spec contains them."""
    name = config.get("data.views") if config.has("data.views") else None
    if isinstance(name, list):
        presets = ", ".join(experiment_file_names("views"))
        raise config.error("data.views", f"must be one preset, or a YAML or Python file; the presets are {presets}")
    if not isinstance(name, str):
        return
    if name.endswith(".py"):
        views = ViewPair(first=NO_AUGMENTATION, second=NO_AUGMENTATION, transform=read_transform(Path(name)))
        config.set("data.views", to_json_value(asdict(views)), config.where("data.views"))
        return
    _insert_views(config, "data.views", read_views(name, config.where("data.views")))
    if not config.has("data.views.further"):  # so that a later change can set it
        config.add("data.views.further", {})


def adopt_transform(config: LayeredConfig, layers: Iterable[Collection[str]]) -> None:
    """Use the MEAN and STD of a custom transform, and reject the settings that the transform replaces.

    `layers` holds the keys of each layer, last layer first. Like a preset, a transform silently replaces the
    augmentations of earlier layers.
    """
    if not config.has("data.views.transform.sha256"):
        return
    declared = {f"data.{name}": config.get(f"data.views.transform.{name}") for name in ("mean", "std")}
    for keys in layers:
        for key in keys:
            if key in declared and config.get(key) != declared[key]:
                raise config.error(key, "differs from MEAN and STD in the transform's file; declare them only there")
            if key != "data.views" and is_within(key, "data.views"):
                raise config.error(key, "applies only to built-in augmentations; change the transform's file instead")
        if "data.views" in keys:
            break
    for key, value in declared.items():
        config.set(key, value, config.where("data.views"))


def resolve_evaluation_view(config: LayeredConfig) -> None:
    """Replace a name such as `byol.first` by the settings under `first` in the file experiments/views/byol.yaml."""
    text = config.get("data.view") if config.has("data.view") else None
    if not isinstance(text, str):
        return
    if text.endswith(".py"):
        raise config.error("data.view", "takes a preset such as byol.first; a Python file works only for pretraining")
    name, part = text.rsplit(".", 1) if "." in text else (text, "")
    views = read_views(name, config.where("data.view"))
    if part not in views.data:
        raise config.error("data.view", f"must be {name}.first or {name}.second, not '{text}'")
    _insert_views(config, "data.view", views, part)


def list_view_crop(config: LayeredConfig, changes: Layer) -> Layer:
    """Return the crop and flip of an evaluation's view as evaluation settings, unless `changes` sets them.

    A crop or flip that the view merely inherits from BYOL's views does not override the evaluation's value.
    """
    if not (config.has(EVALUATION_VIEW) and any(is_within(key, EVALUATION_VIEW) for key in changes)):
        return {}
    try:
        view = from_dict(ViewSpec, config.get(EVALUATION_VIEW))
    except StructureError:  # there is no view, or validation reports the error later
        return {}
    byol = from_dict(ViewSpec, read_views("byol").data["first"])
    values = {}
    for name in ("crop_scale", "flip_prob"):
        key = f"{EVALUATION_VIEW}.{name}"
        is_chosen = key in changes or key in config.literal or getattr(view, name) != getattr(byol, name)
        if is_chosen and f"data.{name}" not in changes:
            values[f"data.{name}"] = Stated(to_json_value(getattr(view, name)), config.where(key))
    return values


def _insert_views(config: LayeredConfig, key: str, views: Views, part: str = "") -> None:
    """Replace the value of a key by the content of a views file, or by one of its views."""
    config.set(key, views.data[part] if part else views.data, views.places.get(part, views.places[""]))
    prefix = f"{part}." if part else ""
    keys = {child: f"{key}.{child.removeprefix(prefix)}" for child in views.places if child.startswith(prefix)}
    config.note_places({keys[child]: views.places[child] for child in keys})
    config.literal |= {keys[child] for child in views.own_keys & keys.keys()}
