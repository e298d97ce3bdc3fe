"""Add the user's encoders and methods to one of the paper's tables, by copying BYOL's cells.

A method's recipe modifies BYOL's recipe, and a recipe file replaces it. The settings that the table fixes or varies
take precedence, so that the table's caption and labels stay correct.
"""

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from harness.config.experiment.cells import CustomCell, DeclaredCell, check_cell_id
from harness.config.experiment.definition import DEFAULT_RECIPE, Experiment, find_recipe, is_method_file
from harness.config.experiment.encoders import read_description
from harness.config.experiment.labels import FILE_TITLES, METHOD_TITLES
from harness.config.find_files import is_file_name, short_name
from harness.config.find_methods import BUILT_IN_METHODS
from harness.config.settings.layers import Assignment, Layer, flatten_mapping, list_values, overlay
from harness.config.settings.method_settings import read_method_settings
from harness.config.settings.names import EVALUATION_PREFIX, OF_BOTH_VIEWS, VIEWS, split_views
from harness.config.settings.recipes import read_layers
from harness.config.settings.scope import Scope
from harness.config.settings.views import BYOLS_VIEWS, read_views
from harness.core.errors import ConfigError
from harness.core.text import escape_controls
from harness.specs.method_file import MethodFile

CUSTOM_PREFIX = "custom."  # prefixes the row name in cell ids, because a custom row may be named `byol` or `simclr`
_FIXED_BY_EVERY_TABLE = ("data.dataset", "data.split", "schedule.epochs")


@dataclass(frozen=True)
class _CustomRow:
    """An encoder or method that the user adds. See `CustomCell` and `DeclaredCell` for the attributes."""

    reference: str
    title: str
    is_imported: bool = False
    method: MethodFile | None = None
    recipe: Mapping[str, Any] = field(default_factory=dict)
    chosen: tuple[str, ...] = ()  # the settings that its method or recipe chooses
    taken_from_byol: tuple[str, ...] = ()


def repeat_cells(experiment: Experiment, cells: Sequence[DeclaredCell]) -> Iterator[DeclaredCell]:
    """Yield the cells of the custom rows, cheapest first. Skip built-in methods that are already in the table."""
    rows = _list_custom_rows(experiment, cells)
    overruled = {row.reference: _list_overruled(experiment, cells, row) for row in rows}
    names = set()
    for rank, (pattern, new_id) in enumerate(experiment.custom_cells.items()):
        matching = [cell for cell in cells if fnmatchcase(cell.id, pattern)]
        for row, cell in itertools.product(rows, matching):
            row_id = short_name(row.reference)
            column = cell.id.removeprefix(pattern.removesuffix("*"))
            name = new_id.replace("*", column).replace("{custom}", CUSTOM_PREFIX + row_id)
            check_cell_id(name, experiment.where(f"custom_cells.{pattern}"))
            if name in names:
                raise experiment.error("methods", f"two rows would be named {row_id}; rename a file")
            names.add(name)
            custom = CustomCell(
                byol_cell_id=cell.id,
                byol_recipe=cell.recipe,
                row=row_id,
                label=experiment.display.labels.get(row_id, row.title),
                column=column,
                is_cheapest=rank == 0,
                recipe=row.recipe,
                overruled=overruled[row.reference],
                taken_from_byol=row.taken_from_byol,
            )
            yield replace(_repeat_cell(experiment, cell, row), id=name, row=name, custom=custom)


def _list_overruled(experiment: Experiment, cells: Sequence[DeclaredCell], row: _CustomRow) -> tuple[str, ...]:
    """Return the settings of a row's method or recipe that the table fixes or ablates."""
    of_table = {*_FIXED_BY_EVERY_TABLE, *experiment.custom_fixed}
    for cell in cells:
        if any(fnmatchcase(cell.id, pattern) for pattern in experiment.custom_cells):
            of_table.update(split_views(_repeat_cell(experiment, cell, row).changes, earlier=row.chosen))
    return tuple(dict.fromkeys(setting for setting in row.chosen if setting in of_table))


def _list_custom_rows(experiment: Experiment, cells: Sequence[DeclaredCell]) -> list[_CustomRow]:
    fixed = (*_FIXED_BY_EVERY_TABLE, *experiment.custom_fixed)
    method_rows = []
    for reference in experiment.methods:
        if list_cells_of(reference, cells):
            continue
        row_id = short_name(reference)
        title = FILE_TITLES.get(row_id) or METHOD_TITLES.get(reference, row_id)
        row = _CustomRow(reference, title)
        if is_method_file(reference):
            row = _describe_method_row(row, fixed)
        elif reference not in BUILT_IN_METHODS:  # it names a single recipe
            row = _describe_recipe_row(row, fixed, experiment)
        method_rows.append(row)
    encoder_rows = []
    for reference in experiment.encoders:
        title = read_description(reference, experiment.where("encoders")).title
        encoder_rows.append(_CustomRow(reference, title, is_imported=True))
    return encoder_rows + method_rows


def _describe_method_row(row: _CustomRow, fixed: Sequence[str]) -> _CustomRow:
    method = read_method_settings(Path(row.reference))
    # not even a table may give the labels of the validation images to a method
    kept = {"data.split"} if method.objective["objective.method"].get("labels") else set()
    allowed = {key: value for key, value in method.recipe.items() if key in kept or key not in fixed}
    chosen = tuple(key for key in split_views(method.recipe) if key not in kept)
    return replace(row, method=replace(method, recipe=allowed), recipe=allowed, chosen=chosen)


def _describe_recipe_row(row: _CustomRow, fixed: tuple[str, ...], experiment: Experiment) -> _CustomRow:
    of_byol = list_values(_read_recipe(experiment.recipe or DEFAULT_RECIPE, experiment.where("recipe")))
    own = _read_recipe(row.reference, experiment.where("methods"))
    own.pop("recipe_version", None)
    differing = {key: assignment.value for key, assignment in own.items() if assignment.value != of_byol.get(key)}
    written = [key for key, assignment in own.items() if assignment.is_literal]
    allowed = {key: value for key, value in differing.items() if key not in fixed}
    return replace(row, recipe=allowed, chosen=(*differing, *written), taken_from_byol=fixed)


def _read_recipe(name: str, where: str) -> Layer:
    return overlay(map(split_views, read_layers("recipes", name, where, Scope({name: where}, {})).values()))


def _repeat_cell(experiment: Experiment, cell: DeclaredCell, row: _CustomRow) -> DeclaredCell:
    """Return a copy of a BYOL cell that uses the custom row's encoder or method."""
    if row.is_imported:
        of_evaluation = {
            key: assignment for key, assignment in cell.changes.items() if key.startswith(EVALUATION_PREFIX)
        }
        return replace(cell, imported=row.reference, changes=of_evaluation)
    if row.method:
        return replace(cell, method=row.method, changes=_fit_changes(cell, row.recipe, row.method.file))
    where = experiment.where("methods")
    if row.taken_from_byol:
        cell = replace(cell, changes=_fit_changes(cell, row.recipe, where))
    return replace(cell, recipe=find_recipe(row.reference, cell.recipe), recipe_where=experiment.place("methods"))


def list_cells_of(method: str, cells: Iterable[DeclaredCell]) -> list[str]:
    """Return the ids of the cells that train a recipe of a built-in method."""
    if method not in BUILT_IN_METHODS:
        return []
    trained = [cell for cell in cells if not (cell.imported or cell.untrained)]
    return [cell.id for cell in trained if cell.recipe.startswith(f"{method}_")]


def find_own_encoder(recipe: Mapping[str, Any]) -> str:
    """Return the encoder that a custom row's recipe sets, or an empty string if it uses the table's encoder."""
    encoder = str(recipe.get("model.weights") or recipe.get("model.encoder", ""))
    return escape_controls(short_name(encoder) if is_file_name(encoder) else encoder)


def _fit_changes(cell: DeclaredCell, recipe: Mapping[str, Any], where: str) -> Layer:
    """Adapt the changes of a BYOL cell to a custom row's recipe. `where` is the origin of the recipe."""
    changes = dict(cell.changes)
    if find_own_encoder(recipe):  # depths and widths describe the paper's ResNets
        changes = {name: change for name, change in changes.items() if not name.startswith("model.")}
    if views := changes.pop(VIEWS, None):
        changes |= {name: Assignment(value, views.where) for name, value in _ablate_views(views, recipe, where)}
    return changes


def _ablate_views(ablation: Assignment, recipe: Mapping[str, Any], where: str) -> Iterator[tuple[str, Any]]:
    """Yield the settings that apply an ablation of BYOL's augmentations to the method's augmentations.

    Using the ablation's views file directly would also replace the method's crops, so the row would change more than
    its label says. An ablation of both main views also applies to any additional views.
    """
    named = recipe.get(VIEWS, BYOLS_VIEWS)
    if str(named).endswith(".py"):
        raise ConfigError(f"{where}: its views are a Python transform, from which no augmentation can be removed")
    settings = read_views(named, where) if isinstance(named, str) else {}
    settings |= {name: value for name, value in flatten_mapping(recipe) if name.startswith(f"{VIEWS}.")}
    if any(value for name, value in settings.items() if name.endswith(".operations")):
        raise ConfigError(f"{where}: its views use RandAugment, from which no single augmentation can be removed")
    before = read_views(BYOLS_VIEWS)
    after = read_views(ablation.value, ablation.where.text)
    changes_both = any(before.get(first) != after.get(first) for first, _ in OF_BOTH_VIEWS.values())
    for of_all, (first, second) in OF_BOTH_VIEWS.items():
        if (before.get(first), before.get(second)) == (after.get(first), after.get(second)):
            continue
        yield second, after[second]
        if changes_both:
            yield of_all, after[first]
