"""Read profiles, and scale the paper's settings down to a profile's compute budget.

A profile's rules are written for the built-in recipes. `adapt_rules` adapts them to a method's or a cell's changes.
"""

from __future__ import annotations

import math
import os
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, make_dataclass, replace
from functools import cache
from typing import Any, NamedTuple

from harness.config.cells import Layer
from harness.config.layered_config import LayeredConfig
from harness.config.names import experiment_file_names, is_file_name, read_experiment_file, read_with_bases
from harness.config.setting_names import EVALUATION_PREFIX, Scope, resolve_name, split_views
from harness.config.yaml_document import YamlDocument, document_to_dataclass
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words
from harness.specs.datasets import SYNTHETIC_SUFFIX, is_public, list_public_datasets
from harness.specs.kinds import find_kinds
from harness.specs.pretraining_checks import ENCODER_NAMES

PRECISION_VARIABLE = "HARNESS_PRECISION"
EVERY_NAME = ".*."  # wildcard in a rule's key, which matches each entry of a (possibly empty) mapping
# the rules that depend on the training length, and the setting that each rule scales
LENGTH_RULES = {"travel": "optimizer.trust_coefficient", "horizon": "objective.tau_base"}
SELECTABLE_PRECISIONS = ("bfloat16", "float16", "float32")
_LENGTHS = ("schedule.epochs", "schedule.warmup_epochs")
_OPTIMIZER = "optimizer.name"
_DATASET = "data.dataset"
_IMAGE_SIZE = "data.image_size"
_METHOD = "objective.method.name"


@dataclass(frozen=True, kw_only=True)
class SettingConversion:
    """How a profile scales down one setting.

    Exactly one attribute besides `floor` and `when` is set. If the setting is a list, `value` replaces the whole list,
    and all other conversions apply to each element of the list.

    Attributes:
        value: the new value, which is the same for every cell.
        table: a new value for each old value; an old value without an entry is an error.
        relative: the new value is this number times the ratio between the cell's value and the recipe's value; 0 stays
            0.
        factor: the new value is this number times the cell's value.
        floor: the smallest new value that `factor` can give. With `floor`, the new value is rounded to a whole number.
        complement: the new value is 1 - (this number) * (1 - the cell's value); used for the decay rate of the target
            network's exponential moving average (EMA). 0 stays 0.
        travel, horizon: scale the LARS trust coefficient (or another optimizer's learning rate) and the EMA decay rate
            with the number of steps. training_length.py defines both terms.
        when: the conversion applies only to cells with these values at the paper's scale. Other cells use the next
            conversion of the same setting, or keep the paper's value if there is none.

    """

    value: Any = None
    table: dict[Any, Any] | None = None
    relative: float | None = None
    factor: float | None = None
    floor: int | None = None
    complement: float | None = None
    travel: float | None = None
    horizon: float | None = None
    when: dict[str, Any] = field(default_factory=dict)

    @property
    def follows_length(self) -> bool:
        """Return whether this conversion needs the final number of steps, and must therefore be applied last."""
        return bool(self.travel or self.horizon)

    def applies_to(self, settings: LayeredConfig) -> bool:
        return all(settings.get(name) == wanted for name, wanted in self.when.items())


class Rule(NamedTuple):
    """A conversion, with the file and line that define it."""

    conversion: SettingConversion
    where: str


Conversions = dict[str, SettingConversion]  # by the dotted key of a setting
Rules = dict[str, list[Rule]]  # by dotted key; the first matching rule is used


@dataclass(frozen=True, kw_only=True)
class ProfileFile:
    """The content of experiments/profiles/<name>.yaml, which defines the scale at which recipes are run.

    A profile may also have a section of rules for pretraining and for each kind of evaluation. These sections take
    precedence over `datasets`, `image_size` and `precision`, which apply to all kinds of run.

    Attributes:
        machine: the machine in experiments/machines.yaml for which costs are estimated.
        extends: a base profile, whose rules apply to the settings that this profile does not cover.
        datasets: maps public datasets to their replacements.
        synthetic_datasets: whether all other public datasets are replaced by synthetic datasets, including in Table 10.
        image_size: the pretraining image size in pixels, and the upper limit for evaluations with a fixed image size.
        precision: the precision of every run that has a `precision` setting.
        own: rules for a single recipe or evaluation, by name. They take precedence over general rules.
        methods: rules for a custom method, by class or function name. Settings that the method lacks are skipped.
        seeds: the default number of seeds for built-in tables; None for as many as in the paper.
        tuned_on: the tables on whose results the hyperparameters were tuned. Empty if they are untuned; None if they
            come from the paper or were tuned on validation images.
        notes: a note to print below each of these tables, unless the user has modified the table.

    """

    profile: str
    description: str
    machine: str
    extends: str | None = None
    datasets: dict[str, str] = field(default_factory=dict)
    synthetic_datasets: bool = False
    image_size: int | None = None
    precision: str | None = None
    own: dict[str, dict[str, SettingConversion]] = field(default_factory=dict)
    methods: dict[str, dict[str, SettingConversion]] = field(default_factory=dict)
    untrained: bool = False  # whether to evaluate the untrained encoder too, for the notes on each table
    seeds: int | None = None
    tuned_on: tuple[str, ...] | None = None
    notes: dict[str, str] = field(default_factory=dict)

    def section(self, kind: str) -> dict[str, SettingConversion]:
        """Return the profile's rules for a kind of run, by dotted key."""
        conversions: dict[str, SettingConversion] = getattr(self, kind)
        return conversions

    def replace_common_settings(self, kind: str, stated: LayeredConfig) -> Iterator[tuple[str, Any, str]]:
        """Yield (setting, new value, profile key) for the rules that apply to all kinds of run."""
        dataset = str(stated.get(_DATASET)) if stated.has(_DATASET) else ""
        if dataset in self.datasets:
            yield _DATASET, self.datasets[dataset], f"datasets.{dataset}"
        elif self.synthetic_datasets and is_public(dataset + SYNTHETIC_SUFFIX):
            yield _DATASET, dataset + SYNTHETIC_SUFFIX, "synthetic_datasets"
        size = stated.get(_IMAGE_SIZE) if stated.has(_IMAGE_SIZE) else None
        if self.image_size and isinstance(size, int):
            yield _IMAGE_SIZE, self.image_size if kind == "pretrain" else min(size, self.image_size), "image_size"
        if self.precision and stated.has("precision"):
            yield "precision", self.precision, "precision"


@dataclass(frozen=True)
class Profile:
    """The rules of a profile and of the profiles that it extends, in order of precedence.

    Attributes:
        is_chosen: False for `PAPER_SCALE`, which also ignores HARNESS_PRECISION.
        only: restricts the profile to one setting; empty for all settings.

    """

    files: tuple[tuple[ProfileFile, YamlDocument], ...] = ()
    is_chosen: bool = True
    only: str = ""

    @classmethod
    def read(cls, name: str) -> Profile:
        if is_file_name(name):  # the profile's name is also used for the output folder
            raise ConfigError(
                f"the profile {name} is a path", "put the file into experiments/profiles, and give its name"
            )
        documents = read_with_bases("profiles", name).values()
        return cls(tuple(map(_parse_profile, documents)))

    def select(self, key: str) -> Profile:
        return replace(self, only=key)

    def list_rules(self, kind: str, name: str, stated: LayeredConfig) -> Rules:
        """Return the rules for a recipe or an evaluation. Within each file, more specific rules come first."""
        rules: Rules = defaultdict(list)
        method = stated.get(_METHOD) if stated.has(_METHOD) else ""
        for file, document in self.files:
            for key, conversion in file.methods.get(method, {}).items():
                if stated.has(key):  # a user's method with the same name may have different settings
                    rules[key].append(Rule(conversion, document.where(f"methods.{method}.{key}")))
            sections = {f"own.{name}": file.own.get(name, {}), kind: file.section(kind)}
            for section, conversions in sections.items():
                for key, conversion in conversions.items():
                    rules[key].append(Rule(conversion, document.where(f"{section}.{key}")))
            for key, value, place in file.replace_common_settings(kind, stated):
                rules[key].append(Rule(SettingConversion(value=value), document.where(place)))
        return {key: found for key, found in rules.items() if self.only in ("", key)}


PAPER_SCALE = Profile(is_chosen=False)


def read_profile(name: str) -> tuple[ProfileFile, YamlDocument]:
    """Read a profile, without the profiles that it extends."""
    return _parse_profile(read_experiment_file("profiles", name))


def _parse_profile(document: YamlDocument) -> tuple[ProfileFile, YamlDocument]:
    """Return the profile with full setting names, and its document with line numbers for these names."""
    kinds = ("pretrain", *find_kinds())
    profile = document_to_dataclass(_profile_class(kinds), document)
    for dataset in profile.datasets:
        if not is_public(dataset):
            problem = unknown_name_message(dataset, list_public_datasets(), "public dataset")
            raise document.error(f"datasets.{dataset}", problem)
    lines = dict(document.lines)

    def read(section: str, conversions: Conversions, scope: Scope) -> Conversions:
        resolved = {}
        for key, word in _name_settings(conversions, scope, document, section).items():
            conversion = conversions[word]
            if problem := _find_mistake(conversion, key):
                raise document.error(f"{section}.{word}", problem)
            conditions = _name_settings(conversion.when, scope, document, f"{section}.{word}.when")
            resolved[key] = replace(conversion, when={name: conversion.when[one] for name, one in conditions.items()})
            lines[f"{section}.{key}"] = document.lines[f"{section}.{word}"]
        return resolved

    sections: dict[str, Any] = {kind: read(kind, profile.section(kind), Scope({}, {}, kinds=[kind])) for kind in kinds}
    own = {name: read(f"own.{name}", rules, _find_scope(name, document)) for name, rules in profile.own.items()}
    methods = {name: read(f"methods.{name}", rules, Scope({}, {})) for name, rules in profile.methods.items()}
    return replace(profile, own=own, methods=methods, **sections), replace(document, lines=lines)


def _name_settings(words: Iterable[str], scope: Scope, profile: YamlDocument, section: str) -> dict[str, str]:
    """Map the full name of each setting in a profile section to its spelling in the file."""
    prefix = EVALUATION_PREFIX if scope.evaluation_names else ""
    names = {resolve_name(prefix + word, scope, profile.where(f"{section}.{word}")): word for word in words}
    return split_views({name.removeprefix(prefix): word for name, word in names.items()})


def _find_scope(name: str, profile: YamlDocument) -> Scope:
    """Return the scope of the recipe or evaluation that a profile names under `own`."""
    recipes = experiment_file_names("recipes")
    if name in recipes:
        return Scope({}, {})
    evaluations = experiment_file_names("evaluations")
    if name in evaluations:
        return Scope({}, {name: profile.where(f"own.{name}")})
    raise profile.error(f"own.{name}", unknown_name_message(name, [*recipes, *evaluations], "recipe or evaluation"))


def _find_mistake(conversion: SettingConversion, key: str) -> str:
    """Return why a rule is invalid, or an empty string if it is valid."""
    options = [option.name for option in fields(conversion) if option.name not in ("floor", "when")]
    given = [name for name in options if getattr(conversion, name) is not None]
    if len(given) != 1 or (conversion.floor is not None and given != ["factor"]):
        return f"give exactly one of {join_words(options)}; floor requires factor"
    (option,) = given
    if option in LENGTH_RULES and (key != LENGTH_RULES[option] or getattr(conversion, option) <= 0):
        return f"{option} must be above 0, and applies only to {LENGTH_RULES[option]}"
    return ""


@cache
def _profile_class(kinds: tuple[str, ...]) -> type[ProfileFile]:
    """Return a dataclass that describes a profile with a section for each of the given kinds of run."""
    sections: list[Any] = [(kind, dict[str, SettingConversion], field(default_factory=dict)) for kind in kinds]
    return make_dataclass("Profile", sections, bases=(ProfileFile,), frozen=True, kw_only=True)


def choose_rules(rules: Rules, stated: LayeredConfig, noun: str) -> dict[str, Rule]:
    """Return the first matching rule for each setting that the profile scales.

    Args:
        rules: the profile's rules. A key with a wildcard may match several settings.
        stated: a recipe or an evaluation at the paper's scale, with the changes of a cell.
        noun: `recipe` or `evaluation`, for error messages.

    """
    chosen = {}
    for pattern, candidates in rules.items():
        for conversion, where in candidates:
            needed = [*conversion.when] if EVERY_NAME in pattern else [pattern, *conversion.when]
            for key in needed:
                if not stated.has(key):
                    raise ConfigError(f"{where}: {key}: the {noun} has no such key", stated.suggest(key))
        applying = [rule for rule in candidates if rule.conversion.applies_to(stated)]
        keys = _keys_for_every_name(stated, pattern) if EVERY_NAME in pattern else [pattern]
        for key in keys:
            if applying and key not in stated.literal and not _is_of_user(key, stated.get(key)):
                chosen[key] = applying[0]
    return chosen


def convert_settings(stated: LayeredConfig, base: LayeredConfig, rules: Mapping[str, Rule]) -> LayeredConfig:
    """Return the scaled-down settings. Rules that depend on the training length are applied later."""
    converted = stated.copy()
    for key, (conversion, where) in rules.items():
        value = stated.get(key)
        if conversion.follows_length or (value is None and conversion.value is None):
            continue
        usual = base.get(key) if base.has(key) else None
        converted.set(key, _convert_value(value, usual, conversion, f"{where}: {key}"), where)
    return converted


def _is_of_user(key: str, value: Any) -> bool:
    """Return whether a value is a custom dataset or backbone, which profiles never replace."""
    if key == _DATASET:
        return isinstance(value, str) and not is_public(value)
    return key == "model.encoder" and value not in ENCODER_NAMES


def _keys_for_every_name(config: LayeredConfig, pattern: str) -> list[str]:
    """Return the keys of `config` that a key such as `data.views.further.*.flip_prob` matches."""
    section, _, setting = pattern.partition(EVERY_NAME)
    if not (config.has(section) and isinstance(config.get(section), Mapping)):
        return []
    keys = [f"{section}.{name}.{setting}" for name in config.get(section)]
    return [key for key in keys if config.has(key)]


def apply_chosen_precision(config: LayeredConfig) -> None:
    """Replace bfloat16 by the precision that HARNESS_PRECISION names; runs that need more bits keep their precision."""
    chosen = os.environ.get(PRECISION_VARIABLE)
    if not chosen:  # `make` passes an empty string for unset variables
        return
    if chosen not in SELECTABLE_PRECISIONS:
        raise ConfigError(f"{PRECISION_VARIABLE}={chosen}: must be one of {', '.join(SELECTABLE_PRECISIONS)}")
    if config.has("precision") and config.get("precision") == "bfloat16":
        config.set("precision", chosen, PRECISION_VARIABLE)


def _convert_value(value: Any, baseline: Any, conversion: SettingConversion, where: str) -> Any:
    """Convert a cell's value to the profile's scale; `baseline` is the recipe's value without the cell's changes."""
    if conversion.value is not None:
        return conversion.value
    if isinstance(value, list):
        return [_convert_value(item, None, conversion, where) for item in value]
    if conversion.table is not None:
        if not isinstance(value, Hashable) or value not in conversion.table:
            raise ConfigError(f"{where}: `table` has no entry for {value!r}")
        return conversion.table[value]
    if not isinstance(value, int | float):
        raise ConfigError(f"{where}: {value!r} is not a number; use value or table")
    if conversion.relative is not None:
        if value and not baseline:
            raise ConfigError(f"{where}: relative requires a recipe value that is not {baseline!r}")
        # if the recipe's value is 0, the cell's value is 0 too, and stays 0
        return conversion.relative * float(value) / float(baseline or 1)
    if conversion.factor is not None:
        scaled = float(f"{value * conversion.factor:.15g}")  # 0.3 * 1.5 must give the same run as 0.45
        return max(round(scaled), conversion.floor) if conversion.floor is not None else scaled
    assert conversion.complement is not None, "_parse_profile rejects conversions that say nothing about the new value"
    return round(1 - (1 - value) * conversion.complement, 12) if value else value  # 0 means no EMA


def adapt_rules(rules: Rules, own: Layer, named: Layer, stated: LayeredConfig, base: LayeredConfig, name: str) -> Rules:
    """Adapt a profile's rules, which were written for the built-in recipe `base`, to a derived recipe.

    Epochs and batch sizes are capped at the scaled-down values of `base`. A number that is missing from a rule's
    `table` is scaled like the nearest entry.

    Args:
        rules: the rules for `base`.
        own: the values in which the derived recipe differs from `base`.
        named: all values that replace values of `base`, including the cell's values and the overrides.
        stated: the resulting settings at the paper's scale.
        base: the recipe that the derived recipe extends.
        name: the name of `base`. It is a path only in experiments from version 0.4, where the rules for LARS apply.

    """
    adapted = dict(rules)
    is_custom = is_file_name(name)
    usual_optimizer = "lars" if is_custom else _read_optimizer(base)
    optimizer = _read_optimizer(stated)
    final_optimizer = named[_OPTIMIZER].value if _OPTIMIZER in named else optimizer
    if usual_optimizer not in (optimizer, final_optimizer):
        adapted = _adapt_to_optimizer(adapted, final_optimizer)
    for key, key_rules in adapted.items():
        if (is_custom or key in _LENGTHS) and base.has(key) and stated.has(key):
            values = [base.get(key), stated.get(key)]
            adapted[key] = [Rule(_complete_table(conversion, key, values), where) for conversion, where in key_rules]
    for key in own.keys() & adapted.keys():
        fitted = []
        for conversion, where in adapted[key]:
            origin = f"{own[key].where}, converted by {where}"
            fitted.append(Rule(_adapt_rule(conversion, key, own[key].value, base, where), origin))
        adapted[key] = fitted
    return adapted


def _read_optimizer(settings: LayeredConfig) -> object:
    return settings.get(_OPTIMIZER) if settings.has(_OPTIMIZER) else "lars"


def _adapt_to_optimizer(rules: Rules, optimizer: object) -> Rules:
    """Drop the rules for a different optimizer. Without LARS, the `travel` rule scales the learning rate."""
    adapted = {key: key_rules for key, key_rules in rules.items() if not key.startswith("optimizer.")}
    travels = [rule for rule in rules.get(LENGTH_RULES["travel"], []) if rule.conversion.travel]
    if travels and optimizer != "lars":
        adapted["optimizer.base_lr"] = travels
    return adapted


def adapt_probe_rules(rules: Rules, probe: Layer) -> Rules:
    """Adapt a profile's rules to a linear probe whose values `probe` were set by a method."""
    adapted = dict(rules)
    for key in probe.keys() & rules.keys():
        adapted[key] = [Rule(_adapt_probe_rule(rule, key, probe[key].value), where) for rule, where in rules[key]]
    return adapted


def _adapt_probe_rule(rule: SettingConversion, key: str, value: Any) -> SettingConversion:
    """Return a rule that keeps a method's smaller batch size, and its learning rates outside the profile's range."""
    if rule.value and key == "learning_rates":
        beyond = [rate for rate in value if not min(rule.value) <= rate <= max(rule.value)]
        return replace(rule, value=[*rule.value, *beyond])
    if rule.value and key == "batch_size":
        return replace(rule, value=min(value, rule.value))
    return rule


def _adapt_rule(rule: SettingConversion, key: str, value: object, base: LayeredConfig, where: str) -> SettingConversion:
    if key.startswith("schedule.") and isinstance(value, int):
        most = _convert_value(base.get(key), base.get(key), rule, f"{where}: {key}")
        return SettingConversion(value=min(value, most), when=rule.when)
    return _complete_table(rule, key, [value])


def _complete_table(rule: SettingConversion, key: str, values: Sequence[object]) -> SettingConversion:
    """Extend a rule's table to `values`, using the nearest entry's value or, for epochs, its ratio."""
    if rule.table is None:
        return rule
    known = _list_positive_integers(list(rule.table))
    if not known:
        return rule
    added = {}
    for number in _list_positive_integers(values):
        _, nearest = min((abs(math.log(entry / number)), entry) for entry in known)
        if key in _LENGTHS:
            added[number] = math.ceil(number * rule.table[nearest] / nearest)
        else:
            added[number] = rule.table[nearest]
    return replace(rule, table=added | rule.table)


def _list_positive_integers(values: Sequence[object]) -> list[int]:
    """Return the positive whole numbers among the values, also those inside a list."""
    numbers = []
    for value in values:
        items = value if isinstance(value, list) else [value]
        numbers += [item for item in items if isinstance(item, int) and item > 0]
    return numbers
