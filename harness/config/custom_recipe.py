"""Adapt the rules of a profile to a person's recipe, from a YAML file or from the file of a method."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from harness.config.cells import Layer
from harness.config.experiment_files import is_file_name
from harness.config.layered_config import LayeredConfig
from harness.config.profile import LENGTH_RULES, Rule, Rules, SettingConversion, convert_value

_LENGTHS = ("schedule.epochs", "schedule.warmup_epochs")
_OPTIMIZER = "optimizer.name"


def adapt_rules(rules: Rules, own: Layer, named: Layer, stated: LayeredConfig, base: LayeredConfig, name: str) -> Rules:
    """Return a profile's rules, which were written for our recipe `base`, for another recipe.

    Epochs and batches are at most those that `base` gets, and are otherwise kept. A number that a table of the profile
    lacks is converted like the nearest one that it has.

    Args:
        rules: the rules for `base`.
        own: the values in which the other recipe differs from `base`.
        named: all values that replace those of `base`, also a cell's and typed ones.
        stated: the resulting settings at the paper's scale.
        base: the recipe that the other one extends.
        name: that of `base`; if it is a person's file too, the rules were written for LARS.

    """
    adapted = dict(rules)
    is_custom = is_file_name(name)
    usual_optimizer = "lars" if is_custom else _read_optimizer(base)
    optimizer = _read_optimizer(stated)
    final_optimizer = named[_OPTIMIZER].value if _OPTIMIZER in named else optimizer
    if usual_optimizer not in (optimizer, final_optimizer):
        adapted = _adapt_to_optimizer(adapted, final_optimizer)
    for key, of_key in adapted.items():
        if (is_custom or key in _LENGTHS) and base.has(key) and stated.has(key):
            values = [base.get(key), stated.get(key)]
            adapted[key] = [Rule(_complete_table(conversion, key, values), where) for conversion, where in of_key]
    for key in own.keys() & adapted.keys():
        adapted[key] = [
            Rule(_adapt_rule(conversion, key, own[key].value, base, where), f"{own[key].where}, converted by {where}")
            for conversion, where in adapted[key]
        ]
    return adapted


def _read_optimizer(settings: LayeredConfig) -> object:
    return settings.get(_OPTIMIZER) if settings.has(_OPTIMIZER) else "lars"


def _adapt_to_optimizer(rules: Rules, optimizer: object) -> Rules:
    """Drop the rules that were written for another optimizer; without a trust, the rate gives the profile's travel."""
    adapted = {key: of_key for key, of_key in rules.items() if not key.startswith("optimizer.")}
    travels = [rule for rule in rules.get(LENGTH_RULES["travel"], []) if rule.conversion.travel]
    if travels and optimizer != "lars":
        adapted["optimizer.base_lr"] = travels
    return adapted


def adapt_probe_rules(rules: Rules, probe: Layer) -> Rules:
    """Return a profile's rules for a linear probe in which a method has changed the values `probe`."""
    adapted = dict(rules)
    for key in probe.keys() & rules.keys():
        adapted[key] = [Rule(_adapt_probe_rule(rule, key, probe[key].value), where) for rule, where in rules[key]]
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
