"""Resolve a cell to its specs.

The values at the paper's scale are merged first, then the profile's replacements for them, and last the literal
values. The result is converted to a spec, whose canonical form resets every setting that does not apply.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, fields, replace
from functools import cache
from typing import Any, NamedTuple

from harness.config.expansion.scaling import Scaling, apply_rule, scale_settings
from harness.config.expansion.stack import TRANSFORM, Stack, StackReader, find_spec_class
from harness.config.experiment.backbones import describe_backbone
from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import NO_EVALUATION, Experiment
from harness.config.experiment.encoders import read_description
from harness.config.find_files import experiment_file_names, read_with_bases
from harness.config.place import Place
from harness.config.settings.layers import (
    BASE_LR,
    BN_BATCH_SIZE,
    DATASET,
    IMAGE_SIZE,
    OPTIMIZER,
    WARMUP,
    Assignment,
    Layer,
    list_values,
    merge,
    nest_values,
    overlay,
)
from harness.config.settings.names import EVALUATION_PREFIX, EVALUATION_VIEW, VIEWS_KEYS, suggest_settings
from harness.config.settings.profile import Profile
from harness.config.settings.recipes import read_kind
from harness.config.settings.training_length import follow_training_length
from harness.config.site_settings import data_folder
from harness.core.errors import ConfigError, DataError
from harness.core.from_dict import StructureError, UnknownKeyError, from_dict
from harness.specs.base import EncoderSpec
from harness.specs.custom_method import METHOD_SETTINGS_KEY
from harness.specs.datasets import dataset_facts, depends_on_folder
from harness.specs.encoders import UntrainedEncoderSpec
from harness.specs.kinds import find_kinds
from harness.specs.meanings import has_list_type, list_defaults, list_settings
from harness.specs.metric_names import check_metric_name
from harness.specs.metrics import NAMED_METRICS, validation_name
from harness.specs.optimizers import find_algorithm
from harness.specs.pretraining import PretrainSpec
from harness.specs.pretraining_checks import check_encoder, check_pretrain
from harness.specs.run_key import is_within, is_within_any
from harness.specs.style import ViewStyle

RECIPE_FOR_IMPORTED = "byol_r50_1000ep"  # provides the protocol's image size if a table has no recipe
ENCODER_IMAGE_SIZE = "encoder"  # an evaluation with this `data.image_size` uses the size of its encoder's pretraining
_PAPER_SCALE = Profile()


class MergedValues(NamedTuple):
    """The values of a run at the paper's scale, what the profile does to them, and the final values."""

    stack: Stack
    paper: Layer
    scaling: Scaling
    settings: Layer


class ResolvedRun(NamedTuple):
    """A run's spec as stated, in canonical form, and after the rules that depend on the number of steps."""

    raw: Any
    canonical: Any
    spec: Any
    merged: MergedValues


class ResolvedCell(NamedTuple):
    """A cell's encoder with seed 0 and its image size, and its runs. The evaluation is not yet bound to the encoder."""

    encoder: EncoderSpec
    image_size: int
    pretraining: ResolvedRun | None
    evaluation: ResolvedRun | None

    @property
    def specs(self) -> tuple[EncoderSpec, Any]:
        return self.encoder, self.evaluation and self.evaluation.spec

    @property
    def pretraining_spec(self) -> PretrainSpec:
        assert self.pretraining is not None, "the cell is not imported"
        spec: PretrainSpec = self.pretraining.spec
        return spec


class Resolver:
    """Resolves the cells of one experiment. Most cells share a run with others, which is resolved only once."""

    def __init__(self, experiment: Experiment, profile: Profile) -> None:
        self.profile = profile
        self.reader = StackReader(experiment)
        self._precision = experiment.precision
        self._runs: dict[str, ResolvedRun] = {}

    def resolve(self, cell: DeclaredCell) -> ResolvedCell:
        try:
            return self._resolve(cell, self.profile)
        except ConfigError:
            self.resolve_at_paper_scale(cell)  # if a value is invalid before scaling, name its line, not the rule's
            raise

    def resolve_at_paper_scale(self, cell: DeclaredCell) -> ResolvedCell:
        return self._resolve(cell, _PAPER_SCALE)

    def _resolve(self, cell: DeclaredCell, profile: Profile) -> ResolvedCell:
        if cell.imported:
            return self._resolve_imported(cell, profile)
        pretraining = self._resolve_pretraining(cell, profile)
        spec = encoder = pretraining.spec
        if cell.untrained:  # initial weights are evaluated with the same protocol as the trained ones
            encoder = _before_training(spec)
        of_encoder = {name: value for name, value in pretraining.merged.stack.literal.items() if name == IMAGE_SIZE}
        evaluation = self._resolve_evaluation(
            cell, profile, pretraining.merged, of_encoder, spec.data.image_size, spec.style
        )
        return ResolvedCell(encoder, spec.data.image_size, pretraining, evaluation)

    def _resolve_imported(self, cell: DeclaredCell, profile: Profile) -> ResolvedCell:
        """Evaluate an imported encoder on the dataset of the trained rows, but at its own image size."""
        described = read_description(cell.imported or "", cell.recipe_where.text)
        stack = self.reader.stack_pretraining(replace(cell, recipe=cell.recipe or RECIPE_FOR_IMPORTED))
        recipe = _merge_values(stack, profile, {})
        of_encoder = {}
        if profile is _PAPER_SCALE:
            size = recipe.settings[IMAGE_SIZE].value
        else:
            size = described.image_size
            of_encoder[IMAGE_SIZE] = Assignment(ENCODER_IMAGE_SIZE, cell.recipe_where, is_literal=True)
            key = EVALUATION_PREFIX + IMAGE_SIZE
            if key in cell.changes:  # the profile must not shrink the cell's size either
                cell = replace(cell, changes=cell.changes | {key: cell.changes[key]._replace(is_literal=True)})
        evaluation = self._resolve_evaluation(cell, profile, recipe, of_encoder, size, described.spec.style)
        return ResolvedCell(described.spec, size, None, evaluation)

    def _resolve_pretraining(self, cell: DeclaredCell, profile: Profile) -> ResolvedRun:
        from_byol: Layer = {}
        custom = cell.custom
        if custom and custom.taken_from_byol:  # the profile may have other rules for the row's recipe than for BYOL's
            byols = replace(cell, recipe=custom.byol_recipe, overrides={})
            byol = _merge_values(self.reader.stack_pretraining(byols), profile, {})
            from_byol = {name: byol.settings[name] for name in custom.taken_from_byol}
            cell = replace(cell, changes={name: byol.paper[name] for name in from_byol} | cell.changes)
        key = _identify(cell, "", profile is _PAPER_SCALE, cell.recipe, from_byol)
        if key not in self._runs:
            stack = self.reader.stack_pretraining(cell)
            # Literal values may be valid only at the profile's scale, and an untrained cell lacks the values of a grid.
            is_complete = not (cell.untrained or (profile is _PAPER_SCALE and stack.literal))
            self._runs[key] = _build_pretraining(
                _merge_values(stack, profile, from_byol), cell, self._precision, is_complete
            )
        return self._runs[key]

    def _resolve_evaluation(
        self,
        cell: DeclaredCell,
        profile: Profile,
        pretraining: MergedValues,
        of_encoder: Layer,
        image_size: int,
        style: ViewStyle,
    ) -> ResolvedRun | None:
        if cell.evaluation_name == NO_EVALUATION:
            return None
        dataset = pretraining.settings[DATASET]
        unscaled = (pretraining.paper | pretraining.stack.literal)[DATASET]
        inherited = [dataset, unscaled, of_encoder, image_size, style]
        key = _identify(cell, EVALUATION_PREFIX, profile is _PAPER_SCALE, cell.evaluation_name, inherited)
        if key not in self._runs:
            stack = self.reader.stack_evaluation(cell, of_encoder | {DATASET: unscaled})
            # the profile may replace the pretraining dataset by another rule than a transfer dataset of that name
            inherits = overlay(stack.layers)[DATASET] == unscaled
            merged = _merge_values(stack, profile, {DATASET: dataset} if inherits else {})
            is_complete = not (profile is _PAPER_SCALE and stack.literal)
            self._runs[key] = _build_evaluation(merged, image_size, style, self._precision, is_complete)
        return self._runs[key]


def _identify(cell: DeclaredCell, prefix: str, *others: object) -> str:
    """Return a text that is equal for cells with the same pretraining, or with the same evaluation."""
    values = [*cell.changes.items(), *cell.overrides.items()]
    own = [(name, *assignment) for name, assignment in values if name.startswith(EVALUATION_PREFIX) == bool(prefix)]
    return repr((prefix, own, cell.method, cell.untrained, sorted(cell.left_out), others))


def _merge_values(stack: Stack, profile: Profile, of_other_run: Layer) -> MergedValues:
    """Merge the layers and the profile. The values `of_other_run` have been scaled already."""
    for name, assignment in stack.requested.items():
        if isinstance(assignment.value, list) and isinstance((stack.usual | stack.derived).get(name), int | float):
            example = f"--grid {stack.prefix}{name}={','.join(map(str, assignment.value))}"
            problem = f"{stack.prefix}{name}: takes one value, not {assignment.value}"
            raise ConfigError(f"{assignment.where}: {problem}", f"to compare several, use {example}")
    paper = merge(*map(_drop_literal, stack.layers))
    scaling = scale_settings(profile, stack, paper, (of_other_run | stack.literal).get(DATASET))
    scaled = merge(paper, scaling.values, of_other_run)
    # a cell that ablates a dependent setting must keep its value, or its label would be wrong
    ablated = {name: scaled[name] for name in (BN_BATCH_SIZE, WARMUP) if name in stack.of_cell and name in scaled}
    return MergedValues(stack, paper, scaling, merge(scaled, ablated | stack.literal))


def _drop_literal(layer: Layer) -> Layer:
    return {name: assignment for name, assignment in layer.items() if not assignment.is_literal}


def _build_pretraining(merged: MergedValues, cell: DeclaredCell, precision: str, is_complete: bool) -> ResolvedRun:
    """Return the spec with seed 0. Unless `is_complete`, its training settings may contradict each other."""
    stack = merged.stack
    named = {
        name: assignment
        for name, assignment in stack.requested.items()
        if assignment.is_literal or name in stack.of_cell
    }
    with _locate_mistakes(merged):
        defaults, implied = describe_backbone(merged.settings, named)
        values = defaults | list_values(merged.settings) | implied
        if f"{TRANSFORM}.sha256" in values:
            values |= {"data.mean": values[f"{TRANSFORM}.mean"], "data.std": values[f"{TRANSFORM}.std"]}
        for name, default in (cell.method.settings if cell.method else {}).items():
            key = f"{METHOD_SETTINGS_KEY}.{name}"
            values[key] = from_dict(type(default), values[key], key)
        raw = _convert(PretrainSpec, values, {"kind": "pretrain", "seed": 0}, precision)
        spec = canonical = raw.canonical()
        if is_complete:
            check_pretrain(spec)
            _check_learning_rate(stack)
        elif cell.untrained:
            check_encoder(spec)

    rules = merged.scaling.rules
    of_length = {name: rule for name, rule in list_values(rules).items() if rule.follows_length}
    of_length = {name: rule for name, rule in of_length.items() if name not in stack.literal}
    if of_length:
        base_lr = stack.usual[BASE_LR]
        if BASE_LR in rules and not rules[BASE_LR].value.follows_length:
            base_lr = apply_rule(BASE_LR, base_lr, base_lr, rules[BASE_LR])
        spec = follow_training_length(spec, of_length, stack.usual, base_lr)
    return ResolvedRun(raw, canonical, spec, merged)


def _build_evaluation(
    merged: MergedValues, image_size: int, style: ViewStyle, precision: str, is_complete: bool
) -> ResolvedRun:
    """Return an evaluation for an encoder that was trained with this image size and augmentation style."""
    config_class = find_spec_class(merged.stack.kind)
    of_style = {f"data.{name}": value for name, value in asdict(style).items()}
    values = {name: value for name, value in of_style.items() if name in merged.stack.usual}
    values |= list_values(merged.settings)
    if values.get(IMAGE_SIZE) == ENCODER_IMAGE_SIZE:
        values[IMAGE_SIZE] = image_size
    for name in _list_choices(config_class):
        if isinstance(values.get(name), int | float):
            values[name] = [values[name]]
    declared = {setting.name for setting in fields(config_class)}
    placeholders = {name: value for name, value in {"seed": 0, "subject": ""}.items() if name in declared}
    with _locate_mistakes(merged):
        raw = _convert(config_class, values, placeholders, precision)
        if is_complete:
            raw.check()
        _check_evaluation_name(raw.evaluation)
    config = raw.canonical()
    return ResolvedRun(raw, config, config, merged)


@cache
def _list_choices(config_class: type) -> list[str]:
    """Return the settings of which an evaluation tries several values, such as its learning rates."""
    return [setting.name for setting in fields(config_class) if has_list_type(config_class, setting.name)]


def _convert(cls: type, given: Mapping[str, Any], determined: Mapping[str, Any], precision: str) -> Any:
    """Convert flat values to a spec. No file may state the values `determined`, or the properties of the dataset."""
    values = list_defaults(cls) | {name: given[name] for name in given if not (name in VIEWS_KEYS and given[name])}
    if values.get("precision") == "bfloat16":
        values["precision"] = precision
    if DATASET in values:
        dataset = str(values[DATASET])
        try:  # looking up the folder for every spec would make planning 10 % slower
            facts = dataset_facts(dataset, data_folder() if depends_on_folder(dataset) else None)
        except DataError as error:
            raise StructureError(DATASET, str(error)) from None
        determined = {**determined, **{f"data.{name}": value for name, value in facts.spec_fields().items()}}
    if named := determined.keys() & given.keys():
        raise StructureError(min(named), "cannot be set here; it is determined by the dataset or the table")
    return from_dict(cls, nest_values({**determined, **values}))


@contextmanager
def _locate_mistakes(merged: MergedValues) -> Iterator[None]:
    """Name the origin of an invalid value. If two values conflict, name both."""
    try:
        yield
    except StructureError as error:
        settings = merged.settings
        prefix = merged.stack.prefix
        key = error.key
        problem = error.problem
        if isinstance(error, UnknownKeyError):
            known = [prefix + name for name in list_settings(find_spec_class(merged.stack.kind))]
            problem = f"unknown key '{key.rpartition('.')[2]}'; {suggest_settings(key, known)}"
        suspects = key, error.conflicts_with
        causes = [name for name in settings if is_within_any(name, suspects) or name == key.partition("[")[0]]
        if not causes:
            raise ConfigError(f"{_locate_missing(merged, key)}: {prefix}{key}: {problem}") from None
        if is_within(causes[-1], key):
            key = causes[-1]
        requested = merged.stack.requested
        if causes[-1] not in requested and causes[-1].replace("data", EVALUATION_VIEW, 1) in requested:
            key = key.replace("data", EVALUATION_VIEW, 1)  # a probe's crop and flip come from its view
        blamed = causes if error.conflicts_with else causes[-1:]
        where = " and ".join(dict.fromkeys(settings[name].where.text for name in blamed))
        raise ConfigError(f"{where}: {prefix}{key}: {problem}") from None


def _locate_missing(merged: MergedValues, key: str) -> Place:
    """Return the place of the section that lacks a value: in a file of views, or else in the recipe or evaluation."""
    section = key.rpartition(".")[0]
    layer = merged.settings if is_within_any(section, VIEWS_KEYS) else merged.stack.of_root
    neighbours = [assignment for name, assignment in layer.items() if name.startswith(section)]
    return [*neighbours, *layer.values()][0].where


def _check_evaluation_name(name: str) -> None:
    """Raise StructureError unless the name can be the first part of metric names, such as `knn.valid.top1`."""
    check_metric_name(name, "evaluation")
    if "." in name:
        problem = f"'{name}' is the prefix of metric names, so it cannot contain a dot"
        raise StructureError("evaluation", f"{problem}; write {name.replace('.', '_')}")
    if name == "pretrain":
        raise StructureError("evaluation", "'pretrain' is reserved for the metrics of pretraining; choose another name")


def _check_learning_rate(stack: Stack) -> None:
    """Raise ConfigError if the optimizer was changed but the learning rate was not."""
    optimizer = rated = Assignment(None, Place(""))
    for layer in stack.layers:
        optimizer = layer.get(OPTIMIZER, optimizer)
        if BASE_LR in layer:
            rated = optimizer
    before, after = find_algorithm(rated.value), find_algorithm(optimizer.value)
    is_same_family = before and after and before.family == after.family
    if rated.value != optimizer.value and not is_same_family:
        problem = f"{OPTIMIZER}: {optimizer.value} would use a learning rate meant for {rated.value}"
        raise ConfigError(f"{optimizer.where}: {problem}", f"set {BASE_LR} in the same place")


def _before_training(spec: PretrainSpec) -> UntrainedEncoderSpec:
    """Return the network of a pretraining run with random weights, even if the run starts from other weights."""
    if weights := spec.model.weights:
        spec = replace(spec, model=replace(spec.model, weights=None, definition=weights))
    encoder, width, norm = spec.architecture
    mean, std = spec.normalisation
    untrained = UntrainedEncoderSpec(
        kind="random",
        encoder=encoder,
        width=width,
        norm=norm,
        seed=0,
        backbone=spec.describe_backbone(),
        init=spec.model.init,
        mean=mean,
        std=std,
    )
    return untrained.canonical()


def list_metric_names() -> list[str]:
    """Return the full names of all metrics, including the metrics of each file in experiments/evaluations."""
    names = [metric.name for metric in NAMED_METRICS]
    for file in experiment_file_names("evaluations"):
        *_, root = read_with_bases("evaluations", file).values()
        config = find_kinds()[read_kind(file)]
        for metric in config.metrics:
            name = f"{root.data.get('evaluation')}.{metric.name}"
            names.append(name)
            if config.has_validation:
                names.append(validation_name(name))
    return list(dict.fromkeys(names))
