"""Apply a user's recipe, from a YAML file or from the file of a method, and adapt a profile's rules to it."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.config.cells import DeclaredCell, SettingChange
from harness.config.experiment_files import FileKind, read_with_bases
from harness.config.layered_config import LayeredConfig
from harness.config.profile import SettingConversion, convert_value
from harness.config.yaml_document import YamlDocument
from harness.specs.custom_method import METHOD_RECIPE_KEY
from harness.specs.run_key import flatten_settings

Conversions = Mapping[str, Sequence[tuple[SettingConversion, str]]]  # the rules of each setting, with file and line
_LENGTHS = ("schedule.epochs", "schedule.warmup_epochs")
_BYOLS_PROBES = ("linear_imagenet", "linear_places365")  # any other evaluation is the same for all methods


def read_extended_file(kind: FileKind, name: str, where: str) -> tuple[str, YamlDocument, dict[str, SettingChange]]:
    """Return the name and content of the recipe or evaluation at the end of a file's `extends`, and what is changed."""
    *extending, base = read_with_bases(kind, name, where)
    changes = {
        key: SettingChange(value, document.where(key), "recipe")
        for document in reversed(extending)
        for key, value in flatten_settings(document.data)
        if key != "extends"
    }
    return extending[-1].data["extends"] if extending else name, base, changes


def unpack_method_recipe(changes: Mapping[str, SettingChange]) -> dict[str, SettingChange]:
    """Return the changes of a cell, preceded by those of its method's recipe that none of them replaces."""
    others = {key: change for key, change in changes.items() if key != METHOD_RECIPE_KEY}
    if METHOD_RECIPE_KEY not in changes:
        return others
    recipe = changes[METHOD_RECIPE_KEY].value
    return {
        key: SettingChange(value, recipe["where"], "recipe")
        for key, value in recipe["set"].items()
        if not any(f"{key}.".startswith(f"{other}.") for other in others)
    } | others


def unpack_method_probe(cell: DeclaredCell) -> dict[str, SettingChange]:
    """Return the changes that a cell's method makes to BYOL's linear probe, if the cell has this evaluation."""
    recipe = cell.recipe_changes.get(METHOD_RECIPE_KEY)
    if recipe is None or cell.untrained or cell.evaluation_name not in _BYOLS_PROBES:
        return {}
    return {key: SettingChange(value, recipe.value["where"], "probe") for key, value in recipe.value["probe"].items()}


def adapt_conversions(
    conversions: Conversions, changes: Mapping[str, SettingChange], base: LayeredConfig, is_custom: bool
) -> Conversions:
    """Return a profile's rules for a cell with a custom recipe, because they were written for the recipe `base`.

    The rate and decay of another optimizer are not converted. Epochs and batches are at most those that `base` gets,
    and are otherwise kept. A number that a table of the profile lacks is converted like the nearest one that it has.
    If `base` itself `is_custom`, the rules were written for LARS.
    """
    adapted = dict(conversions)
    recipe = {key: change.value for key, change in changes.items() if change.origin == "recipe"}
    optimizer = changes.get("optimizer.name")
    usual = base.get("optimizer.name") if base.has("optimizer.name") else "lars"
    if (recipe and optimizer is not None and optimizer.value != usual) or (is_custom and usual != "lars"):
        adapted = {key: rules for key, rules in adapted.items() if not key.startswith("optimizer.")}
    for key in [key for key in adapted if (is_custom or key in _LENGTHS) and base.has(key)]:
        values = [base.get(key), *([changes[key].value] if key in changes else [])]
        adapted[key] = [(_complete_table(rule, key, values), where) for rule, where in adapted[key]]
    for key in recipe.keys() & adapted.keys():
        adapted[key] = [
            (_adapt_rule(rule, key, recipe[key], base, where), f"{changes[key].where}, converted by {where}")
            for rule, where in adapted[key]
        ]
    for key in [key for key in adapted if key in changes and changes[key].origin == "probe"]:
        adapted[key] = [(_adapt_probe_rule(rule, key, changes[key].value), where) for rule, where in adapted[key]]
    return adapted


def _adapt_probe_rule(rule: SettingConversion, key: str, value: Any) -> SettingConversion:
    """Return a rule that keeps a method's smaller batch, and its learning rates beyond the ends of a profile's grid."""
    if rule.value and key == "learning_rates":
        beyond = [rate for rate in value if not min(rule.value) <= rate <= max(rule.value)]
        return replace(rule, value=[*rule.value, *beyond])
    return replace(rule, value=min(value, rule.value)) if rule.value and key == "batch" else rule


def _adapt_rule(rule: SettingConversion, key: str, value: object, base: LayeredConfig, where: str) -> SettingConversion:
    if key.startswith("schedule.") and isinstance(value, int):
        most = convert_value(base.get(key), base.get(key), rule, f"{where}: {key}")
        return SettingConversion(value=min(value, most), when=rule.when)
    return _complete_table(rule, key, [value])


def _complete_table(rule: SettingConversion, key: str, values: Sequence[object]) -> SettingConversion:
    """Return a rule whose table converts these numbers like the nearest that it has; epochs, by the same ratio."""
    known = [entry for entry in rule.table or () if isinstance(entry, int) and entry > 0]
    if rule.table is None or not known:
        return rule
    flat = (one for value in values for one in (value if isinstance(value, list) else [value]))
    numbers = [one for one in flat if isinstance(one, int) and one > 0]
    nearest = {one: min((abs(math.log(entry / one)), entry) for entry in known)[1] for one in numbers}
    added = {
        one: math.ceil(one * rule.table[entry] / entry) if key in _LENGTHS else rule.table[entry]
        for one, entry in nearest.items()
    }
    return replace(rule, table=added | rule.table)
