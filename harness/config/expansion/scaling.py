"""Apply a profile's rules to the values of a run at the paper's scale."""

import fnmatch
import math
from collections.abc import Hashable, Iterable, Mapping
from typing import Any, NamedTuple

from harness.config.expansion.stack import Stack
from harness.config.place import Place
from harness.config.settings.layers import (
    BASE_LR,
    BATCH_SIZE,
    BN_BATCH_SIZE,
    DATASET,
    EPOCHS,
    OPTIMIZER,
    WARMUP,
    Assignment,
    Layer,
    list_values,
)
from harness.config.settings.profile import IS_TOY, LENGTH_RULES, Profile
from harness.core.errors import ConfigError
from harness.core.text import join_words
from harness.specs.datasets import is_public, original_facts
from harness.specs.optimizers import find_algorithm
from harness.specs.pretraining_checks import ENCODER_NAMES


class Scaling(NamedTuple):
    """Holds the rules that a profile applies to a run, and the values that they give.

    Attributes:
        rules: the rule for each setting.
        values: the profile's layer. It lacks the settings whose rule needs the final number of steps.
        tuned: the settings whose rule applies to this cell, but not to the unchanged recipe.

    """

    rules: Layer
    values: Layer
    tuned: set[str]


def scale_settings(profile: Profile, stack: Stack, paper: Layer, dataset: Assignment | None) -> Scaling:
    """Scale down the values `paper`. `dataset` is the run's dataset, unless the profile chooses it."""
    if not stack.root:
        return Scaling({}, {}, set())
    values = stack.usual | list_values(paper)
    candidates = profile.list_rules(stack.kind, stack.root, stack.method, values)
    used = dataset.value if dataset else values.get(DATASET)
    if not dataset and (rule := _choose_rules(candidates, values).get(DATASET)):
        used = _scale_value(DATASET, used, rule, stack)
    facts = {IS_TOY: is_public(str(used)) and original_facts(str(used)).is_toy}
    rules = _fit_optimizer(_choose_rules(candidates, values | list_values(stack.literal) | facts), stack, values)

    scaled = {}
    for name, rule in rules.items():
        if name in values and not (rule.value.follows_length or (values[name] is None and rule.value.value is None)):
            is_derived = name in stack.derived and name in paper
            where = Place(f"{paper[name].where}, scaled by {rule.where}") if is_derived else rule.where
            scaled[name] = Assignment(_scale_value(name, values[name], rule, stack), where)
    match list_values(scaled):
        case {"schedule.warmup_epochs": int(warmup), "schedule.epochs": int(epochs)} if warmup > epochs:
            del scaled[WARMUP]  # so that it follows the epochs
    if BN_BATCH_SIZE in scaled and BATCH_SIZE in scaled and values[BN_BATCH_SIZE] == values[BATCH_SIZE]:
        match scaled[BN_BATCH_SIZE].value, scaled[BATCH_SIZE].value:
            case int(part), int(size) if part > 0 and size % part:  # only the batch size has reached its floor
                scaled[BN_BATCH_SIZE] = scaled[BATCH_SIZE]
    tuned = {name for name, rule in rules.items() if rule.value.when and not rule.value.applies_to(stack.usual | facts)}
    return Scaling(rules, scaled, tuned)


def _choose_rules(candidates: Iterable[tuple[str, Assignment]], values: Mapping[str, Any]) -> Layer:
    """Return the last matching rule for each setting that a run has."""
    chosen: Layer = {}
    for pattern, rule in candidates:
        if rule.value.applies_to(values):
            names = fnmatch.filter(values, pattern) if "*" in pattern else [pattern]
            chosen |= {name: rule for name in names if name in values}
    return chosen


def _fit_optimizer(rules: Layer, stack: Stack, paper: Mapping[str, Any]) -> Layer:
    """Drop the rules that were written for another optimizer. Without trust, `travel` scales the learning rate."""
    optimizer = list_values(stack.literal).get(OPTIMIZER, paper.get(OPTIMIZER))
    if stack.usual.get(OPTIMIZER) in (optimizer, paper.get(OPTIMIZER)):
        return rules
    fitted = {name: rule for name, rule in rules.items() if not name.startswith("optimizer.")}
    travel = rules.get(LENGTH_RULES["travel"])
    algorithm = find_algorithm(optimizer)
    if travel and travel.value.travel and algorithm and not algorithm.has_trust:
        fitted[BASE_LR] = travel
    return fitted


def _scale_value(name: str, value: Any, rule: Assignment, stack: Stack) -> Any:
    """Scale one value. The rules are written for BYOL, so they are adapted to the values of a method."""
    is_custom_dataset = name == DATASET and not is_public(str(value))
    if is_custom_dataset or (name == "model.encoder" and value not in ENCODER_NAMES):
        return value
    usual = stack.usual.get(name)
    if name not in stack.derived or value != stack.derived[name]:
        return apply_rule(name, value, usual, rule, interpolates=name in (EPOCHS, WARMUP))
    if name.startswith(("schedule.", "batch_size")) and isinstance(value, int):  # it may cost as much as BYOL
        return min(value, apply_rule(name, usual, usual, rule, interpolates=True))
    if name == "learning_rates" and (rates := rule.value.value):  # the method's best rate may lie outside ours
        return [*rates, *(rate for rate in value if not min(rates) <= rate <= max(rates))]
    return apply_rule(name, value, usual, rule, interpolates=True)


def apply_rule(name: str, value: Any, usual: Any, assignment: Assignment, interpolates: bool = False) -> Any:
    """Apply the rule in `assignment` to a value; `usual` is the value in the unchanged recipe.

    If `interpolates`, a number that is missing from the rule's `table` is scaled like the nearest entry.
    """
    rule = assignment.value
    where = f"{assignment.where}: {name}"
    if rule.value is not None:
        return rule.value
    if isinstance(value, list):
        return [apply_rule(name, item, None, assignment, interpolates) for item in value]
    if rule.table is not None:
        return _look_up(rule.table, name, value, where, interpolates)
    if not isinstance(value, int | float):
        raise ConfigError(f"{where}: {value!r} is not a number; use value or table")
    if rule.relative is not None:
        if value and not usual:
            raise ConfigError(f"{where}: relative requires a recipe value that is not {usual!r}")
        return rule.relative * float(value) / float(usual or 1)  # 0 stays 0
    if rule.factor is not None:
        scaled = float(f"{value * rule.factor:.15g}")  # 0.3 * 1.5 must give the same run as 0.45
        return max(round(scaled), rule.floor) if rule.floor is not None else scaled
    return round(1 - (1 - value) * rule.complement, 12) if value else value  # 0 means no EMA


def _look_up(table: Mapping[Any, Any], name: str, value: Any, where: str, interpolates: bool) -> Any:
    """Return a table's entry for a value, or else the nearest entry's value or, for epochs, its ratio."""
    if isinstance(value, Hashable) and value in table:
        return table[value]
    known = [entry for entry in table if isinstance(entry, int) and entry > 0]
    if not (interpolates and known and isinstance(value, int) and value > 0):
        remedy = f"a cell can have {join_words(table, 'or')}; an experiment's `set` and `grid` take any value"
        raise ConfigError(f"{where}: `table` has no entry for {value!r}", remedy)
    _, nearest = min((abs(math.log(entry / value)), entry) for entry in known)
    return math.ceil(value * table[nearest] / nearest) if name in (EPOCHS, WARMUP) else table[nearest]
