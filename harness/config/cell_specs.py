"""Build the specs of a cell from its recipe and evaluation, its changes, and the profile."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any, Generic, NamedTuple, TypeVar

from harness.config.backbone_settings import calibrate_by_default, resolve_backbone
from harness.config.cells import DeclaredCell, SettingChange
from harness.config.custom_recipe import (
    adapt_conversions,
    read_extended_file,
    unpack_method_probe,
    unpack_method_recipe,
)
from harness.config.encoder_descriptions import read_description
from harness.config.expanded_table import ReplacedSetting
from harness.config.experiment import EVALUATION_PREFIX, Experiment
from harness.config.experiment_files import is_file_name
from harness.config.layered_config import LayeredConfig, with_defaults, with_derived_settings
from harness.config.profile import ProfileFile, SettingConversion, apply_chosen_precision, apply_profile
from harness.config.training_length import follow_training_length
from harness.config.views import resolve_evaluation_view, resolve_pretraining_views
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.base import EncoderSpec, EvaluationConfig
from harness.specs.kinds import EVALUATION_CONFIGS
from harness.specs.pretraining import PretrainSpec
from harness.specs.pretraining_checks import check_pretrain
from harness.specs.run_key import flatten_settings, to_json_value
from harness.specs.untrained import UntrainedEncoderSpec

# the settings that can name a file in experiments/views
_VIEW_SETTINGS = ("data.views", "data.view")
# the values that an evaluation has until the seed and the key of its encoder are known
_PLACEHOLDERS: dict[str, Any] = {"seed": 0, "subject": ""}
# the value of an evaluation's `data.image_size` that stands for the size at which its encoder was pretrained
ENCODER_IMAGE_SIZE = "encoder"
_IMAGE_SIZE, _BASE_LR = "data.image_size", "optimizer.base_lr"
# the recipe whose image size is that of the protocol for imported encoders, if their table names no recipe
_RECIPE_FOR_IMPORTED = "byol_r50_1000ep"

_EPOCHS, _WARMUP = "schedule.epochs", "schedule.warmup_epochs"
LONGEST_WARMUP = 10 / 40  # as a part of the training; that of the shortest recipe in the released code
S = TypeVar("S")


class _ScaledEvaluation(NamedTuple):
    """An evaluation that does not name its encoder yet; `CellReplicate` explains the other attributes."""

    config: EvaluationConfig
    replaced: tuple[ReplacedSetting, ...]
    protocol_size: int | None
    converted: tuple[ReplacedSetting, ...]
    custom_probe: tuple[ReplacedSetting, ...] = ()


class _Scaled(NamedTuple, Generic[S]):
    """A recipe or an evaluation with the changes of a cell.

    Attributes:
        paper: the spec of the published protocol; None if there is none to compare with.
        here: the spec at the profile's scale.
        tuned, by_length: the results of `apply_profile`.
        stated: the values that the profile has replaced, by their keys.
        own_prefixes: how the keys begin that the cell or a user's file has set.

    """

    paper: S | None
    here: S
    tuned: set[str]
    by_length: dict[str, SettingConversion]
    stated: dict[str, Any]
    own_prefixes: tuple[str, ...]

    def list_converted(self, prefix: str = "") -> tuple[ReplacedSetting, ...]:
        """Return the replaced values with those that the spec has; settings without effect are left out."""
        used = dict(flatten_settings(to_json_value(self.here))) if self.stated else {}
        # float32 is neutral, so a spec does not state it
        used["precision"] = getattr(self.here, "precision", None)
        changed = (key for key, value in self.stated.items() if used.get(key) not in (None, value))
        return tuple(
            ReplacedSetting(prefix + key, self.stated[key], used[key], is_own=f"{key}.".startswith(self.own_prefixes))
            for key in changed
        )


class ImageSizes(NamedTuple):
    """The height and width of an encoder's images in pixels, at the paper's scale and at the profile's scale.

    `is_imported` says that `here` came with the encoder, and replaces the sizes in evaluations and profiles too.
    """

    paper: int
    here: int
    is_imported: bool = False


class CellEncoder(NamedTuple):
    """The encoder that a cell evaluates.

    Attributes:
        spec: the encoder, with seed 0.
        replaced: the settings that the profile replaced.
        image_sizes: the sizes of evaluations that follow the encoder. An untrained encoder has the sizes of the recipe,
            and an imported encoder has its own size at every profile.
        pretraining_size: the size of the images on which the encoder was trained; None if it is untrained.

    """

    spec: EncoderSpec
    replaced: tuple[ReplacedSetting, ...]
    image_sizes: ImageSizes
    pretraining_size: int | None
    converted: tuple[ReplacedSetting, ...] = ()


@dataclass(frozen=True)
class ExpansionContext:
    """An experiment and the profile that is applied to it, with caches for files that several cells use.

    `profiles` begins with this profile, and continues with those that it extends.
    """

    experiment: Experiment
    profiles: Sequence[tuple[ProfileFile, YamlDocument]]
    # a cache of evaluations by name and image sizes, for cells that change no setting of the evaluation
    evaluations: dict[tuple[str, ImageSizes], _ScaledEvaluation] = field(default_factory=dict)
    # a cache of recipes by name, as `read_extended_file` returns them
    recipes: dict[str, tuple[str, LayeredConfig, dict[str, SettingChange]]] = field(default_factory=dict)

    def conversions_for(self, section: str, name: str) -> dict[str, list[tuple[SettingConversion, str]]]:
        """Return the profile's conversion rules for each setting of a recipe or evaluation, with their file and line.

        Conversion rules that apply only to the given recipe or evaluation come before general rules, and all rules of a
        profile before those of the profile that it extends.
        """
        conversions: dict[str, list[tuple[SettingConversion, str]]] = {}
        for profile, document in self.profiles if self.experiment.values != "recipe" else ():
            for where, section_conversions in (
                (f"own.{name}", profile.own.get(name, {})),
                (section, profile.section(section)),
            ):
                for key, conversion in section_conversions.items():
                    conversions.setdefault(key, []).append((conversion, document.where(f"{where}.{key}")))
        return conversions


def build_encoder(cell: DeclaredCell, context: ExpansionContext) -> CellEncoder:
    """Return the encoder that a cell evaluates: pretrained, untrained or imported."""
    if cell.imported:
        return _read_imported_encoder(cell, context)
    scaled = _build_pretraining(cell, context)
    paper, spec, tuned = scaled.paper or scaled.here, scaled.here, scaled.tuned
    sizes = ImageSizes(paper.data.image_size, spec.data.image_size)
    if not cell.untrained:
        return CellEncoder(spec, _replaced_settings(paper, spec, tuned), sizes, sizes.here, scaled.list_converted())
    if spec.model.weights is not None:  # the encoder before its training, evaluated exactly as it is afterwards
        return CellEncoder(spec.model.weights, (), sizes, None)
    theirs, ours = _before_training(paper), _before_training(spec)
    return CellEncoder(ours, _replaced_settings(theirs, ours, tuned), sizes, None)


def _before_training(spec: PretrainSpec) -> UntrainedEncoderSpec:
    (encoder, width, norm), backbone = spec.architecture, spec.describe_backbone()
    return UntrainedEncoderSpec(kind="random", encoder=encoder, width=width, norm=norm, seed=0, backbone=backbone)


def _replaced_settings(
    paper: object, here: object, tuned: Collection[str], prefix: str = ""
) -> tuple[ReplacedSetting, ...]:
    """List the settings in which the paper's run and ours differ; a setting that one of them lacks counts as None.

    Numeric precision is ignored, because the paper does not state it and the cells of a table never differ in it.
    """
    if paper == here:
        return ()
    theirs, ours = (dict(flatten_settings(to_json_value(spec), prefix)) for spec in (paper, here))
    names = dict.fromkeys(name for name in (*theirs, *ours) if name != f"{prefix}precision")
    pairs = ((name, theirs.get(name), ours.get(name)) for name in names)
    return tuple(
        ReplacedSetting(name, paper_value, our_value, name.removeprefix(prefix) in tuned)
        for name, paper_value, our_value in pairs
        if paper_value != our_value
    )


def _read_imported_encoder(cell: DeclaredCell, context: ExpansionContext) -> CellEncoder:
    """Return the imported encoder that a file in experiments/imported describes."""
    assert cell.imported is not None, "the cell has no imported encoder"
    described = read_description(cell.imported, cell.recipe_where)
    spec, pretraining_size = described.spec, described.image_size
    at_paper_scale = replace(context, experiment=replace(context.experiment, values="recipe"))
    unchanged_recipe = replace(cell, recipe=cell.recipe or _RECIPE_FOR_IMPORTED, recipe_changes={})
    paper_size = _build_pretraining(unchanged_recipe, at_paper_scale).here.data.image_size
    return CellEncoder(spec, (), ImageSizes(paper_size, pretraining_size, is_imported=True), pretraining_size)


def _build_pretraining(cell: DeclaredCell, context: ExpansionContext) -> _Scaled[PretrainSpec]:
    """Return the specs of a cell's pretraining at the paper's scale and at the profile's scale."""
    if cell.recipe not in context.recipes:
        base, recipe, inherited = read_extended_file("recipes", cell.recipe, cell.recipe_where)
        config = resolve_pretraining_views(LayeredConfig(recipe))
        config = with_defaults(calibrate_by_default(config), PretrainSpec)
        context.recipes[cell.recipe] = base, config, inherited
    base, unchanged, inherited = context.recipes[cell.recipe]
    # this seed is only a placeholder, which the seeds of the table replace later
    placeholders, section = {"kind": "pretrain", "seed": 0}, ("pretrain", base)

    def build(config: LayeredConfig, at_paper_scale: bool) -> PretrainSpec:
        config = with_derived_settings(resolve_backbone(config, cell.recipe_changes), placeholders)
        _shorten_warmup(config, inherited | cell.recipe_changes, at_paper_scale)
        return config.build(PretrainSpec, check_pretrain).canonical()

    scaled = _apply_changes_and_profile(
        unchanged, inherited, cell.recipe_changes, resolve_pretraining_views, build, context, section
    )
    if not scaled.by_length:
        return scaled
    converted = unchanged.copy()
    apply_profile(converted, unchanged, {_BASE_LR: context.conversions_for(*section).get(_BASE_LR, [])}, "recipe")
    return scaled._replace(
        here=follow_training_length(scaled.here, scaled.by_length, unchanged, converted.get(_BASE_LR))
    )


def _shorten_warmup(config: LayeredConfig, changes: Mapping[str, SettingChange], at_paper_scale: bool) -> None:
    """Limit a warm-up that was chosen for a longer training than the user or the profile has asked for."""
    epochs, warmup = (config.get(key) if config.has(key) else None for key in (_EPOCHS, _WARMUP))
    if not (isinstance(epochs, int) and isinstance(warmup, int) and epochs > 0):
        return  # the later check of all settings reports this
    of_epochs, of_warmup = (changes[key].origin if key in changes else None for key in (_EPOCHS, _WARMUP))
    if of_warmup is not None and of_warmup in ("experiment", of_epochs):
        return
    if of_epochs in ("experiment", "recipe") or (warmup > epochs and (of_epochs or not at_paper_scale)):
        config.set(_WARMUP, min(warmup, int(LONGEST_WARMUP * epochs)), config.where(_WARMUP))


def _apply_changes_and_profile(
    unchanged: LayeredConfig,
    inherited: dict[str, SettingChange],
    of_cell: Mapping[str, SettingChange],
    inline_views: Callable[[LayeredConfig], LayeredConfig],
    build: Callable[[LayeredConfig, bool], S],
    context: ExpansionContext,
    section: tuple[str, str],
) -> _Scaled[S]:
    """Apply the changes at the paper's scale, then the profile, and last the values that are used as they were typed.

    Args:
        unchanged: the recipe or evaluation without the changes.
        inherited: the new values of the files that extend it.
        of_cell: the new values of the cell.
        inline_views: a function that replaces the name of a file of views by the settings in this file.
        build: a function that checks all values and returns the spec; it is told whether they are at the paper's scale.
        context: the experiment and the profile.
        section: the kind of run and the name of the recipe or evaluation, for which the profile has rules.

    """

    def apply_changes(config: LayeredConfig, changes: Mapping[str, SettingChange]) -> LayeredConfig:
        for key, change in changes.items():
            config.set(key, change.value, change.where)
            config = inline_views(config) if key in _VIEW_SETTINGS else config
        return config

    experiment, changes = context.experiment, inherited | unpack_method_recipe(of_cell)
    overrides = {key: change for key, change in changes.items() if change.origin == "experiment"}
    # files of views are at the paper's scale, wherever they are named
    typed = {key: one for key, one in overrides.items() if experiment.values != "paper" and key not in _VIEW_SETTINGS}
    config = apply_changes(unchanged.copy(), {key: change for key, change in changes.items() if key not in typed})
    paper = None
    if experiment.has_protocol and overrides:
        own = {key: kept for key, one in of_cell.items() if (kept := one.replaces if key in overrides else one)}
        paper = build(apply_changes(unchanged.copy(), inherited | unpack_method_recipe(own)), True)
    elif experiment.has_protocol or experiment.values == "paper":
        paper = build(config, True)  # this also checks the paper's values, before the profile replaces some of them
    elif is_file_name(section[1]):
        build(unchanged, True)  # so that a mistake is blamed on the user's file, and not on the profile
    elif any(change.origin == "probe" for change in changes.values()):
        build(config, True)  # the profile would hide a mistake by replacing the value

    stated = {} if experiment.is_packaged else config.flatten()
    conversions = adapt_conversions(context.conversions_for(*section), changes, unchanged, is_file_name(section[1]))
    tuned, by_length = apply_profile(
        config, unchanged, conversions, "recipe" if section[0] == "pretrain" else "evaluation"
    )
    apply_chosen_precision(config)
    within_typed = tuple(f"{key}." for key in typed)  # a whole section can be set too, such as `optimizer`
    by_length = {key: rule for key, rule in by_length.items() if not f"{key}.".startswith(within_typed)}
    converted = config.flatten() if stated else {}
    stated = {
        key: value
        for key, value in stated.items()
        if (key in by_length or converted.get(key) != value) and not f"{key}.".startswith(within_typed)
    }
    own_prefixes = ("",) if is_file_name(section[1]) else tuple(f"{key}." for key in changes)
    return _Scaled(paper, build(apply_changes(config, typed), False), tuned, by_length, stated, own_prefixes)


def build_evaluation(cell: DeclaredCell, sizes: ImageSizes, context: ExpansionContext) -> _ScaledEvaluation:
    """Return the evaluation of a cell, whose encoder has the image sizes `sizes`, with its method's linear probe."""
    usual = _build_usual_evaluation(cell, sizes, context)
    if not (probe := unpack_method_probe(cell)):
        return usual
    own = _build_evaluation_uncached(replace(cell, evaluation_changes=probe | cell.evaluation_changes), sizes, context)
    return own._replace(custom_probe=_replaced_settings(usual.config, own.config, ()))


def _build_usual_evaluation(cell: DeclaredCell, sizes: ImageSizes, context: ExpansionContext) -> _ScaledEvaluation:
    """Return the evaluation that a cell has with any method; one without changes is built only once."""
    if cell.evaluation_changes:
        return _build_evaluation_uncached(cell, sizes, context)
    if (cell.evaluation_name, sizes) not in context.evaluations:
        context.evaluations[cell.evaluation_name, sizes] = _build_evaluation_uncached(cell, sizes, context)
    return context.evaluations[cell.evaluation_name, sizes]


def _build_evaluation_uncached(cell: DeclaredCell, sizes: ImageSizes, context: ExpansionContext) -> _ScaledEvaluation:
    """Build a cell's evaluation, still without its encoder, and list the settings that the profile replaced."""
    base, document, inherited = read_extended_file("evaluations", cell.evaluation_name, cell.evaluation_where)
    unchanged = LayeredConfig(document)
    kind = next((name for name in EVALUATION_CONFIGS if unchanged.has("kind") and name == unchanged.get("kind")), None)
    if kind is None:
        problem = (
            unknown_name_message(unchanged.get("kind"), EVALUATION_CONFIGS, "kind of evaluation")
            if unchanged.has("kind")
            else "is missing"
        )
        raise ConfigError(f"{unchanged.where('kind')}: kind: {problem}")
    config_class = EVALUATION_CONFIGS[kind]
    names = {setting.name for setting in fields(config_class)}  # type: ignore[arg-type]  # a dataclass
    placeholders = {name: value for name, value in _PLACEHOLDERS.items() if name in names}

    def build(config: LayeredConfig, at_paper_scale: bool) -> EvaluationConfig:
        config = with_derived_settings(config, placeholders)
        if config.has(_IMAGE_SIZE):
            size, where = config.get(_IMAGE_SIZE), config.where(_IMAGE_SIZE)
            if sizes.is_imported and not at_paper_scale:
                chosen = (inherited | cell.evaluation_changes).get(_IMAGE_SIZE)
                size, where = (chosen.value, chosen.where) if chosen else (ENCODER_IMAGE_SIZE, where)
            if size == ENCODER_IMAGE_SIZE:
                size = sizes.paper if at_paper_scale else sizes.here
            config.set(_IMAGE_SIZE, size, where)
        return config.build(config_class, config_class.check).canonical()

    unchanged = with_defaults(unchanged, config_class)
    scaled = _apply_changes_and_profile(
        unchanged, inherited, cell.evaluation_changes, resolve_evaluation_view, build, context, (kind, base)
    )
    protocol_size = unchanged.get(_IMAGE_SIZE) if sizes.is_imported and unchanged.has(_IMAGE_SIZE) else None
    return _ScaledEvaluation(
        scaled.here,
        _replaced_settings(scaled.paper or scaled.here, scaled.here, scaled.tuned, EVALUATION_PREFIX),
        sizes.paper if protocol_size == ENCODER_IMAGE_SIZE else protocol_size,
        scaled.list_converted(EVALUATION_PREFIX),
    )
