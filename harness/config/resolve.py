"""Resolve the settings of a cell to its specs.

Built-in recipes, methods and cells give values at the paper's scale, which the profile scales down. Overrides and
values in a custom recipe, evaluation or views file are used as written. Dependent values are derived last.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, fields, replace
from typing import NamedTuple

from harness.config.cells import Layer, Stated
from harness.config.encoders import resolve_backbone
from harness.config.layered_config import LayeredConfig, with_derived_settings
from harness.config.layers import BATCH_SIZE, BN_BATCH_SIZE, IMAGE_SIZE, Layers, read_kind
from harness.config.names import experiment_file_names, read_with_bases
from harness.config.profile import (
    Profile,
    Rule,
    adapt_probe_rules,
    adapt_rules,
    apply_chosen_precision,
    choose_rules,
    convert_settings,
)
from harness.config.setting_names import ENCODER_SETTINGS, VIEWS_KEYS
from harness.config.training_length import follow_training_length
from harness.config.views import adopt_transform, list_view_crop, resolve_evaluation_view, resolve_pretraining_views
from harness.core.errors import ConfigError
from harness.specs.base import EvaluationConfig
from harness.specs.kinds import find_kinds
from harness.specs.metrics import NAMED_METRICS, validation_name
from harness.specs.pretraining import ADAMS, PretrainSpec
from harness.specs.pretraining_checks import check_pretrain
from harness.specs.run_key import flatten_settings, is_within_any
from harness.specs.style import PAPER_STYLE, ViewStyle

LONGEST_WARMUP = 10 / 40  # as a fraction of the epochs; from the shortest recipe in the reference implementation
ENCODER_IMAGE_SIZE = "encoder"  # an evaluation with this `data.image_size` uses the size of its encoder's pretraining


class Folded(NamedTuple):
    """The settings at the paper's scale, the profile's rules for them, and the final settings."""

    stated: LayeredConfig
    rules: dict[str, Rule]
    settings: LayeredConfig


def fold_layers(layers: Layers, profile: Profile) -> Folded:
    """Merge the layers at the paper's scale, scale the result, and merge the values that are used as written."""
    # Views files are merged first, because the profile scales the values that they inherit from built-in files.
    literal_views, literal = _separate_named_views(layers.literal)
    override_views, overrides = _separate_named_views(layers.overrides)
    stated = _merge(layers.base, layers.own, layers.probe, literal_views, layers.cell, override_views)
    rules = _choose_rules(layers, stated, profile)
    settings = _override(convert_settings(stated, layers.base, rules), literal, rules)
    if layers.table:
        of_byol = fold_layers(layers.table, profile).settings
        settings = _merge(settings, {key: Stated(of_byol.get(key), of_byol.where(key)) for key in layers.imposed})
    if profile.is_chosen:
        apply_chosen_precision(settings)
    settings = _override(settings, overrides, rules)
    of_view = list_view_crop(settings, layers.own | layers.literal | layers.cell | layers.overrides)
    return Folded(stated, rules, _override(settings, of_view, rules))


def _separate_named_views(layer: Layer) -> tuple[Layer, Layer]:
    views = {key: one for key, one in layer.items() if key in VIEWS_KEYS and isinstance(one.value, str)}
    return views, {key: one for key, one in layer.items() if key not in views}


def _override(settings: LayeredConfig, values: Layer, rules: dict[str, Rule]) -> LayeredConfig:
    """Merge values that the profile must not scale, and delete their rules from `rules`."""
    following = {key: one for key, one in _list_following(settings, values) if key not in values}
    overridden = following | values
    for key in list(rules):
        if is_within_any(key, overridden):
            del rules[key]
    return _merge(settings, following, values)


def _list_following(settings: LayeredConfig, overrides: Layer) -> Iterator[tuple[str, Stated]]:
    """Yield the dependent values that change together with an override. Invalid values are reported later."""
    values = settings.flatten() if overrides else {}  # for speed: built-in tables have many cells and no overrides
    batch = overrides.get(BATCH_SIZE)
    if batch and values.get(BN_BATCH_SIZE) == values.get(BATCH_SIZE):
        yield BN_BATCH_SIZE, batch
    if projector := overrides.get("model.projector"):
        match values.get("model.predictor"), projector.value:
            case [*hidden, _], [*_, output]:  # predictions and projections have the same dimension
                yield "model.predictor", Stated([*hidden, output], projector.where)


def build_pretraining(settings: LayeredConfig, layers: Layers, profile: Profile) -> PretrainSpec:
    """Return a validated pretraining spec that still contains its inactive settings."""
    named = layers.cell | layers.overrides
    if named.keys().isdisjoint(ENCODER_SETTINGS):  # otherwise, the user's recipe describes another encoder
        named = layers.literal | named
    settings = resolve_backbone(settings, named)
    settings = with_derived_settings(settings, {"kind": "pretrain", "seed": 0})
    parts = reversed((*layers.own_parts, *layers.literal_parts))
    adopt_transform(settings, (layers.overrides, layers.cell, *parts, layers.base_keys))
    _shorten_warmup(settings, layers, profile)
    _drop_unused_trust(settings, layers)
    spec = settings.build(PretrainSpec, check_pretrain)
    if spec.model.weights is None:
        return spec
    _inherit_style(settings, layers, spec.model.weights.style)
    return settings.build(PretrainSpec, check_pretrain)


def _inherit_style(settings: LayeredConfig, layers: Layers, style: ViewStyle) -> None:
    """Use the augmentation style and the interpolation of an encoder, unless a file or an option states them."""
    for name, value in asdict(style).items():
        key = f"data.{name}"
        if settings.has(key) and layers.find_last(key) == "base" and key not in layers.base_keys:
            settings.set(key, value, settings.where(key))


def resolve_pretraining(layers: Layers, profile: Profile) -> PretrainSpec:
    """Return the canonical pretraining spec, with seed 0."""
    _, rules, settings = fold_layers(layers, profile)
    spec = build_pretraining(settings, layers, profile).canonical()

    # these conversions need the final number of steps
    following = {key: rule.conversion for key, rule in rules.items() if rule.conversion.follows_length}
    if not following:
        return spec
    unchanged = replace(layers, own_parts=(), literal_parts=(), cell={}, overrides={}, table=None)
    usual = fold_layers(unchanged, profile.select("optimizer.base_lr"))
    return follow_training_length(spec, following, layers.base, usual.settings.get("optimizer.base_lr"))


def resolve_evaluation(
    layers: Layers, profile: Profile, encoder_size: int, keeps_size: bool, encoder_style: ViewStyle = PAPER_STYLE
) -> EvaluationConfig:
    """Return an evaluation config that is not yet bound to an encoder.

    Args:
        layers: the settings of the evaluation.
        profile: the profile that scales the evaluation down.
        encoder_size: the image size at which the encoder was trained, in pixels.
        keeps_size: whether `encoder_size` overrides the evaluation and the profile, as for an imported encoder.
        encoder_style: the augmentation style and interpolation with which the encoder was trained.

    """
    stated, _, settings = fold_layers(layers, profile)
    if keeps_size and settings.has(IMAGE_SIZE):
        layer = layers.find_last(IMAGE_SIZE)
        if layer not in ("literal", "overrides"):
            size = ENCODER_IMAGE_SIZE if layer == "base" else stated.get(IMAGE_SIZE)
            settings.set(IMAGE_SIZE, size, settings.where(IMAGE_SIZE))
    return build_evaluation(settings, layers, encoder_size, encoder_style).canonical()


def build_evaluation(
    settings: LayeredConfig, layers: Layers, encoder_size: int, encoder_style: ViewStyle
) -> EvaluationConfig:
    """Return a validated evaluation config that still contains its inactive settings."""
    config_class = find_kinds()[layers.kind]
    names = {setting.name for setting in fields(config_class)}  # type: ignore[arg-type]  # a dataclass
    placeholders = {name: value for name, value in {"seed": 0, "subject": ""}.items() if name in names}
    settings = with_derived_settings(settings, placeholders)
    if settings.has(IMAGE_SIZE) and settings.get(IMAGE_SIZE) == ENCODER_IMAGE_SIZE:
        settings.set(IMAGE_SIZE, encoder_size, settings.where(IMAGE_SIZE))
    _inherit_style(settings, layers, encoder_style)
    config = settings.build(config_class, config_class.check)
    _check_evaluation_name(config.evaluation, settings)
    return config


def _check_evaluation_name(name: str, settings: LayeredConfig) -> None:
    """Raise ConfigError unless the name can be the first part of metric names, such as `knn.valid.top1`."""
    if "." in name:
        problem = f"'{name}' is the prefix of metric names, so it cannot contain a dot"
        raise settings.error("evaluation", f"{problem}; write {name.replace('.', '_')}")
    if name == "pretrain":
        raise settings.error("evaluation", "'pretrain' is reserved for the metrics of pretraining; choose another name")


def _merge(settings: LayeredConfig, *layers: Layer) -> LayeredConfig:
    merged = settings.copy()
    for layer in layers:
        for key, stated in layer.items():
            merged.set(key, stated.value, stated.where)
            if key == "data.views":
                resolve_pretraining_views(merged)
            elif key == "data.view":
                resolve_evaluation_view(merged)
    return merged


def _choose_rules(layers: Layers, stated: LayeredConfig, profile: Profile) -> dict[str, Rule]:
    """Return the profile's rule for each setting that it scales."""
    if layers.is_complete:
        return {}
    rules = profile.list_rules(layers.kind, layers.name, stated)
    own = {key: one for key, one in layers.own.items() if key not in layers.probe and key not in layers.cell}
    named = layers.own | layers.literal | layers.cell | layers.overrides
    rules = adapt_rules(rules, own, named, stated, layers.base, layers.name)
    if "optimizer.base_lr" in layers.literal:  # scaling the trust coefficient would change the user's step size
        rules.pop("optimizer.trust_coefficient", None)
    rules = adapt_probe_rules(rules, {key: one for key, one in layers.probe.items() if key not in layers.cell})
    return choose_rules(rules, stated, "recipe" if layers.kind == "pretrain" else "evaluation")


def _shorten_warmup(settings: LayeredConfig, layers: Layers, profile: Profile) -> None:
    """Shorten an inherited warm-up if the user or the profile has reduced the number of epochs."""
    epochs_key = "schedule.epochs"
    warmup_key = "schedule.warmup_epochs"
    if not (settings.has(epochs_key) and settings.has(warmup_key)):
        return  # validation reports this later
    epochs = settings.get(epochs_key)
    warmup = settings.get(warmup_key)
    if not (isinstance(epochs, int) and isinstance(warmup, int) and epochs > 0):
        return
    of_epochs = layers.find_last(epochs_key)
    of_warmup = layers.find_last(warmup_key)
    if of_warmup != "base" and of_warmup in ("overrides", of_epochs):
        return
    if of_warmup == "literal" and (warmup <= epochs or of_epochs not in ("cell", "overrides")):
        return
    is_too_long = warmup > epochs and (of_epochs != "base" or profile.is_chosen)
    if of_epochs in ("overrides", "literal", "own") or is_too_long:
        settings.set(warmup_key, min(warmup, int(LONGEST_WARMUP * epochs)), settings.where(warmup_key))


def _drop_unused_trust(settings: LayeredConfig, layers: Layers) -> None:
    """Remove the LARS trust coefficient if a later layer selects a different optimizer."""
    order = ("base", "own", "literal", "cell", "overrides")
    name_key = "optimizer.name"
    trust_key = "optimizer.trust_coefficient"
    changes = replace(layers, is_complete=False)  # a method also takes precedence over a standalone recipe
    is_chosen_later = order.index(changes.find_last(name_key)) > order.index(changes.find_last(trust_key))
    if is_chosen_later and settings.has(trust_key) and settings.get(name_key) != "lars":
        settings.set(trust_key, None, settings.where(name_key))


def check_learning_rate(layers: Layers) -> None:
    """Raise ConfigError if the optimizer was changed but the learning rate was not."""
    optimizer = Stated(layers.base.get("optimizer.name"), layers.base.where("optimizer.name"))
    rated = optimizer.value
    for layer in (*layers.own_parts, *layers.literal_parts, layers.cell, layers.overrides):
        stated: Layer = {}
        for key, one in layer.items():  # a key may set a whole section
            stated |= {name: Stated(value, one.where) for name, value in flatten_settings({key: one.value})}
        optimizer = stated.get("optimizer.name", optimizer)
        if "optimizer.base_lr" in stated:
            rated = optimizer.value
    if rated != optimizer.value and not (rated in ADAMS and optimizer.value in ADAMS):
        problem = f"optimizer.name: {optimizer.value} would use a learning rate meant for {rated}"
        raise ConfigError(f"{optimizer.where}: {problem}", "set optimizer.base_lr as well")


def list_metric_names() -> list[str]:
    """Return the full names of all metrics, including the metrics of each file in experiments/evaluations."""
    names = [metric.name for metric in NAMED_METRICS]
    for file in experiment_file_names("evaluations"):
        *_, root = read_with_bases("evaluations", file).values()
        config = find_kinds()[read_kind(root)]
        for metric in config.metrics:
            name = f"{root.data.get('evaluation')}.{metric.name}"
            names.append(name)
            if config.has_validation:
                names.append(validation_name(name))
    return list(dict.fromkeys(names))
