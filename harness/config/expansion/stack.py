"""Stack the layers of a run: built-in files, the method, the user's files, the cell, and the overrides."""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, fields
from functools import cache, cached_property, partial
from pathlib import Path
from typing import Any

from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import DEFAULT_RECIPE, Experiment
from harness.config.find_files import FileKind, is_file_name
from harness.config.place import Place
from harness.config.settings.layers import (
    DATASET,
    IMAGE_SIZE,
    Assignment,
    Layer,
    list_values,
    make_layer,
    merge,
    overlay,
    select_literal,
    spell_out,
)
from harness.config.settings.names import (
    ENCODER_SETTINGS,
    EVALUATION_PREFIX,
    FURTHER_VIEWS,
    VIEWS,
    split_views,
    suggest_settings,
)
from harness.config.settings.recipes import read_kind, read_layers
from harness.config.settings.scope import Scope
from harness.config.settings.views import read_preset, spell_out_views
from harness.core.custom_code import is_saved_copy
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words
from harness.specs.custom_method import METHOD_SETTINGS_KEY
from harness.specs.kinds import find_kinds
from harness.specs.meanings import list_defaults
from harness.specs.method_analysis import CLASS_SETTINGS, explain_unused_setting
from harness.specs.method_file import MethodFile
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import is_within_any
from harness.specs.views import FurtherViews

TRANSFORM = f"{VIEWS}.transform"
BYOLS_PROBES = ("linear_imagenet", "linear_places365")  # the only evaluations that a method may modify
_OF_A_GROUP = [field.name for field in fields(FurtherViews) if field.name not in list_defaults(FurtherViews)]


@dataclass(frozen=True, kw_only=True)
class Stack:
    """The layers of a pretraining or evaluation run. An evaluation's settings have no prefix here.

    Attributes:
        kind, root, method: the kind of run, the built-in file that it builds on, and the name of its custom method.
            They select the profile's rules. `root` is empty for a standalone file, which is never scaled.
        of_root: the values in the file at the root of the chain of `extends`, to which a missing value belongs.
        layers: from the lowest to the highest precedence.
        usual: the values of the root file and the defaults, for which the profile's rules are written.
        derived: the values that a method, or a built-in file that extends the root, changes.
        requested: the values that the method, the user's files, the cell and the overrides ask for.
        of_cell: the settings that the cell or an override names.
        overruled: the values in the user's files that a cell or a preset replaces.
        ignored: the settings in `requested` that this run does not have, each with the reason.

    """

    kind: str
    root: str
    method: str
    of_root: Layer
    layers: list[Layer]
    usual: dict[str, Any]
    derived: dict[str, Any]
    requested: Layer
    of_cell: Collection[str]
    overruled: Layer
    ignored: dict[str, str]

    @property
    def prefix(self) -> str:
        return "" if self.kind == "pretrain" else EVALUATION_PREFIX

    @cached_property
    def literal(self) -> Layer:
        return select_literal(overlay(self.layers))


class StackReader:
    """Stacks the layers of the cells of an experiment; each file is read once."""

    def __init__(self, experiment: Experiment) -> None:
        self._imports = experiment.origin.imports
        self._overrides = [*experiment.set.items(), *experiment.grid.items(), *experiment.paired.items()]
        self._files: dict[tuple[FileKind, str, str], dict[str, Layer]] = {}
        self._read_preset = cache(read_preset)

    def stack_pretraining(self, cell: DeclaredCell) -> Stack:
        files = self._read("recipes", cell.recipe, cell.recipe_where.text, cell.method)
        given: Layer = {}
        of_method: Layer = {}
        if method := cell.method:
            recipe = make_layer(method.recipe, Place(method.where))
            of_method = {name: assignment for name, assignment in recipe.items() if name not in method.descriptive}
            described = {name: assignment for name, assignment in recipe.items() if name in method.descriptive}
            given = make_layer(method.fixed, Place(method.file)) | described
            if is_file_name(next(iter(files))):  # a standalone recipe need not describe what a class builds itself
                (byol,) = self._read("recipes", DEFAULT_RECIPE, cell.recipe_where.text).values()
                given = {name: assignment for name, assignment in byol.items() if name in CLASS_SETTINGS} | given
        return self._stack(cell, "pretrain", files, given, of_method, partial(_explain_pretraining_lack, cell))

    def stack_evaluation(self, cell: DeclaredCell, of_encoder: Layer) -> Stack:
        """Stack an evaluation, which may inherit the dataset and the image size from the values `of_encoder`."""
        files = self._read("evaluations", cell.evaluation_name, cell.evaluation_where.text)
        root, *_ = files
        usual = list_values(files[root])
        inheritable = self.list_inheritable(cell.evaluation_name, cell.evaluation_where.text)
        inherited = {name: of_encoder[name] for name in inheritable if name in of_encoder}
        probe: Layer = {}
        if cell.method and not cell.untrained and cell.evaluation_name in BYOLS_PROBES:
            probe = make_layer(cell.method.probe, Place(cell.method.where))
        explain = partial(_explain_evaluation_lack, cell.evaluation_name, usual["kind"])
        return self._stack(cell, usual["kind"], files, inherited, probe, explain)

    def list_inheritable(self, evaluation: str, where: str) -> list[str]:
        """Return which of the dataset and the image size an evaluation takes from the pretraining."""
        files = self._read("evaluations", evaluation, where)
        root, *_ = files
        stated = overlay(files.values())
        inheritable = [] if DATASET in stated else [DATASET]
        size = files[root].get(IMAGE_SIZE)
        if size and isinstance(size.value, int) and size is stated[IMAGE_SIZE]:
            inheritable.append(IMAGE_SIZE)
        return inheritable

    def _stack(
        self,
        cell: DeclaredCell,
        kind: str,
        files: Mapping[str, Layer],
        given: Layer,
        of_method: Layer,
        explain_lack: Callable[[str, Any, Mapping[str, Any]], str],
    ) -> Stack:
        """Stack the built-in `files`, `given`, `of_method`, the user's `files`, the cell and the overrides.

        The values `given` need not have an effect, whereas those of the later layers count as requested.
        `explain_lack(name, value, all_values)` says why this run cannot take a value, or returns "" if it can.
        """
        root, *_ = files
        built_in = [layer for file, layer in files.items() if not is_file_name(file)]
        of_files = [layer for file, layer in files.items() if is_file_name(file)]
        of_cell = [_select(cell.changes, kind), _select(cell.overrides, kind)]
        lower = [*built_in, spell_out(given)]
        upper = [spell_out(of_method), *of_files, *of_cell]
        layers = self._spell_out([*lower, *upper], cell.left_out)

        # A value of the upper layers is requested unless a later one replaces it. So are those in the user's presets.
        final = overlay(layers)
        named = _select_stated(final, upper)
        literal = select_literal(final)
        of_user = {name: literal[name] for name in literal if literal[name] != given.get(name)}
        in_files = overlay(map(split_views, of_files))

        # Leave out the values that this run cannot take.
        values = list_values(final)
        reasons = {name: explain_lack(name, assignment.value, values) for name, assignment in named.items()}
        ignored = {name: reason for name, reason in reasons.items() if reason}
        if ignored:
            left_out = set(cell.left_out)
            for layer in layers:
                left_out |= {(name, layer[name].where) for name in _select_stated(layer, upper).keys() & ignored}
            layers = self._spell_out([*lower, *upper], left_out)  # again, because such a value may name a preset

        base = overlay(self._spell_out(built_in[:1]))
        derived = merge(*self._spell_out([*lower, upper[0]]))
        return Stack(
            kind=kind,
            root="" if is_file_name(root) else root,
            method=cell.method.name if cell.method else "",
            of_root=files[root],
            layers=layers,
            usual=list_defaults(find_spec_class(kind)) | list_values(base),
            derived={
                name: assignment.value for name, assignment in derived.items() if assignment is not base.get(name)
            },
            requested=named | of_user,
            of_cell=_select_stated(final, of_cell).keys(),
            overruled={name: in_files[name] for name in in_files if name not in literal},
            ignored=ignored,
        )

    def _spell_out(self, layers: list[Layer], left_out: Collection[tuple[str, Place]] = ()) -> list[Layer]:
        """Spell out the augmentations, and skip the values `left_out`, which may name a preset or be inside one."""
        return _leave_out(spell_out_views(_leave_out(layers, left_out), self._read_preset), left_out)

    def _read(self, kind: FileKind, name: str, where: str, method: MethodFile | None = None) -> dict[str, Layer]:
        """Return the layers of a file and its bases. Short names in a user's recipe may mean settings of `method`."""
        key = kind, name, method.sha256 if method and is_file_name(name) else ""
        if key not in self._files:
            if kind == "evaluations":
                scope = Scope({}, {}, kinds=[read_kind(name, where)])
            else:
                scope = Scope({}, {}, methods=[method]) if method else Scope({name: where}, {}, self._overrides)
            files = self._files[key] = read_layers(kind, name, where, scope)
            for file, layer in files.items():
                for setting in layer.keys() & ENCODER_SETTINGS:
                    layer[setting] = self._name_import(file, layer[setting])
        return self._files[key]

    def _name_import(self, file: str, encoder: Assignment) -> Assignment:
        """Replace a recipe's reference to an encoder by the name under which the encoder was imported."""
        word = encoder.value
        if not isinstance(word, str):
            return encoder
        if is_saved_copy(Path(file)) and is_file_name(word):  # the description comes with the results file
            return encoder._replace(value=str(Path(file).parents[2] / word))
        return encoder._replace(value=self._imports.get(file, {}).get(word, word))


def find_spec_class(kind: str) -> type:
    return PretrainSpec if kind == "pretrain" else find_kinds()[kind]


def _select_stated(values: Layer, layers: Iterable[Layer]) -> Layer:
    """Return the values that one of the layers states, for one view or for all, but not through a preset."""
    stated = {id(assignment) for layer in layers for assignment in layer.values()}
    return {name: assignment for name, assignment in values.items() if id(assignment) in stated}


def _select(layer: Layer, kind: str) -> Layer:
    """Return the settings of a layer that belong to a kind of run."""
    is_evaluation = kind != "pretrain"
    names = [name for name in layer if name.startswith(EVALUATION_PREFIX) == is_evaluation]
    return spell_out({name.removeprefix(EVALUATION_PREFIX): layer[name] for name in names})


def _leave_out(layers: list[Layer], values: Collection[tuple[str, Place]]) -> list[Layer]:
    """Return the layers without some values, each given by its name and origin."""

    def keep_others(layer: Layer) -> Layer:
        return {name: assignment for name, assignment in layer.items() if (name, assignment.where) not in values}

    return list(map(keep_others, layers)) if values else layers


def _explain_pretraining_lack(cell: DeclaredCell, name: str, value: Any, settings: Mapping[str, Any]) -> str:
    """Return why a cell's augmentations or method cannot take a value, or an empty string if they can."""
    section, _, last = name.rpartition(".")
    if f"{TRANSFORM}.sha256" in settings:
        if name.startswith(f"{VIEWS}."):
            return "applies only to built-in augmentations; change the transform's file instead"
        if name in ("data.mean", "data.std") and value != settings[f"{TRANSFORM}.{last}"]:
            return "differs from MEAN and STD in the transform's file; declare them only there"
    if section.startswith(f"{FURTHER_VIEWS}."):
        missing = [other for other in _OF_A_GROUP if f"{section}.{other}" not in settings]
        return f"the augmentations have no such views; new views also need {join_words(missing)}" if missing else ""
    if section == f"{VIEWS}.second" and settings.get("objective.name") == "supervised":
        is_equal = value == settings.get(f"{VIEWS}.first.{last}")
        return "" if is_equal else f"must equal {VIEWS}.first.{last}: supervised training uses one view"
    if (name, value) == ("objective.tau_schedule", "cosine") and settings.get("objective.tau_base") == 0:
        return "a tau of 0 stays 0; for a rising tau, start at a small value such as 1e-6"
    return _explain_method_lack(cell, name, value)


def _explain_method_lack(cell: DeclaredCell, name: str, value: Any) -> str:
    section, _, last = name.rpartition(".")
    method = cell.method
    known = method.settings if method else {}
    if section == METHOD_SETTINGS_KEY and last not in known:
        return unknown_name_message(last, known)
    if method is None:
        return ""
    if name in method.unused:  # the value would give an identical run a new key
        defaults = list_defaults(PretrainSpec)
        return "" if name in defaults and value == defaults[name] else explain_unused_setting(method.name, name)
    if is_within_any(name, method.objective) and value != method.objective.get(name) and name not in cell.changes:
        own = f"; the method's own settings are {join_words(known)}" if known else ""
        return f"is fixed by {method.file} and cannot be set here; leave it out{own}"
    return ""


def _explain_evaluation_lack(evaluation: str, kind: str, name: str, _value: Any, _settings: Mapping[str, Any]) -> str:
    """Return an explanation if a setting belongs only to other kinds of evaluation."""
    names = Scope({}, {}, kinds=[kind]).evaluation_names
    of_all = Scope({}, {}, kinds=find_kinds()).evaluation_names
    if is_within_any(EVALUATION_PREFIX + name, names) or not is_within_any(EVALUATION_PREFIX + name, of_all):
        return ""
    return f"is not a setting of the evaluation {evaluation}; {suggest_settings(name, names)}"
