"""Translate the names that settings had in version 0.4, which saved experiments, jobs and results files still use.

The fields declare their old names with `renamed`; this module applies them to dotted names.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from harness.core.from_dict import renamed_fields
from harness.specs.pretraining import OptimizerSpec, ScheduleSpec
from harness.specs.views import ViewSpec

# for each prefix of a dotted name, maps the old last part to the current last part
RENAMED = {
    "optimizer.": renamed_fields(OptimizerSpec),
    "schedule.": renamed_fields(ScheduleSpec),
    "data.views.": renamed_fields(ViewSpec),
    "evaluate.": renamed_fields(ViewSpec) | {"batch": "batch_size"},
    "linear.": {"batch": "batch_size"},  # in the recipe of a custom method
}


def update_name(name: str) -> str:
    """Return the current name of a setting such as `optimizer.trust`; any other text is returned unchanged."""
    section, _, last = name.rpartition(".")
    for prefix, renamed in RENAMED.items():
        if name.startswith(prefix) and last in renamed:
            return f"{section}.{renamed[last]}"
    return name


def find_first_name(name: str) -> str:
    """Return the name that a setting had in version 0.4; any other text is returned unchanged."""
    section, _, _ = name.rpartition(".")
    for renamed in RENAMED.values():
        for old in renamed:
            if update_name(f"{section}.{old}") == name:
                return f"{section}.{old}"
    return name


def update_keys(value: Any, prefix: str = "") -> Any:
    """Return nested values with the current names as keys; `prefix` names their section, as in `optimizer.`."""
    if isinstance(value, list | tuple):
        return [update_keys(item, prefix) for item in value]
    if not isinstance(value, Mapping):
        return value
    updated = {}
    for key, item in value.items():
        name = update_name(f"{prefix}{key}").removeprefix(prefix)
        is_renamed = name != str(key) and name not in value  # giving both names is rejected later
        updated[name if is_renamed else key] = update_keys(item, f"{prefix}{name}.")
    return updated
