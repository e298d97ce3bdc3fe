"""Remove the settings that do not apply to a cell, and reject a setting that applies to no cell.

In a comparison, a setting may apply to only some methods. For example, a method that trains with SGD has no LARS trust
coefficient. Its cells then keep the run keys that they would have without the setting.

Unlike an inactive setting (inactive_settings.py), such a value would make the cell invalid, or give an identical run a
new key. It is therefore removed before the cell's specs are built.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from harness.config.cells import DeclaredCell, Layer, Stated
from harness.config.experiment import DEFAULT_RECIPE, Experiment
from harness.config.inactive_settings import NO_EFFECT_REMEDY, list_inactive_settings, refuse_ineffective_grids
from harness.config.layered_config import list_defaults
from harness.config.layers import LayerReader
from harness.config.names import is_file_name
from harness.config.profile import PAPER_SCALE, Profile
from harness.config.resolve import resolve_pretraining
from harness.core.errors import ConfigError, InapplicableSettingError
from harness.specs.method_file import MethodFile
from harness.specs.pretraining import PretrainSpec
from harness.specs.unused_settings import explain_unused_setting


class SettingFilter:
    """Finds the pretraining settings that the cells of one experiment cannot apply."""

    def __init__(self, reader: LayerReader, profile: Profile) -> None:
        self._reader = reader
        self._profile = profile
        self._inactive_in_recipes: dict[str, list[str]] = {}  # by the hash of a method

    def remove_unapplied(self, cell: DeclaredCell) -> DeclaredCell:
        """Return the cell without the values that it cannot apply; its `unapplied` says why."""
        if cell.imported:
            return cell
        if is_file_name(cell.recipe):
            cell = replace(cell, written=self._list_written(cell))
        if method := cell.method:
            cell = _remove(cell, _explain_unused(cell, method))
        while errors := self._find_inapplicable(cell):
            cell = _remove(cell, errors)
        if method:
            cell = replace(cell, unapplied=self._explain_inactive_recipe(cell, method) | cell.unapplied)
        return cell

    def _list_written(self, cell: DeclaredCell) -> Layer:
        """Return the values of the user's recipe, except defaults such as `output_norm: false`."""
        defaults = list_defaults(PretrainSpec)
        literal = self._reader.read_pretraining(cell).literal
        return {name: one for name, one in literal.items() if name not in defaults or one.value != defaults[name]}

    def _find_inapplicable(self, cell: DeclaredCell) -> dict[str, str]:
        """Return an error for the first user value that needs a different objective, optimizer, encoder or views."""
        if not (cell.overrides or cell.written):
            return {}
        layers = self._reader.read_pretraining(cell)
        try:
            resolve_pretraining(layers, self._profile)
        except InapplicableSettingError as error:
            return {error.setting: str(error)} if error.setting in layers.literal | cell.overrides else {}
        except ConfigError:  # building the cell reports it
            return {}
        return {}

    def _explain_inactive_recipe(self, cell: DeclaredCell, method: MethodFile) -> dict[str, str]:
        """Return an error for each value of a method's recipe that the rest of that recipe makes ineffective.

        A value that only an override disables is accepted, such as `residual_scale` with a timm encoder.
        """
        if method.sha256 not in self._inactive_in_recipes:
            alone = replace(cell, recipe=DEFAULT_RECIPE, changes={}, overrides={})
            self._inactive_in_recipes[method.sha256] = self._list_inactive(alone, method, method.recipe)
        inactive = self._list_inactive(cell, method, self._inactive_in_recipes[method.sha256])
        return {name: f"{method.where}: recipe: {name}: has no effect; {NO_EFFECT_REMEDY}" for name in inactive}

    def _list_inactive(self, cell: DeclaredCell, method: MethodFile, names: Collection[str]) -> list[str]:
        """Return the settings among `names` whose values in the method's recipe have no effect in a cell."""
        values = {name: Stated(value, method.where) for name, value in method.recipe.items() if name in names}
        if not values:
            return []
        rest = {name: value for name, value in method.recipe.items() if name not in names}
        as_overrides = replace(cell, method=replace(method, recipe=rest), overrides=values | cell.overrides)
        try:
            inactive = list(list_inactive_settings(self._reader.read_pretraining(as_overrides), PAPER_SCALE))
        except InapplicableSettingError as error:
            inactive = [error.setting]
        except ConfigError:  # the recipe is valid only with the other settings of the experiment
            return []
        return [name for name in inactive if name in values]


def list_stated_settings(cell: DeclaredCell) -> Layer:
    """Return the values that the experiment, the cell, the user's recipe and the recipe of the method ask for."""
    of_method = {}
    if method := cell.method:
        asked = {name: value for name, value in method.recipe.items() if name not in method.descriptive}
        of_method = {name: Stated(value, f"{method.where}: recipe") for name, value in asked.items()}
    return of_method | cell.written | cell.changes | cell.overrides


def _explain_unused(cell: DeclaredCell, method: MethodFile) -> dict[str, str]:
    errors = {}
    for name, stated in list_stated_settings(cell).items():
        if name in method.unused:
            errors[name] = f"{stated.where}: {name}: {explain_unused_setting(method.name, name)}"
    return errors


def _remove(cell: DeclaredCell, errors: dict[str, str]) -> DeclaredCell:
    changes = {name: stated for name, stated in cell.changes.items() if name not in errors}
    overrides = {name: stated for name, stated in cell.overrides.items() if name not in errors}
    return replace(cell, changes=changes, overrides=overrides, unapplied=cell.unapplied | errors)


def refuse_unapplied_settings(experiment: Experiment, cells: Sequence[DeclaredCell]) -> None:
    """Raise ConfigError for a setting that no cell can apply, and for a grid whose values all give the same runs."""
    trained = [cell for cell in cells if not (cell.imported or cell.untrained)]
    applied: set[str] = set()
    for cell in trained:
        own = cell.written | cell.changes | cell.overrides
        applied |= own.keys() - cell.unapplied.keys()
    for cell in trained:
        for name, error in cell.unapplied.items():
            if name not in applied:
                raise ConfigError(error)
    refuse_ineffective_grids(experiment, cells)
