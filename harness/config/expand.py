"""Derive a table's runs from a recipe, the changes for each cell of the table, and the scale of the experiments."""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any, TypeVar

from harness.config.declarations import OF_EVALUATION, Cell, TableFile, named_file
from harness.config.members import Expansion, Member, Replaced
from harness.config.overrides import Layers, complete, with_knobs, with_view, with_views
from harness.config.profile import FieldMap, ProfileFile, scale, with_bases
from harness.config.sweeps import SweepDocument, read_declaration, stopped_early
from harness.config.yaml_document import Document
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown
from harness.specs.base import Declaration, Run, Subject
from harness.specs.imported import Imported
from harness.specs.kinds import EVALUATION_CONFIGS
from harness.specs.pretraining import Pretrain
from harness.specs.pretraining_checks import check_pretrain
from harness.specs.run_key import by_dotted_name, plain, run_key
from harness.specs.untrained import RandomEncoder

# the id of the cell that evaluates the untrained encoder; a table must not declare a cell with this id
UNTRAINED = "untrained"
NO_EVALUATION = "none"
# the settings that can name a file in experiments/views
_VIEWS = ("data.views", "data.view")
_OF_NO_SUBJECT: dict[str, Any] = {"seed": 0, "subject": ""}
# cell ids appear in file names, in MLflow tags and in addresses such as `table5b:byol`
_CELL_ID = re.compile(r"[A-Za-z0-9_.+-]+")


@dataclass(frozen=True)
class _Change:
    """The new value of a setting that a table cell changes, with the file and line that contain this value."""

    value: Any
    where: str


@dataclass(frozen=True)
class _Declared:
    """A single cell of a table; a declaration with a grid of values yields one such cell for each combination.

    `recipe_where` is the file and line that name the recipe.
    """

    name: str
    recipe: str
    recipe_where: str
    changes: dict[str, _Change]
    evaluate: str
    evaluate_where: str
    evaluation: dict[str, _Change]
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None


MOST_SEEDS = 1000  # the most seeds of a table that can be requested; more can only be a typing mistake

# an evaluation that does not name its encoder yet, and the settings that the profile replaced
_Scaled = tuple[Declaration, tuple[Replaced, ...]]
S = TypeVar("S")


@dataclass(frozen=True)
class _Source:
    """A table file and the profile that is applied to it, with caches for files that several cells use.

    `profiles` begins with this profile, and continues with those that it extends.
    """

    table: TableFile
    document: Document
    profiles: Sequence[tuple[ProfileFile, Document]]
    # a cache of evaluations by name, for cells that change no setting of the evaluation
    evaluations: dict[str, _Scaled] = field(default_factory=dict)
    recipes: dict[str, Layers] = field(default_factory=dict)  # the content of each recipe, by the name of the recipe

    def maps(self, section: str, name: str) -> dict[str, list[tuple[FieldMap, str]]]:
        """Return the profile's conversion rules for each setting of a recipe or evaluation, with their file and line.

        Conversion rules that apply only to the given recipe or evaluation come before general rules, and all rules of a
        profile before those of the profile that it extends.
        """
        maps: dict[str, list[tuple[FieldMap, str]]] = {}
        for profile, document in self.profiles:
            for where, own in ((f"own.{name}", profile.own.get(name, {})), (section, profile.section(section))):
                for key, how in own.items():
                    maps.setdefault(key, []).append((how, document.where(f"{where}.{key}")))
        return maps


def expand(
    table: str, profile: str, seeds: int | None = None, cell: str | None = None, also: Collection[int] = ()
) -> Expansion:
    """Return all runs that a table needs, at the scale that a profile defines.

    Args:
        table: the id of the table, such as `5b`, or the name of a sweep.
        profile: the name of the profile.
        seeds: the number of seeds to use. The seeds that the table declares come first, and further seeds are added if
            more are requested. By default, all declared seeds are used.
        cell: the id of a single cell to expand; None for all cells.
        also: additional seeds to use, besides those that are selected by `seeds`.

    """
    expansion = expanded(*read_declaration(table), profile, seeds, cell, also)
    return replace(expansion, stopped=stopped_early(table, profile)) if expansion.own else expansion


def expanded(
    table: TableFile,
    document: Document,
    profile: str,
    seeds: int | None = None,
    cell: str | None = None,
    also: Collection[int] = (),
) -> Expansion:
    """Return all runs of a table whose declaration has been read; the other arguments are those of `expand`."""
    source = _Source(table, document, with_bases(profile))
    chosen = tuple(dict.fromkeys((*_first_seeds(source.table, seeds), *sorted(also))))
    cells = list(_cells(source.table, source.document))
    if cell is not None:
        known = [one.name for one in cells]
        if cell not in known:
            raise ConfigError(f"table {table.table}: {unknown(cell, known, 'cell')}")
        cells = [cells[known.index(cell)]]
    members = [member for one in cells for member in _members(one, chosen, source)]
    names = [one.name for one in cells]
    trained = not any(one.untrained for one in cells) and not all(one.imported for one in cells)
    if cell is None and source.profiles[0][0].untrained and trained:
        untrained = list(_members(_untrained(source.table, source.document), chosen, source))
        if untrained[0].evaluation.baseline:
            names, members = [*names, UNTRAINED], members + untrained
    declared = max(one.seeds or len(source.table.seeds) for one in cells)
    own, file = isinstance(document, SweepDocument), source.profiles[0][0]
    note = file.notes.get(table.table, "")
    return Expansion(table.table, profile, chosen, tuple(names), tuple(members), declared, own, file.tuned_on, note)


def _untrained(table: TableFile, document: Document) -> _Declared:
    """Return a cell that evaluates the encoder of the table's recipe with its initial weights, before any training."""
    changes, evaluation = _divided(table.set, "set", document)
    return _Declared(
        UNTRAINED,
        table.recipe,
        document.where("recipe"),
        changes=changes,
        evaluate=table.evaluate,
        evaluate_where=document.where("evaluate"),
        evaluation=evaluation,
        untrained=True,
    )


def declared_cells(table: str) -> tuple[str, ...]:
    """Return the ids of a table's cells, in the order in which its file declares them."""
    return tuple(cell.name for cell in _cells(*read_declaration(table)))


def _members(cell: _Declared, seeds: Sequence[int], source: _Source) -> Iterator[Member]:
    """Yield the runs of a cell for each seed.

    An imported encoder has no seed, so the seeds apply to its evaluations.
    """
    first, replaced = (_imported(cell), ()) if cell.imported else _first(cell, source)
    evaluation, of_it = (None, ()) if cell.evaluate == NO_EVALUATION else _evaluation_of(cell, source)
    of_evaluation = source.table.seeds_of == "evaluation"
    if of_evaluation and not hasattr(evaluation, "seed"):
        problem = f"cell '{cell.name}': evaluation '{cell.evaluate}' has no seed, but the table's seeds_of requires one"
        raise ConfigError(f"{cell.evaluate_where}: {problem}; leave out seeds_of, or name another evaluation")
    for seed in seeds[: cell.seeds]:
        subject = first.seeded(0 if of_evaluation else seed)
        key = run_key(subject)
        own: Run
        candidates: tuple[Run, ...] = ()
        if evaluation is None:
            own = _measures_itself(subject, cell)
        else:
            own, candidates = evaluation.of(key, seed if of_evaluation or cell.imported else 0)
        yield Member(
            table=source.table.table,
            cell=cell.name,
            seed=seed,
            subject=subject,
            subject_key=key,
            evaluation=own,
            evaluation_key=run_key(own),
            declared=evaluation,
            replaced=(*replaced, *of_it),
            candidates=candidates,
        )


def _measures_itself(subject: Subject, cell: _Declared) -> Run:
    """Return the training run of a cell with `evaluation: none`; raise ConfigError if the cell needs an evaluation."""
    if not isinstance(subject, Run) or cell.evaluation:
        problem = "has no settings" if cell.evaluation else "requires a trained encoder; name an evaluation"
        raise ConfigError(f"{cell.evaluate_where}: cell '{cell.name}': evaluation '{NO_EVALUATION}' {problem}")
    return subject


def _first(cell: _Declared, source: _Source) -> tuple[Pretrain | RandomEncoder, tuple[Replaced, ...]]:
    """Return the spec (with seed 0) of the encoder that a cell evaluates, and the settings replaced by the profile."""
    paper, spec, tuned = _pretrain(cell, source)
    if not cell.untrained:
        return spec, _differences(paper, spec, tuned)
    theirs, ours = (
        RandomEncoder(kind="random", encoder=model.encoder, width=model.width, norm=model.norm, seed=0)
        for model in (paper.model, spec.model)
    )
    return ours, _differences(theirs, ours, tuned)


def _differences(paper: object, here: object, tuned: Collection[str], of: str = "") -> tuple[Replaced, ...]:
    """List the settings in which the paper's run and ours differ; a setting that one of them lacks counts as None.

    Numeric precision is ignored, because the paper does not state it and the cells of a table never differ in it.
    """
    if paper == here:
        return ()
    theirs, ours = (dict(by_dotted_name(plain(spec), of)) for spec in (paper, here))
    names = dict.fromkeys(name for name in (*theirs, *ours) if name != f"{of}precision")
    pairs = ((name, theirs.get(name), ours.get(name)) for name in names)
    return tuple(
        Replaced(name, one, other, name.removeprefix(of) in tuned) for name, one, other in pairs if one != other
    )


def _imported(cell: _Declared) -> Imported:
    """Return the imported encoder that a file in experiments/imported describes."""
    assert cell.imported is not None, "the cell has no imported encoder"
    layers = Layers(named_file("imported", cell.imported, cell.recipe_where), drop=("source",))
    layers.add("kind", "imported")
    return layers.build(Imported, lambda _spec: None)


def _first_seeds(declared: TableFile, seeds: int | None) -> tuple[int, ...]:
    """Return the seeds that a table declares, or as many seeds as the user has requested.

    If the user requests more seeds than the table declares, the further seeds are the numbers after the largest
    declared seed.
    """
    if seeds is None:
        return declared.seeds
    if not 1 <= seeds <= MOST_SEEDS:
        raise ConfigError(f"SEEDS={seeds}: must be 1 to {MOST_SEEDS}")
    beyond = range(max(declared.seeds) + 1, max(declared.seeds) + 1 + seeds - len(declared.seeds))
    return (*declared.seeds, *beyond)[:seeds]


def _cells(declared: TableFile, document: Document) -> Iterator[_Declared]:
    seen: dict[str, str] = {}
    if not declared.cells:
        raise document.error("cells", "must declare at least one cell")
    common, common_evaluation = _divided(declared.set, "set", document)
    for number, cell in enumerate(declared.cells):
        key = f"cells[{number}]"
        where = document.where(key)
        recipe_where = document.where(f"{key}.recipe" if cell.recipe else "recipe")
        changed = [*cell.set, *(name for name in cell.grid if not name.startswith(OF_EVALUATION))]
        if cell.seeds is not None and not 1 <= cell.seeds <= len(declared.seeds):
            raise ConfigError(f"{where}: seeds: must be 1 to {len(declared.seeds)}, as in the table, not {cell.seeds}")
        if (cell.untrained or cell.imported) and changed:
            kind = "untrained" if cell.untrained else "imported"
            raise ConfigError(f"{where}: an {kind} encoder has no settings; name another recipe or imported encoder")
        for name, combination in _grid(cell, where):
            if not _CELL_ID.fullmatch(name):
                raise ConfigError(f"{where}: cell id '{name}' may contain only letters, digits and _ . + -")
            if name in seen or name == UNTRAINED:
                first = f"is already used at {seen[name]}" if name in seen else "is reserved"
                raise ConfigError(f"{where}: cell id '{name}' {first}; give each cell its own id")
            seen[name] = where
            varied, varied_evaluation = _divided(combination, f"{key}.grid", document)
            changes = {k: _Change(v, document.where(f"{key}.set.{k}")) for k, v in cell.set.items()}
            evaluation = {k: _Change(v, document.where(f"{key}.evaluate.{k}")) for k, v in cell.evaluate.items()}
            yield _Declared(
                name,
                cell.recipe or declared.recipe,
                recipe_where,
                {**common, **changes, **varied},
                cell.evaluation or declared.evaluate,
                document.where(f"{key}.evaluation" if cell.evaluation else "evaluate"),
                {**common_evaluation, **evaluation, **varied_evaluation},
                cell.untrained,
                cell.imported,
                cell.seeds,
            )


def _divided(
    settings: Mapping[str, Any], section: str, document: Document
) -> tuple[dict[str, _Change], dict[str, _Change]]:
    """Divide new values into those for settings of the recipe and those for settings of the evaluation."""
    changes: dict[str, _Change] = {}
    evaluation: dict[str, _Change] = {}
    for name, value in settings.items():
        of = evaluation if name.startswith(OF_EVALUATION) else changes
        of[name.removeprefix(OF_EVALUATION)] = _Change(value, document.where(f"{section}.{name}"))
    return changes, evaluation


def _grid(cell: Cell, where: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the cell id and the values for every combination of values in a grid.

    In a cell id, `{beta}` stands for the value of the setting whose dotted name ends in `beta`.
    """
    declared = {"set": set(cell.set), "evaluate": {f"{OF_EVALUATION}{key}" for key in cell.evaluate}}
    for key, values in cell.grid.items():
        if not values:
            raise ConfigError(f"{where}: grid: {key}: has no values")
        for section, keys in declared.items():
            if key in keys:
                raise ConfigError(f"{where}: grid: {key}: is also in `{section}`")
    for chosen in itertools.product(*cell.grid.values()):
        combination = dict(zip(cell.grid, chosen, strict=True))
        short = {key.rsplit(".", 1)[-1]: value for key, value in combination.items()}
        try:
            name = cell.id.format(**short)
        except (AttributeError, KeyError, IndexError, ValueError) as error:
            raise ConfigError(f"{where}: id '{cell.id}' refers to {error}, which is not in its grid") from None
        yield name, combination


def _pretrain(cell: _Declared, source: _Source) -> tuple[Pretrain, Pretrain, set[str]]:
    """Return the specs of a cell's pretraining at the paper's scale and at the profile's scale.

    Also return the names of the settings that the profile converts by a special rule because of the cell's changes.
    """
    if cell.recipe not in source.recipes:
        recipe = named_file("recipes", cell.recipe, cell.recipe_where)
        source.recipes[cell.recipe] = with_knobs(with_views(Layers(recipe, drop=("expected", "about"))), Pretrain)
    # this seed is only a placeholder, which the seeds of the table replace later
    added = {"kind": "pretrain", "seed": 0}

    def build(layers: Layers) -> Pretrain:
        return complete(layers, added).build(Pretrain, check_pretrain).canonical()

    return _scaled(source.recipes[cell.recipe], cell.changes, with_views, build, source, ("pretrain", cell.recipe))


def _scaled(
    own: Layers,
    changes: Mapping[str, _Change],
    with_settings: Callable[[Layers], Layers],
    build: Callable[[Layers], S],
    source: _Source,
    section: tuple[str, str],
) -> tuple[S, S, set[str]]:
    """Apply a cell's changes and the profile to a recipe or an evaluation.

    Return the spec at the paper's scale, the spec at the profile's scale, and the names of the settings that the
    profile converts by a special rule because of the changes. If the table gives values for the profile's scale, there
    is no spec at the paper's scale, and both specs are the same.

    Args:
        own: the recipe or evaluation without the changes.
        changes: the new values of the cell.
        with_settings: a function that replaces the name of a file in experiments/views by the settings in this file.
        build: a function that checks all values and returns the spec.
        source: the table and the profile.
        section: the kind of run and the name of the recipe or evaluation, for which the profile has rules.

    """
    what, maps = "recipe" if section[0] == "pretrain" else "evaluation", source.maps(*section)

    def changed(layers: Layers, keys: Collection[str]) -> Layers:
        for key in (key for key in changes if key in keys):
            layers.set(key, changes[key].value, changes[key].where)
            layers = with_settings(layers) if key in _VIEWS else layers
        return layers

    if source.table.values == "profile":
        # the files in experiments/views are at the paper's scale, so the profile must convert them
        layers = changed(own.copy(), _VIEWS)
        scale(layers, own, maps, what)
        spec = build(changed(layers, changes.keys() - {*_VIEWS}))
        return spec, spec, set()
    layers = changed(own.copy(), changes)
    paper = build(layers)  # this also checks the paper's values, before the profile replaces some of them
    tuned = scale(layers, own, maps, what)
    return paper, build(layers), tuned


def _evaluation_of(cell: _Declared, source: _Source) -> _Scaled:
    """Return the evaluation of a cell.

    If several cells use the same evaluation without changes, it is built only once.
    """
    if cell.evaluation:
        return _evaluation(cell, source)
    if cell.evaluate not in source.evaluations:
        source.evaluations[cell.evaluate] = _evaluation(cell, source)
    return source.evaluations[cell.evaluate]


def _evaluation(cell: _Declared, source: _Source) -> _Scaled:
    """Build a cell's evaluation, still without its encoder, and list the settings that the profile replaced."""
    own = Layers(named_file("evaluations", cell.evaluate, cell.evaluate_where), drop=("about",))
    forms = EVALUATION_CONFIGS
    kind = next((name for name in forms if own.has("kind") and name == own.get("kind")), None)
    if kind is None:
        problem = unknown(own.get("kind"), forms, "kind of evaluation") if own.has("kind") else "is missing"
        raise ConfigError(f"{own.where('kind')}: kind: {problem}")
    form = forms[kind]
    names = {one.name for one in fields(form)}  # type: ignore[arg-type]  # a dataclass
    added = {name: value for name, value in _OF_NO_SUBJECT.items() if name in names}

    def build(layers: Layers) -> Declaration:
        return complete(layers, added).build(form, form.check).canonical()

    own = with_knobs(own, form)
    paper, scaled, tuned = _scaled(own, cell.evaluation, with_view, build, source, (kind, cell.evaluate))
    return scaled, _differences(paper, scaled, tuned, OF_EVALUATION)
