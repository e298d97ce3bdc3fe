"""Apply the recipe in the file of an own method to a cell, and convert it to the scale of a profile."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from harness.config.cells import SettingChange
from harness.config.layered_config import LayeredConfig
from harness.config.profile import SettingConversion, convert_value
from harness.specs.own_method import METHOD_RECIPE_KEY

Conversions = Mapping[str, Sequence[tuple[SettingConversion, str]]]  # the rules of each setting, with file and line


def unpack_method_recipe(changes: Mapping[str, SettingChange]) -> dict[str, SettingChange]:
    """Return the changes of a cell, preceded by those of its method's recipe that none of them replaces."""
    others = {key: change for key, change in changes.items() if key != METHOD_RECIPE_KEY}
    if METHOD_RECIPE_KEY not in changes:
        return others
    recipe = changes[METHOD_RECIPE_KEY].value
    return {
        key: SettingChange(value, recipe["where"], is_of_method=True)
        for key, value in recipe["set"].items()
        if not any(f"{key}.".startswith(f"{other}.") for other in others)
    } | others


def adapt_conversions(
    conversions: Conversions, changes: Mapping[str, SettingChange], base: LayeredConfig
) -> Conversions:
    """Return a profile's rules for a cell with a method's recipe, because they were written for the recipe `base`.

    The rate and decay of another optimizer are not converted. Epochs and batches are at most those that `base` gets,
    and are otherwise kept. A number that a table of the profile lacks is converted like the nearest one that it has.
    """
    adapted = dict(conversions)
    recipe = {key: change.value for key, change in changes.items() if change.is_of_method}
    optimizer = changes.get("optimizer.name")
    if recipe and optimizer is not None and optimizer.value != base.get("optimizer.name"):
        adapted = {key: rules for key, rules in adapted.items() if not key.startswith("optimizer.")}
    for key in recipe.keys() & adapted.keys():
        adapted[key] = [
            (_adapt_rule(rule, key, recipe[key], base, where), f"{changes[key].where}, converted by {where}")
            for rule, where in adapted[key]
        ]
    return adapted


def _adapt_rule(rule: SettingConversion, key: str, value: object, base: LayeredConfig, where: str) -> SettingConversion:
    if key.startswith("schedule.") and isinstance(value, int):
        most = convert_value(base.get(key), base.get(key), rule, f"{where}: {key}")
        return SettingConversion(value=min(value, most), when=rule.when)
    known = [entry for entry in rule.table or () if isinstance(entry, int) and entry > 0]
    if rule.table is None or not known:
        return rule
    numbers = [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, int) and one > 0]
    nearest = {one: min((abs(math.log(entry / one)), entry) for entry in known)[1] for one in numbers}
    return replace(rule, table=rule.table | {one: rule.table[entry] for one, entry in nearest.items()})
