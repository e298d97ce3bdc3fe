"""Derive a table's runs from a recipe, the changes for each cell of the table, and the scale of the experiments."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from harness.config.cell_specs import ExpansionContext, build_encoder_spec, build_evaluation, read_imported_encoder
from harness.config.cells import UNTRAINED_CELL, DeclaredCell, list_cells, untrained_cell
from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.profile import read_profile_chain
from harness.config.search_state import read_stopped_trainings
from harness.config.sweep_file import SweepDocument
from harness.config.sweep_table import read_table_or_sweep
from harness.config.table_file import TableFile
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.base import EncoderSpec, RunSpec
from harness.specs.run_key import run_key

NO_EVALUATION = "none"


MAX_SEEDS = 1000  # the most seeds of a table that can be requested; more can only be a typing mistake


def expand_table(
    table: str, profile: str, seeds: int | None = None, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Return all runs that a table needs, at the scale that a profile defines.

    Args:
        table: the id of the table, such as `5b`, or the name of a sweep.
        profile: the name of the profile.
        seeds: the number of seeds to use. The seeds that the table declares come first, and further seeds are added if
            more are requested. By default, all declared seeds are used.
        cell: the id of a single cell to expand; None for all cells.
        also: additional seeds to use, besides those that are selected by `seeds`.

    """
    expansion = expand_table_file(*read_table_or_sweep(table), profile, seeds, cell, also)
    return replace(expansion, stopped=read_stopped_trainings(table, profile)) if expansion.own else expansion


def expand_table_file(
    table: TableFile,
    document: YamlDocument,
    profile: str,
    seeds: int | None = None,
    cell: str | None = None,
    also: Collection[int] = (),
) -> ExpandedTable:
    """Return all runs of a table whose declaration has been read; the other arguments are those of `expand_table`."""
    source = ExpansionContext(table, document, read_profile_chain(profile))
    chosen = tuple(dict.fromkeys((*_select_seeds(source.table, seeds), *sorted(also))))
    cells = list(list_cells(source.table, source.document))
    if cell is not None:
        known = [one.name for one in cells]
        if cell not in known:
            raise ConfigError(f"table {table.table}: {unknown_name_message(cell, known, 'cell')}")
        cells = [cells[known.index(cell)]]
    members = [member for one in cells for member in _expand_cell(one, chosen, source)]
    names = [one.name for one in cells]
    trained = not any(one.untrained for one in cells) and not all(one.imported for one in cells)
    if cell is None and source.profiles[0][0].untrained and trained:
        untrained = list(_expand_cell(untrained_cell(source.table, source.document), chosen, source))
        if untrained[0].evaluation.baseline:
            names, members = [*names, UNTRAINED_CELL], members + untrained
    declared = max(one.seeds or len(source.table.seeds) for one in cells)
    own, file = isinstance(document, SweepDocument), source.profiles[0][0]
    note = file.notes.get(table.table, "")
    return ExpandedTable(table.table, profile, chosen, tuple(names), tuple(members), declared, own, file.tuned_on, note)


def declared_cell_ids(table: str) -> tuple[str, ...]:
    """Return the ids of a table's cells, in the order in which its file declares them."""
    return tuple(cell.name for cell in list_cells(*read_table_or_sweep(table)))


def _expand_cell(cell: DeclaredCell, seeds: Sequence[int], source: ExpansionContext) -> Iterator[CellReplicate]:
    """Yield the runs of a cell for each seed.

    An imported encoder has no seed, so the seeds apply to its evaluations.
    """
    first, replaced = (read_imported_encoder(cell), ()) if cell.imported else build_encoder_spec(cell, source)
    evaluation, of_it = (None, ()) if cell.evaluate == NO_EVALUATION else build_evaluation(cell, source)
    of_evaluation = source.table.seeds_of == "evaluation"
    if of_evaluation and not hasattr(evaluation, "seed"):
        problem = f"cell '{cell.name}': evaluation '{cell.evaluate}' has no seed, but the table's seeds_of requires one"
        raise ConfigError(f"{cell.evaluate_where}: {problem}; leave out seeds_of, or name another evaluation")
    for seed in seeds[: cell.seeds]:
        subject = first.seeded(0 if of_evaluation else seed)
        key = run_key(subject)
        own: RunSpec
        candidates: tuple[RunSpec, ...] = ()
        if evaluation is None:
            own = _training_as_evaluation(subject, cell)
        else:
            own, candidates = evaluation.of(key, seed if of_evaluation or cell.imported else 0)
        yield CellReplicate(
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


def _training_as_evaluation(subject: EncoderSpec, cell: DeclaredCell) -> RunSpec:
    """Return the training run of a cell with `evaluation: none`; raise ConfigError if the cell needs an evaluation."""
    if not isinstance(subject, RunSpec) or cell.evaluation:
        problem = "has no settings" if cell.evaluation else "requires a trained encoder; name an evaluation"
        raise ConfigError(f"{cell.evaluate_where}: cell '{cell.name}': evaluation '{NO_EVALUATION}' {problem}")
    return subject


def _select_seeds(declared: TableFile, seeds: int | None) -> tuple[int, ...]:
    """Return the seeds that a table declares, or as many seeds as the user has requested.

    If the user requests more seeds than the table declares, the further seeds are the numbers after the largest
    declared seed.
    """
    if seeds is None:
        return declared.seeds
    if not 1 <= seeds <= MAX_SEEDS:
        raise ConfigError(f"SEEDS={seeds}: must be 1 to {MAX_SEEDS}")
    beyond = range(max(declared.seeds) + 1, max(declared.seeds) + 1 + seeds - len(declared.seeds))
    return (*declared.seeds, *beyond)[:seeds]
