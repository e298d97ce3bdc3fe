"""Derive a table's runs from a recipe, the changes for each cell of the table, and the scale of the experiments."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from harness.config.cell_specs import _evaluation_of, _first, _imported, _Source
from harness.config.cells import UNTRAINED, _cells, _Declared, _untrained
from harness.config.expanded_table import Expansion, Member
from harness.config.profile import with_bases
from harness.config.search_state import stopped_early
from harness.config.sweep_file import SweepDocument
from harness.config.sweep_table import read_declaration
from harness.config.table_file import TableFile
from harness.config.yaml_document import Document
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.base import Run, Subject
from harness.specs.run_key import run_key

NO_EVALUATION = "none"


MOST_SEEDS = 1000  # the most seeds of a table that can be requested; more can only be a typing mistake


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
            raise ConfigError(f"table {table.table}: {unknown_name_message(cell, known, 'cell')}")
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
