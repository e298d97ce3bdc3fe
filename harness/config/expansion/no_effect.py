"""Find the values that have no effect on a cell, and refuse a value that has no effect on any cell.

A value has no effect if the cell's specs are the same without it. For example, β = 0 disables the temperature, and SGD
has no trust coefficient. In a comparison, such a value applies to the other cells.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import reduce
from typing import Any

from harness.config.expansion.cell import Effects
from harness.config.expansion.resolve import ResolvedRun, Resolver
from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import DEFAULT_RECIPE, Experiment
from harness.config.place import Place
from harness.config.settings.layers import Assignment, Layer, select_literal
from harness.config.settings.names import EVALUATION_VIEW, OF_BOTH_VIEWS, VIEWS, split_views
from harness.core.errors import ConfigError
from harness.core.text import join_words
from harness.specs.optimizers import OPTIMIZERS
from harness.specs.pretraining import PretrainSpec

_REMEDY = "remove it, or change the setting that disables it (see `harness config settings RECIPE`)"
_NO_EFFECT = f"has no effect on any run; {_REMEDY}"
_OF_TRAINING = ("objective.", "optimizer.", "schedule.", "model.projector", "model.predictor")
_OF_RESNETS = ("model.width", "model.initial_scale", "model.residual_scale", "model.target_start")


def check_effects(experiment: Experiment, cells: Sequence[DeclaredCell], resolver: Resolver) -> dict[str, Effects]:
    """Return the effects of each cell's values by cell id. Raise ConfigError for a value that no cell applies."""
    check = _Check(resolver)
    effects = {}
    for cell in cells:
        resolved = resolver.resolve(cell)
        unapplied = []
        for run in filter(None, (resolved.pretraining, resolved.evaluation)):
            unapplied += check.list_unapplied(cell, run)
        effects[cell.id] = _describe_effects(resolved.pretraining, tuple(unapplied))
    dataset = experiment.only_evaluates and experiment.named_dataset
    if dataset and all(resolver.resolve(cell).specs[1].data.dataset != dataset for cell in cells):
        problem = f"nothing is trained on {dataset}, and the evaluation has its own dataset"
        raise ConfigError(problem, "to replace that dataset, use --evaluate-on")
    if not experiment.row_combinations:  # otherwise a value may have applied only to a search's other trials
        check.refuse_useless_values()
    return effects


class _Check:
    """Remembers which values have an effect on some cell, and why the others have none.

    A value is identified by its setting and its place. The values of cells and overrides have no place here, so that a
    setting counts as useful if any of the values in a grid is.
    """

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
        self._useful: set[tuple[str, Place | None]] = set()
        self._errors: dict[tuple[str, Place | None], str] = {}

    def list_unapplied(self, cell: DeclaredCell, run: ResolvedRun) -> list[str]:
        """Return the settings that the user has requested, but that have no effect on one run of a cell."""
        stack = run.merged.stack
        for name, _, assignment in _list_values(stack.overruled):  # a later layer may replace any value
            self._useful.add((stack.prefix + name, assignment.where))

        unapplied = []
        for name, parts, assignment in _list_values(stack.requested):
            is_of_cell = parts[0] in stack.of_cell
            value = stack.prefix + name, None if is_of_cell else assignment.where
            reason = _explain(cell, run, parts, self._resolver)
            if not reason:
                self._useful.add(value)
                continue
            if not is_of_cell and not _explain_in_own_context(cell, run, parts, self._resolver):
                self._useful.add(value)
            error = self._errors.setdefault(value, f"{assignment.where}: {stack.prefix}{name}: {reason}")
            if assignment.is_literal or parts[0] in stack.ignored:
                unapplied.append(stack.prefix + name)
            elif is_of_cell and reason != _NO_EFFECT:  # the cell would not be what its label says
                raise ConfigError(error)
        return unapplied

    def refuse_useless_values(self) -> None:
        for value, error in self._errors.items():
            if value not in self._useful:
                raise ConfigError(error)


def _describe_effects(pretraining: ResolvedRun | None, unapplied: tuple[str, ...]) -> Effects:
    if pretraining is None:
        return Effects(unapplied=unapplied)
    stack = pretraining.merged.stack
    requested = {name: value for name, value in stack.requested.items() if name not in stack.ignored}
    return Effects(requested, tuple(stack.overruled), unapplied)


def _list_values(layer: Layer) -> Iterator[tuple[str, Sequence[str], Assignment]]:
    """Yield each value with its name and its single settings. A value for all views needs to affect only one."""
    single = dict(layer)
    for name, (first, second) in OF_BOTH_VIEWS.items():
        if first in single and single[first] == single.get(second):
            value = single[first]
            parts = [part for part in split_views({name: value}, earlier=single) if single.get(part) == value]
            single = {other: single[other] for other in single if other not in parts}
            yield name, parts, value
    for name, assignment in single.items():
        yield name, (name,), assignment


def _explain(cell: DeclaredCell, run: ResolvedRun, names: Sequence[str], resolver: Resolver) -> str:
    """Return why a value has no effect on a cell, or an empty string if it has one."""
    stack = run.merged.stack
    name = names[0]
    if all(part in stack.ignored for part in names):
        return stack.ignored[name]
    if cell.untrained and name.startswith(_OF_TRAINING):
        return _NO_EFFECT
    if name == VIEWS or any(_find_value(run.raw, part) == _find_value(run.canonical, part) for part in names):
        return ""
    # a value that was reset may still have an effect: τ = 0 changes the type of the target
    without = replace(cell, left_out=cell.left_out | {(part, stack.requested[part].where) for part in names})
    try:
        if resolver.resolve(without).specs != resolver.resolve(cell).specs:
            return ""
    except ConfigError:  # the other settings are invalid without this value
        return ""
    return _find_reason(name, run.spec) if isinstance(run.spec, PretrainSpec) else _NO_EFFECT


def _explain_in_own_context(cell: DeclaredCell, run: ResolvedRun, names: Sequence[str], resolver: Resolver) -> str:
    """Like `_explain`, but without the later values that change a method or a file, and may disable its values."""
    stack = run.merged.stack
    if stack.requested[names[0]].is_literal:
        literal: set[str] = set()
        replacing = set()
        for layer in stack.layers:
            replacing |= {(name, layer[name].where) for name in layer.keys() & literal}
            literal |= select_literal(layer).keys()
            literal |= {name.replace(EVALUATION_VIEW, "data") for name in literal}  # a probe has its view's crop
        cell = replace(cell, left_out=frozenset(replacing))
    else:
        cell = replace(cell, recipe=DEFAULT_RECIPE, changes={}, overrides={}, custom=None)
    try:
        resolved = resolver.resolve(cell)
    except ConfigError:  # it is valid only with the later values
        return ""
    own = resolved.evaluation if stack.prefix else resolved.pretraining
    assert own is not None
    return _explain(cell, own, names, resolver) if own.merged.stack.requested.keys() >= set(names) else ""


def _find_value(spec: object, name: str) -> Any:
    """Return the value of a setting; None if the spec lacks it."""

    def select(section: Any, part: str) -> Any:
        return section.get(part) if isinstance(section, dict) else getattr(section, part, None)

    return reduce(select, name.split("."), spec)


def _find_reason(name: str, spec: PretrainSpec) -> str:
    """Return why a pretraining run has reset a setting, if this tells the user what to do."""
    objective = spec.objective
    reason = _NO_EFFECT
    if name == "optimizer.trust_coefficient":
        trusting = join_words(key for key, algorithm in OPTIMIZERS.items() if algorithm.has_trust)
        reason = f"applies only to {trusting}, not to {spec.optimizer.name}; leave it out, or set it to null"
    elif name.startswith("model.arguments"):
        reason = f"only timm models take arguments, and {spec.model.encoder} is not built by timm"
    elif name in _OF_RESNETS and spec.describe_backbone():
        reason = f"applies only to built-in ResNets with random weights; set it to {_find_value(spec, name)}"
    elif name in ("objective.beta", "objective.normalization") and objective.name == "align":
        reason = f"must be {_find_value(spec, name)} if objective.name is align"
    elif name == "objective.normalization" and objective.beta:
        reason = "must be l2 if beta is not 0: negatives use cosine similarity"
    elif name == "objective.tangential" and objective.target == "online":
        reason = "requires a target without gradients"
    return reason


def refuse_ineffective_grids(experiment: Experiment, cells: Sequence[DeclaredCell]) -> None:
    """Raise ConfigError if all values of a varied setting give the same runs."""
    effective = set().union(*(cell.combination for cell in cells))
    for setting in experiment.varied:
        if setting not in effective:
            raise experiment.error(experiment.find_key_of(setting), f"all its values give the same runs; {_REMEDY}")
