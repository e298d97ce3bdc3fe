"""Read profiles, which define the scale of the experiments, and convert the paper's settings to this scale.

A profile's rules are written for our recipes. `adapt_rules` fits them to the changes of a method or a cell.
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
from harness.core.from_dict import FIRST_NAME, unknown_name_message
from harness.core.text import join_words
from harness.specs.datasets import SYNTHETIC_SUFFIX, is_public, list_public_datasets
from harness.specs.kinds import find_kinds
from harness.specs.pretraining_checks import ENCODER_NAMES

PRECISION_VARIABLE = "HARNESS_PRECISION"
EVERY_NAME = ".*."  # in the key of a conversion, this stands for each entry of a mapping, which may have none
# each rule, and the setting that it converts
LENGTH_RULES = {"travel": "optimizer.trust_coefficient", "horizon": "objective.tau_base"}
SELECTABLE_PRECISIONS = ("bfloat16", "float16", "float32")
_LENGTHS = ("schedule.epochs", "schedule.warmup_epochs")
_OPTIMIZER = "optimizer.name"
_DATASET = "data.dataset"
_IMAGE_SIZE = "data.image_size"
_METHOD = "objective.method.name"


@dataclass(frozen=True, kw_only=True)
class SettingConversion:
    """How a profile converts one setting from the paper's scale to its own scale.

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
            network. 0 stays 0.
        travel, horizon: what LARS's trust (or the rate of another optimizer) and the decay rate of the target network
            must give, whatever the number of updates; see training_length.py.
        when: the values that a cell must have at the paper's scale, so that this conversion applies. For other cells,
            the next conversion of the same setting applies; if there is none, they keep the paper's value.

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
        """Return whether this conversion needs the final number of updates, and so comes last."""
        return bool(self.travel or self.horizon)

    def applies_to(self, settings: LayeredConfig) -> bool:
        return all(settings.get(name) == wanted for name, wanted in self.when.items())


class Rule(NamedTuple):
    """A conversion, with the file and line that state it."""

    conversion: SettingConversion
    where: str


Conversions = dict[str, SettingConversion]  # by the dotted key of a setting
Rules = dict[str, list[Rule]]  # by the dotted key of a setting; the first rule that applies converts it


@dataclass(frozen=True, kw_only=True)
class ProfileFile:
    """The content of experiments/profiles/<name>.yaml, which defines the scale at which recipes are executed.

    A profile may also have a section for pretraining and for each kind of evaluation, which says how other settings are
    converted. These sections take precedence over `datasets`, `image_size` and `precision`, which hold for all kinds.

    Attributes:
        machine: the machine in experiments/machines.yaml for which costs are estimated.
        extends: another profile, whose conversions apply to all settings that this profile does not convert.
        datasets: the datasets that replace public ones, by the names of these.
        synthetic_datasets: whether all other public datasets are replaced by small generated ones, also in Table 10.
        image_size: the side in pixels for pretraining, and the most for an evaluation that states a size of its own.
        precision: the precision of every run that has a choice.
        own: conversions for a single recipe or evaluation, by its name; they take precedence over general conversions.
        methods: the same for a custom method, by the name of its class or function, if it has these settings.
        seeds: how many seeds the papers' tables get unless `--seeds` is given; None for as many as in the paper.
        tuned_on: the tables by whose results the settings were chosen; empty if they are untuned, None if they
            are those of the paper or were chosen on validation images.
        notes: for some tables, what stands below them at this profile, unless a user has changed them.

    """

    profile: str
    description: str
    machine: str
    extends: str | None = None
    datasets: dict[str, str] = field(default_factory=dict)
    synthetic_datasets: bool = field(default=False, metadata={FIRST_NAME: "stand_ins"})
    image_size: int | None = None
    precision: str | None = None
    own: dict[str, dict[str, SettingConversion]] = field(default_factory=dict)
    methods: dict[str, dict[str, SettingConversion]] = field(default_factory=dict)
    untrained: bool = False  # whether to evaluate the untrained encoder too, for the notes on each table
    seeds: int | None = None
    tuned_on: tuple[str, ...] | None = None
    notes: dict[str, str] = field(default_factory=dict)

    def section(self, kind: str) -> dict[str, SettingConversion]:
        """Return how the profile converts the settings of a kind of run, by dotted key."""
        conversions: dict[str, SettingConversion] = getattr(self, kind)
        return conversions

    def replace_common_settings(self, kind: str, stated: LayeredConfig) -> Iterator[tuple[str, Any, str]]:
        """Yield the settings that are converted alike in all kinds of run: key, new value, and the key in this file."""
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
    """The rules of a profile, followed by those of the profiles that it extends.

    Attributes:
        is_chosen: False for the paper's own scale, to which not even HARNESS_PRECISION applies.
        only: the only setting that is converted; empty for all.

    """

    files: tuple[tuple[ProfileFile, YamlDocument], ...] = ()
    is_chosen: bool = True
    only: str = ""

    @classmethod
    def read(cls, name: str) -> Profile:
        if is_file_name(name):  # the name of a profile also names its folder of tables
            raise ConfigError(
                f"the profile {name} is a path", "put the file into experiments/profiles, and give its name"
            )
        documents = read_with_bases("profiles", name).values()
        return cls(tuple(map(_parse_profile, documents)))

    def select(self, key: str) -> Profile:
        return replace(self, only=key)

    def list_rules(self, kind: str, name: str, stated: LayeredConfig) -> Rules:
        """Return the rules for a recipe or an evaluation; in each file, the more special ones come first."""
        rules: Rules = defaultdict(list)
        method = stated.get(_METHOD) if stated.has(_METHOD) else ""
        for file, document in self.files:
            for key, conversion in file.methods.get(method, {}).items():
                if stated.has(key):  # a person's method of the same name may have other settings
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
    """Return a profile with the full names of its settings, and its file with the lines of these names."""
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
    """Return the word with which a section of a profile names each setting, by the setting's full name."""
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
    """Return what is wrong with the conversion of a setting; empty if nothing is."""
    options = [option.name for option in fields(conversion) if option.name not in ("floor", "when")]
    given = [name for name in options if getattr(conversion, name) is not None]
    if len(given) != 1 or (conversion.floor is not None and given != ["factor"]):
        return f"give exactly one of {join_words(options)}; floor requires factor"
    (option,) = given
    if option in LENGTH_RULES and (key != LENGTH_RULES[option] or getattr(conversion, option) <= 0):
        return f"{option} must be above 0, and converts only {LENGTH_RULES[option]}"
    return ""


@cache
def _profile_class(kinds: tuple[str, ...]) -> type[ProfileFile]:
    """Return a dataclass that describes a profile with a section for each of the given kinds of run."""
    sections: list[Any] = [(kind, dict[str, SettingConversion], field(default_factory=dict)) for kind in kinds]
    return make_dataclass("Profile", sections, bases=(ProfileFile,), frozen=True, kw_only=True)


def choose_rules(rules: Rules, stated: LayeredConfig, noun: str) -> dict[str, Rule]:
    """Return the first rule that applies to each setting that is to be converted.

    Args:
        rules: those of the profile; a key may stand for several settings.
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
    """Return the settings at the profile's scale, except those that follow the length of the training."""
    converted = stated.copy()
    for key, (conversion, where) in rules.items():
        value = stated.get(key)
        if conversion.follows_length or (value is None and conversion.value is None):
            continue
        usual = base.get(key) if base.has(key) else None
        converted.set(key, _convert_value(value, usual, conversion, f"{where}: {key}"), where)
    return converted


def _is_of_user(key: str, value: Any) -> bool:
    """Return whether a value is a dataset or a backbone of the user; profiles replace only those of the paper."""
    if key == _DATASET:
        return isinstance(value, str) and not is_public(value)
    return key == "model.encoder" and value not in ENCODER_NAMES


def _keys_for_every_name(config: LayeredConfig, pattern: str) -> list[str]:
    """Return the keys of `config` that a key such as `data.views.further.*.flip_prob` stands for."""
    section, _, setting = pattern.partition(EVERY_NAME)
    if not (config.has(section) and isinstance(config.get(section), Mapping)):
        return []
    keys = [f"{section}.{name}.{setting}" for name in config.get(section)]
    return [key for key in keys if config.has(key)]


def apply_chosen_precision(config: LayeredConfig) -> None:
    """Replace bfloat16 by the precision that HARNESS_PRECISION names; runs that need more bits keep their precision."""
    chosen = os.environ.get(PRECISION_VARIABLE)
    if not chosen:  # `make` passes an empty text for each variable that is not set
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
    return round(1 - (1 - value) * conversion.complement, 12) if value else value  # 0 is no moving average at all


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
        name: that of `base`. It is a user's file only in an experiment of version 0.4, where the rules for LARS apply.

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
    """Drop the rules that were written for another optimizer; without a trust, the rate gives the profile's travel."""
    adapted = {key: key_rules for key, key_rules in rules.items() if not key.startswith("optimizer.")}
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
    if rule.value and key == "batch_size":
        return replace(rule, value=min(value, rule.value))
    return rule


def _adapt_rule(rule: SettingConversion, key: str, value: object, base: LayeredConfig, where: str) -> SettingConversion:
    if key.startswith("schedule.") and isinstance(value, int):
        most = _convert_value(base.get(key), base.get(key), rule, f"{where}: {key}")
        return SettingConversion(value=min(value, most), when=rule.when)
    return _complete_table(rule, key, [value])


def _complete_table(rule: SettingConversion, key: str, values: Sequence[object]) -> SettingConversion:
    """Return a rule whose table converts these numbers like the nearest that it has; epochs, by the same ratio."""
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
