"""Reject a setting that is inactive in every run of an experiment.

A setting is inactive if another setting disables it. For example, β = 0 disables the temperature. The run is valid, but
its canonical spec drops the value. The package docstring lists the other reasons why a setting can have no effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from harness.config.cells import DeclaredCell
from harness.config.experiment import NO_EVALUATION, Experiment
from harness.config.layers import TRAINING_SETTINGS, LayerReader, Layers
from harness.config.names import is_file_name
from harness.config.profile import Profile
from harness.config.resolve import (
    build_evaluation,
    build_pretraining,
    fold_layers,
    resolve_evaluation,
    resolve_pretraining,
)
from harness.config.setting_names import EVALUATION_PREFIX, EVALUATION_VIEW, OF_BOTH_VIEWS
from harness.core.errors import ConfigError
from harness.specs.base import EvaluationConfig
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import flatten_settings, is_within, to_json_value
from harness.specs.style import PAPER_STYLE

NO_EFFECT_REMEDY = "remove it, or change the setting that disables it (see `harness config settings RECIPE`)"
_ANY_IMAGE_SIZE = 224  # which settings an evaluation ignores does not depend on its encoder
Read = Callable[[DeclaredCell], Layers]
# a file's value for both views needs to affect only one of them
_WITHOUT_VIEW = {of_view: name for name, of_views in OF_BOTH_VIEWS.items() for of_view in of_views}


def refuse_inactive_settings(cells: Sequence[DeclaredCell], reader: LayerReader, profile: Profile) -> None:
    """Raise ConfigError if a value from a cell, an override or a user's file is inactive in every cell."""
    trained = [cell for cell in cells if not cell.imported]
    evaluated = [cell for cell in cells if cell.evaluation_name != NO_EVALUATION]
    with_recipe_file = [cell for cell in trained if is_file_name(cell.recipe)]
    with_evaluation_file = [cell for cell in evaluated if is_file_name(cell.evaluation_name)]
    inactive = [
        *_find_inactive_changes(trained, reader.read_pretraining, profile, ""),
        *_find_inactive_changes(evaluated, reader.read_evaluation, profile, EVALUATION_PREFIX),
        *_find_inactive_in_files(with_recipe_file, reader.read_pretraining, profile),
        *_find_inactive_in_files(with_evaluation_file, reader.read_evaluation, profile),
    ]
    if inactive:
        where, name = inactive[0]
        raise ConfigError(f"{where}: {name}: has no effect on any run", NO_EFFECT_REMEDY)


def refuse_ineffective_grids(experiment: Experiment, cells: Sequence[DeclaredCell]) -> None:
    """Raise ConfigError if all values of a varied setting give the same runs."""
    if not any(cell.varied for cell in cells):
        return
    effective = set().union(*(cell.combination for cell in cells))
    for setting in experiment.varied:
        if setting not in effective:
            problem = f"all its values give the same runs; {NO_EFFECT_REMEDY}"
            raise experiment.error(experiment.find_place(setting), problem)


def list_inactive_settings(layers: Layers, profile: Profile) -> Iterator[str]:
    """Yield the explicitly set settings that a run ignores, such as the temperature when β = 0."""
    settings = fold_layers(layers, profile).settings
    spec: PretrainSpec | EvaluationConfig
    resolve: Callable[[Layers, Profile], object]
    if layers.kind == "pretrain":
        spec = build_pretraining(settings, layers, profile)
        resolve = resolve_pretraining
    else:
        spec = build_evaluation(settings, layers, _ANY_IMAGE_SIZE, PAPER_STYLE)
        resolve = partial(resolve_evaluation, encoder_size=_ANY_IMAGE_SIZE, keeps_size=False)
    stated = dict(flatten_settings(to_json_value(spec)))
    used = dict(flatten_settings(to_json_value(spec.canonical())))
    dropped = {name for name in stated | used if stated.get(name) != used.get(name)}
    if any(is_within(name, EVALUATION_VIEW) for name in dropped):
        dropped.add(EVALUATION_VIEW)
    for key in layers.removable | layers.cell | layers.overrides:
        if key not in dropped:
            continue
        # a dropped value may still have had an effect: τ = 0 changes the type of the target
        with suppress(ConfigError):  # the other settings are invalid without this value
            if resolve(layers.leave_out(key), profile) == resolve(layers, profile):
                yield key


def _find_inactive_changes(
    cells: Sequence[DeclaredCell], read: Read, profile: Profile, prefix: str
) -> list[tuple[str, str]]:
    """Return the origin and name of each inactive override or cell value. `prefix` selects evaluation settings."""
    places: dict[str, str] = {}
    effective: set[str] = set()
    for cell in cells:
        stated = {}
        for name, one in (cell.changes | cell.overrides).items():
            if name not in effective and name.startswith(EVALUATION_PREFIX) == bool(prefix):
                stated[name] = one.where
        if stated:
            places = stated | places
            layers = read(cell)
            inactive = {prefix + key for key in list_inactive_settings(layers, profile)}
            if prefix:  # an override may be meant for another evaluation
                inactive.update(name for name in cell.overrides if name.removeprefix(prefix) not in layers.overrides)
            elif cell.untrained:
                inactive.update(name for name in cell.overrides if name.startswith(TRAINING_SETTINGS))
            inactive |= {name for name, of_views in OF_BOTH_VIEWS.items() if inactive.issuperset(of_views)}
            effective |= stated.keys() - inactive
    return [(where, name) for name, where in places.items() if name not in effective]


def _find_inactive_in_files(cells: Sequence[DeclaredCell], read: Read, profile: Profile) -> list[tuple[str, str]]:
    """Return the origin and name of each inactive value in the user's files.

    A value that has an effect in its own file is accepted, even if an override or a later file disables it.
    """
    stated: dict[tuple[str, str], str] = {}
    effective: set[tuple[str, str]] = set()
    for cell in cells:
        for layers in _list_uses(cell, read):
            for part in (layers.removable, *layers.literal_parts):
                stated |= {_identify(key, one.where): key for key, one in part.items()}
            pending = {key: one for key, one in layers.removable.items() if _identify(key, one.where) not in effective}
            inactive = _list_inactive_if_valid(layers, profile) if pending else set()
            effective |= {_identify(key, one.where) for key, one in pending.items() if key not in inactive}
    return [(where, key) for (where, name), key in stated.items() if (where, name) not in effective]


def _list_uses(cell: DeclaredCell, read: Read) -> Iterator[Layers]:
    """Yield the layers of a cell, followed by the layers of each of its files in isolation."""
    yield read(cell)
    yield from read(replace(cell, changes={}, imposed=(), untrained=False)).list_file_stages()


def _list_inactive_if_valid(layers: Layers, profile: Profile) -> set[str]:
    try:
        return set(list_inactive_settings(layers, profile))
    except ConfigError:  # the file is valid only with overrides, so it cannot be checked in isolation
        return set(layers.removable)


def _identify(key: str, where: str) -> tuple[str, str]:
    return where, _WITHOUT_VIEW.get(key, key)
