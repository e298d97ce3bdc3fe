"""Define layers, which map the full names of settings to values, and merge them."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from harness.config.place import Place
from harness.config.settings.names import CLEARABLE_SECTIONS, EVALUATION_VIEW

DATASET = "data.dataset"
IMAGE_SIZE = "data.image_size"
OPTIMIZER = "optimizer.name"
BASE_LR = "optimizer.base_lr"
BATCH_SIZE = "schedule.batch_size"
BN_BATCH_SIZE = "schedule.bn_batch_size"
EPOCHS = "schedule.epochs"
WARMUP = "schedule.warmup_epochs"
LONGEST_WARMUP = 10 / 40  # as a fraction of the epochs; from the shortest recipe in the reference implementation


class Assignment(NamedTuple):
    """The value that a file or an option assigns to a setting, and where it does so.

    The values in overrides and in the user's files are literal: they are used as written.
    """

    value: Any
    where: Place
    is_literal: bool = False


Layer = dict[str, Assignment]


def make_layer(values: Mapping[str, Any], where: Place) -> Layer:
    return {name: Assignment(value, where) for name, value in values.items()}


def list_values(layer: Layer) -> dict[str, Any]:
    return {name: assignment.value for name, assignment in layer.items()}


def select_literal(layer: Layer) -> Layer:
    return {name: assignment for name, assignment in layer.items() if assignment.is_literal}


def flatten_mapping(data: Mapping[str, Any], section: str = "") -> Iterator[tuple[str, Any]]:
    """Yield each value with its dotted name. An empty mapping is a value only where the user chooses the names."""
    for name, value in data.items():
        key = f"{section}{name}"
        if not isinstance(value, Mapping):
            yield key, value
        elif value:
            yield from flatten_mapping(value, f"{key}.")
        elif key.endswith(CLEARABLE_SECTIONS):
            yield key, {}


def nest_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Convert dotted names to nested mappings."""
    nested: dict[str, Any] = {}
    for name, value in values.items():
        *sections, last = name.split(".")
        target = nested
        for section in sections:
            if not (target.get(section) and isinstance(target[section], dict)):
                target[section] = {}
            target = target[section]
        target[last] = value
    return nested


def spell_out(layer: Layer) -> Layer:
    """Replace the mappings in a layer by their single settings. The more specific name wins.

    >>> layer = make_layer({"schedule.epochs": 5, "schedule": {"epochs": 2, "decay": "none"}}, Place("mine.yaml"))
    >>> list_values(spell_out(layer))
    {'schedule.epochs': 5, 'schedule.decay': 'none'}
    """
    single = {}
    for name in sorted(layer, key=lambda name: name.count(".")):
        for key, value in flatten_mapping({name: layer[name].value}):
            single[key] = layer[name]._replace(value=value)
    return single


def overlay(layers: Iterable[Layer]) -> Layer:
    """Return the last value of each setting, in the order in which the values were set."""
    merged: Layer = {}
    for layer in layers:
        for name, assignment in layer.items():
            merged.pop(name, None)
            merged[name] = assignment
    return merged


def merge(*layers: Layer) -> Layer:
    """Overlay layers, and let dependent settings follow each change unless the same layer sets them.

    >>> recipe = make_layer({BATCH_SIZE: 4096, BN_BATCH_SIZE: 4096}, Place("byol.yaml"))
    >>> list_values(merge(recipe, make_layer({BATCH_SIZE: 256}, Place("--set"))))
    {'schedule.bn_batch_size': 256, 'schedule.batch_size': 256}
    """
    merged: Layer = {}
    for layer in filter(None, layers):
        merged = overlay([merged, dict(_list_following(list_values(merged), layer)), layer])
    return merged


def _list_following(earlier: Mapping[str, Any], layer: Layer) -> Iterator[tuple[str, Assignment]]:
    """Yield the dependent settings that change with a layer. Invalid values are reported when the spec is built."""
    if batch := layer.get(BATCH_SIZE):
        match earlier.get(BN_BATCH_SIZE), batch.value:
            case int(part), int(size) if part != earlier.get(BATCH_SIZE) and part > 0 and size % part == 0:
                pass  # batch norm deliberately uses a part of the batch, which still fits
            case _:
                yield BN_BATCH_SIZE, Assignment(batch.value, batch.where)
    if projector := layer.get("model.projector"):
        match earlier.get("model.predictor"), projector.value:
            case [*hidden, _], [*_, output]:  # predictions and projections have the same dimension
                yield "model.predictor", Assignment([*hidden, output], projector.where)
    if epochs := layer.get(EPOCHS):
        match earlier.get(WARMUP), epochs.value:
            case int(warmup), int(length) if warmup > LONGEST_WARMUP * length > 0:
                yield WARMUP, Assignment(int(LONGEST_WARMUP * length), epochs.where)
    for name in ("crop_scale", "flip_prob"):
        if of_view := layer.get(f"{EVALUATION_VIEW}.{name}"):
            yield f"data.{name}", Assignment(of_view.value, of_view.where)
