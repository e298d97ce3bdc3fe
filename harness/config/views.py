"""Read the augmentations in experiments/views, and insert them where a setting names them."""

from __future__ import annotations

from harness.config.experiment_files import named_file
from harness.config.layered_config import Layers
from harness.core.errors import ConfigError


def with_views(layers: Layers) -> Layers:
    """Replace the name of a file, as in `views: byol`, by the settings in the file, so that the spec contains them."""
    if layers.has("data.views") and isinstance(name := layers.get("data.views"), str):
        layers.include("data.views", named_file("views", name, layers.where("data.views")))
    return layers


def with_view(layers: Layers) -> Layers:
    """Replace a name such as `byol.first` by the settings under `first` in the file experiments/views/byol.yaml."""
    if isinstance(told := layers.get("data.view"), str):
        where = layers.where("data.view")
        name, _, part = told.partition(".")
        document = named_file("views", name, where)
        if part not in document.data:
            raise ConfigError(f"{where}: data.view: must be {name}.first or {name}.second, not '{told}'")
        layers.include("data.view", document, part)
    return layers
