"""Add the settings that a file does not state: default values, and the properties of the dataset."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from functools import cache
from typing import Any, get_type_hints

from harness.config.layered_config import LayeredConfig
from harness.config.site_settings import data_folder
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.datasets import DATASETS, register_own_datasets


def with_defaults(layers: LayeredConfig, cls: type) -> LayeredConfig:
    """Add default values for all optional settings that a file leaves out, so that cells can change these settings."""
    for key, value in _default_values(cls).items():
        section = key.rpartition(".")[0]
        there = not section or (layers.has(section) and isinstance(layers.get(section), dict))
        if there and not layers.has(key):
            layers.add(key, value)
    return layers


@cache
def _default_values(cls: type) -> dict[str, Any]:
    """Return the default values of all optional settings in a dataclass, by dotted key."""
    knobs: dict[str, Any] = {}
    hints = get_type_hints(cls)
    for field in fields(cls):
        if is_dataclass(hint := hints[field.name]) and isinstance(hint, type):
            knobs |= {f"{field.name}.{key}": value for key, value in _default_values(hint).items()}
        elif "neutral" in field.metadata:
            knobs[field.name] = field.metadata["neutral"]
    return knobs


def with_derived_settings(layers: LayeredConfig, added: Mapping[str, Any]) -> LayeredConfig:
    """Return a copy of `layers` that also contains the values in `added` and the properties of the dataset."""
    layers = layers.copy()
    for key, value in added.items():
        layers.add(key, value)
    if layers.has("data.dataset"):  # if no dataset is named, the later check of all settings reports this
        name = layers.get("data.dataset")
        if isinstance(name, str) and name not in DATASETS:
            register_own_datasets(data_folder())
        if not isinstance(name, str) or name not in DATASETS:
            problem = unknown_name_message(name, DATASETS, "dataset")
            raise ConfigError(f"{layers.where('data.dataset')}: data.dataset: {problem}")
        for fact, value in DATASETS[name].identity().items():
            layers.add(f"data.{fact}", value)
    return layers
