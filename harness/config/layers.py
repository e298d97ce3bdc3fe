"""Collect the layers of settings for a cell's pretraining or evaluation: files, method, cell and overrides."""

from __future__ import annotations

import operator
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property, reduce
from typing import Any, get_origin, get_type_hints

from harness.config.cells import DeclaredCell, Layer, Stated
from harness.config.encoders import calibrate_by_default
from harness.config.experiment import CUSTOM_DATA_EVALUATION, NO_EVALUATION, Experiment
from harness.config.layered_config import LayeredConfig, list_defaults, with_defaults
from harness.config.names import FileKind, is_file_name, read_with_bases
from harness.config.setting_files import arrange_views, nest_settings, read_settings
from harness.config.setting_names import (
    ENCODER_SETTINGS,
    EVALUATION_PREFIX,
    EVALUATION_VIEW,
    VIEWS_KEYS,
    Scope,
)
from harness.config.views import resolve_evaluation_view, resolve_pretraining_views
from harness.config.yaml_document import YamlDocument
from harness.core.custom_code import is_saved_copy
from harness.core.from_dict import unknown_name_message
from harness.specs.custom_method import METHOD_SETTINGS_KEY
from harness.specs.kinds import find_kinds
from harness.specs.method_file import MethodFile
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import is_within, is_within_any

DATASET = "data.dataset"
IMAGE_SIZE = "data.image_size"
BATCH_SIZE = "schedule.batch_size"
BN_BATCH_SIZE = "schedule.bn_batch_size"
TRAINING_SETTINGS = ("objective.", "optimizer.", "schedule.", "model.projector", "model.predictor")
BYOLS_PROBES = ("linear_imagenet", "linear_places365")  # the only evaluations that a method may modify
# Like the ImageNet evaluations, these use the pretraining dataset. All others measure transfer to a fixed dataset.
_ON_PRETRAINING_DATA = (CUSTOM_DATA_EVALUATION, "linear_raft")


@dataclass(frozen=True, kw_only=True)
class Layers:
    """The sources of the settings of one pretraining or evaluation run. Later layers take precedence.

    Attributes:
        kind, name: the kind of run, and the root file of the `extends` chain. They select the profile's rules.
        base: the content of the root file, with defaults filled in.
        base_keys: the settings that the root file sets explicitly.
        is_complete: whether the root file is a standalone custom file, in which case the profile scales nothing.
        own_parts: the values of each built-in file that extends the root, in order, and of a method's recipe.
        probe: the values of a method's linear probe.
        literal_parts: the values of each custom file that extends the root. They are used as written.
        cell: the cell's values, and the values that its method's code determines.
        overrides: the values of `--set`, `--grid` and `--data`.
        table, imposed: for a recipe added to a built-in table, the layers of BYOL's cell and the settings they fix.
        unapplied: the settings in `literal_parts` that this cell cannot apply.
        inherited: the settings that an evaluation inherits from its pretraining run.

    """

    kind: str
    name: str
    base: LayeredConfig
    base_keys: tuple[str, ...]
    is_complete: bool
    own_parts: tuple[Layer, ...]
    literal_parts: tuple[Layer, ...]
    probe: Layer = field(default_factory=dict)
    cell: Layer = field(default_factory=dict)
    overrides: Layer = field(default_factory=dict)
    table: Layers | None = None
    imposed: tuple[str, ...] = ()
    unapplied: tuple[str, ...] = ()
    inherited: tuple[str, ...] = ()

    @cached_property
    def own(self) -> Layer:
        return reduce(operator.or_, self.own_parts, {})

    @cached_property
    def literal(self) -> Layer:
        """Merge `literal_parts`, dropping values that a later file, the cell or a views override replaces."""
        literal: Layer = {}
        for part in self.literal_parts:
            literal = _leave_out(literal, part) | part
        literal = _leave_out(literal, self.cell.keys() - {METHOD_SETTINGS_KEY})
        literal = _leave_out(literal, {*self.unapplied, *(self.overrides.keys() & VIEWS_KEYS)})
        of_method = self.cell[METHOD_SETTINGS_KEY].value if METHOD_SETTINGS_KEY in self.cell else {}
        for key in list(literal):
            section, _, name = key.rpartition(".")
            if section == METHOD_SETTINGS_KEY and name not in of_method:  # it can be meant for another row's method
                del literal[key]
        return literal

    @property
    def removable(self) -> Layer:
        """Return the values that the user's files could omit. A standalone file must contain all other settings."""
        optional = [key for key in self.base_keys if key in self._defaults] if self.is_complete else []
        return {key: Stated(self.base.get(key), self.base.where(key)) for key in optional} | self.literal

    @property
    def _defaults(self) -> dict[str, Any]:
        return list_defaults(_find_class(self.kind))

    def find_last(self, key: str) -> str:
        """Return the name of the last layer that sets a setting or its enclosing section."""
        for layer in ("overrides", "cell", "literal", "probe", "own"):
            if is_within_any(key, getattr(self, layer)):
                return layer
        return "literal" if self.is_complete and key in self.base_keys else "base"

    def find_written(self, key: str) -> Stated | None:
        """Return a setting's value from the user's files, unless a built-in table fixes the setting."""
        if key in self.imposed:
            return None
        written: Layer = reduce(operator.or_, self.literal_parts, {})
        if key in written:
            return written[key]
        if self.is_complete and key in self.base_keys:
            return Stated(self.base.get(key), self.base.where(key))
        return None

    def leave_out(self, key: str) -> Layers:
        """Return the layers as if neither the user nor the cell had stated a setting."""
        base = self.base.copy()
        if self.is_complete and key in self._defaults and base.has(key):
            base.set(key, self._defaults[key], base.where(key))
        parts = tuple(_leave_out(part, [key]) for part in self.literal_parts)
        cell = _leave_out(self.cell, [key])
        return replace(self, base=base, literal_parts=parts, cell=cell, overrides=_leave_out(self.overrides, [key]))

    def list_file_stages(self) -> Iterator[Layers]:
        """Yield the layers of each of the user's files without the files that extend it, and without overrides."""
        if self.is_complete:
            yield replace(self, own_parts=(), literal_parts=(), probe={}, cell={}, overrides={})
        for count in range(1, len(self.literal_parts) + 1):
            yield replace(self, literal_parts=self.literal_parts[:count], overrides={})


def _find_class(kind: str) -> type:
    return PretrainSpec if kind == "pretrain" else find_kinds()[kind]


def _leave_out(layer: Layer, names: Collection[str]) -> Layer:
    return {key: one for key, one in layer.items() if not is_within_any(key, names)}


class LayerReader:
    """Finds the layers of the cells of an experiment; each recipe and evaluation is read once."""

    def __init__(self, experiment: Experiment) -> None:
        self._imports = experiment.imports
        self._evaluations = [name for name in experiment.evaluations if name != NO_EVALUATION]
        self._files: dict[tuple[FileKind, str, str], Layers] = {}

    def read_pretraining(self, cell: DeclaredCell) -> Layers:
        layers = self._read_file("recipes", cell.recipe, cell.recipe_where, cell.method)
        layers = replace(layers, unapplied=tuple(cell.unapplied))
        if cell.untrained:  # training settings may be valid only together with a grid, which this cell does not have
            parts = [_leave_out(part, _list_training_settings(part)) for part in layers.literal_parts]
            layers = replace(layers, literal_parts=tuple(parts))
        of_cell = _select(cell.changes, of_evaluation=False)
        if method := cell.method:
            recipe = _add_bn_batch_size(_make_layer(method.recipe, method.where), layers)
            layers = replace(layers, own_parts=(*layers.own_parts, recipe))
            of_cell = _make_layer(method.fixed, method.file) | of_cell
        if cell.imposed:
            table = self._read_file("recipes", cell.table_recipe, cell.recipe_where)
            imposed = {
                key: of_cell.get(key, Stated(table.base.get(key), table.base.where(key))) for key in cell.imposed
            }
            layers = replace(layers, table=replace(table, cell=imposed), imposed=cell.imposed)
            of_cell = imposed | of_cell
        return replace(
            layers, cell=_add_bn_batch_size(of_cell, layers), overrides=_select(cell.overrides, of_evaluation=False)
        )

    def read_evaluation(self, cell: DeclaredCell) -> Layers:
        layers = self._read_file("evaluations", cell.evaluation_name, cell.evaluation_where)
        if cell.method and not cell.untrained and cell.evaluation_name in BYOLS_PROBES:
            layers = replace(layers, probe=_make_layer(cell.method.probe, cell.method.where))
        overrides = _select(cell.overrides, of_evaluation=True)
        overrides = {key: one for key, one in overrides.items() if not self._is_only_of_others(key, layers, cell)}
        layers = replace(layers, cell=_select(cell.changes, of_evaluation=True), overrides=overrides)
        return self._follow_pretraining(layers, cell)

    def _is_only_of_others(self, key: str, own: Layers, cell: DeclaredCell) -> bool:
        """Return whether a cell's evaluation lacks a setting that another evaluation of the experiment has."""
        if is_within(key, EVALUATION_VIEW):  # the view may be None in the file
            key = EVALUATION_VIEW
        if own.base.has(key):
            return False
        others = [name for name in self._evaluations if name != cell.evaluation_name]
        return any(self._read_file("evaluations", name, cell.evaluation_where).base.has(key) for name in others)

    def _follow_pretraining(self, layers: Layers, cell: DeclaredCell) -> Layers:
        """Give an evaluation the dataset and the image size that the user has chosen for pretraining."""
        recipe = self.read_pretraining(cell) if is_file_name(cell.recipe) else None
        for key in _list_inheritable(layers, cell):
            if key in cell.overrides:
                layers = replace(layers, overrides=layers.overrides | {key: cell.overrides[key]})
            elif recipe and (written := recipe.find_written(key)):
                layers = replace(layers, literal_parts=({key: written}, *layers.literal_parts))
            else:
                continue
            layers = replace(layers, inherited=(*layers.inherited, key))
        return layers

    def _read_file(self, kind: FileKind, name: str, where: str, method: MethodFile | None = None) -> Layers:
        """Return the layers of a file. Short names in a custom recipe may refer to settings of `method`."""
        key = kind, name, method.sha256 if method and is_file_name(name) else ""
        if key not in self._files:
            self._files[key] = self._read_layers(kind, name, where, method)
        return self._files[key]

    def _read_layers(self, file_kind: FileKind, name: str, where: str, method: MethodFile | None) -> Layers:
        documents = read_with_bases(file_kind, name, where)
        *extending, root_name = documents
        root = documents[root_name]
        if file_kind == "recipes":
            kind = "pretrain"
            prefix = ""
            scope = Scope(dict.fromkeys(documents, where), {})
        else:
            kind = read_kind(root)
            prefix = EVALUATION_PREFIX
            scope = Scope({}, {}, kinds=[kind])
        values = {root_name: self._read_layer(root, scope, prefix)}
        if method:
            scope = Scope({}, {}, methods=[method])
        values |= {reference: self._read_layer(documents[reference], scope, prefix) for reference in extending}
        literal = [reference for reference in documents if is_file_name(reference)]
        return Layers(
            kind=kind,
            name=root_name,
            base=_build_base(kind, root, values[root_name], prefix),
            base_keys=tuple(values[root_name]),
            is_complete=root_name in literal,
            own_parts=tuple(values[reference] for reference in reversed(extending) if reference not in literal),
            literal_parts=tuple(values[reference] for reference in reversed(extending) if reference in literal),
        )

    def _read_layer(self, document: YamlDocument, scope: Scope, prefix: str) -> Layer:
        """Return the values of one file, with encoder references replaced by the names of the imported encoders."""
        values, places = read_settings(document, scope, prefix)
        for key in ENCODER_SETTINGS:
            word = values.get(key)
            if not isinstance(word, str):
                continue
            if is_saved_copy(document.path) and is_file_name(word):  # the description comes with the results file
                values[key] = str(document.path.parents[2] / word)
            else:
                values[key] = self._imports.get(str(document.path), {}).get(word, word)
        return {key: Stated(value, places[key]) for key, value in values.items()}


def _build_base(kind: str, document: YamlDocument, layer: Layer, prefix: str) -> LayeredConfig:
    """Return the settings of a root file, with defaults filled in."""
    spec_class = _find_class(kind)
    if BATCH_SIZE in layer and BN_BATCH_SIZE not in layer:
        layer = layer | {BN_BATCH_SIZE: layer[BATCH_SIZE]}
    named_views = tuple(f"{key}." for key in VIEWS_KEYS if key in layer)
    values = {key: one.value for key, one in layer.items() if not key.startswith(named_views)}
    for key, hint in get_type_hints(spec_class).items():
        if get_origin(hint) is tuple and isinstance(values.get(key), int | float):
            values[key] = [values[key]]  # such as a single learning rate of a probe
    base = LayeredConfig(replace(document, data=nest_settings(values)), prefix)
    base.note_places({key: layer[key].where for key in values if key not in document.lines})
    resolve_pretraining_views(base)
    resolve_evaluation_view(base)
    base = with_defaults(calibrate_by_default(base), spec_class)
    for key, one in layer.items():
        if key not in values:
            base.set(key, one.value, one.where)
    return base


def read_kind(evaluation: YamlDocument) -> str:
    if "kind" not in evaluation.data:
        raise evaluation.error("kind", "is missing")
    kind = evaluation.data["kind"]
    if not isinstance(kind, str) or kind not in find_kinds():
        raise evaluation.error("kind", unknown_name_message(kind, find_kinds(), "kind of evaluation"))
    return kind


def _list_inheritable(evaluation: Layers, cell: DeclaredCell) -> list[str]:
    """Return the settings that an evaluation inherits from pretraining: only a built-in file may have set them."""
    base = evaluation.base
    keys = []
    if evaluation.name in _ON_PRETRAINING_DATA or (base.has(DATASET) and base.get(DATASET) == "imagenet"):
        keys.append(DATASET)
    # `image_size: encoder` is always inherited, and an imported encoder has a fixed image size
    if base.has(IMAGE_SIZE) and isinstance(base.get(IMAGE_SIZE), int) and not cell.imported:
        keys.append(IMAGE_SIZE)
    return [key for key in keys if evaluation.find_last(key) == "base"]


def _list_training_settings(layer: Layer) -> list[str]:
    return [key for key in layer if key.startswith(TRAINING_SETTINGS)]


def _add_bn_batch_size(layer: Layer, earlier: Layers) -> Layer:
    """Set `bn_batch_size` to a method's or cell's batch size, if the inherited value does not divide it."""
    if BATCH_SIZE not in layer or BN_BATCH_SIZE in layer:
        return layer
    inherited = earlier.base.flatten() | {key: one.value for key, one in (earlier.own | earlier.literal).items()}
    batch_size = layer[BATCH_SIZE].value
    bn_batch_size = inherited.get(BN_BATCH_SIZE)
    if not (isinstance(batch_size, int) and isinstance(bn_batch_size, int) and bn_batch_size > 0):
        return layer  # validation reports this later
    return layer | {BN_BATCH_SIZE: layer[BATCH_SIZE]} if batch_size % bn_batch_size else layer


def _make_layer(values: Mapping[str, Any], where: str) -> Layer:
    return {key: Stated(value, where) for key, value in values.items()}


def _select(layer: Layer, of_evaluation: bool) -> Layer:
    """Return either the evaluation settings, without their prefix, or the pretraining settings."""
    selected = {key: one for key, one in layer.items() if key.startswith(EVALUATION_PREFIX) == of_evaluation}
    prefix = EVALUATION_PREFIX if of_evaluation else ""
    return arrange_views({key.removeprefix(prefix): one for key, one in selected.items()}, prefix)
