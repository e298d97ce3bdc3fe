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


def with_defaults(config: LayeredConfig, cls: type) -> LayeredConfig:
    """Add default values for all optional settings that a file leaves out, so that cells can change these settings."""
    for key, value in _default_values(cls).items():
        section = key.rpartition(".")[0]
        has_section = not section or (config.has(section) and isinstance(config.get(section), dict))
        if has_section and not config.has(key):
            config.add(key, value)
    return config


@cache
def _default_values(cls: type) -> dict[str, Any]:
    """Return the default values of all optional settings in a dataclass, by dotted key."""
    defaults: dict[str, Any] = {}
    hints = get_type_hints(cls)
    for field in fields(cls):
        if is_dataclass(hint := hints[field.name]) and isinstance(hint, type):
            defaults |= {f"{field.name}.{key}": value for key, value in _default_values(hint).items()}
        elif "neutral" in field.metadata:
            defaults[field.name] = field.metadata["neutral"]
    return defaults


def with_derived_settings(config: LayeredConfig, placeholders: Mapping[str, Any]) -> LayeredConfig:
    """Return a copy of `config` that also contains the values in `placeholders` and the properties of the dataset."""
    config = config.copy()
    for key, value in placeholders.items():
        config.add(key, value)
    if config.has("data.dataset"):  # if no dataset is named, the later check of all settings reports this
        name = config.get("data.dataset")
        if isinstance(name, str) and name not in DATASETS:
            register_own_datasets(data_folder())
        if not isinstance(name, str) or name not in DATASETS:
            problem = unknown_name_message(name, DATASETS, "dataset")
            raise ConfigError(f"{config.where('data.dataset')}: data.dataset: {problem}")
        for fact, value in DATASETS[name].spec_fields().items():
            config.add(f"data.{fact}", value)
    return config
