"""Derive an experiment's runs from its recipes, the changes of each cell, and a profile."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from harness.config.backbone_settings import WEIGHTS, list_varied_weights, varies_backbone
from harness.config.cell_specs import ExpansionContext, build_encoder, build_evaluation
from harness.config.cells import UNTRAINED_CELL, DeclaredCell, SettingChange, list_rows
from harness.config.custom_rows import repeat_cells
from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.experiment import NO_EVALUATION, Experiment, find_experiment, read_table
from harness.config.grid import apply_fixed_values, vary_rows
from harness.config.profile import read_profile_chain
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.base import EncoderSpec, RunSpec
from harness.specs.custom_method import METHOD_RECIPE_KEY
from harness.specs.run_key import run_key


def expand_experiment(
    experiment: Experiment, profile: str, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Return the runs of an experiment, or of one `cell`, at the scale of a profile; `also` are further seeds."""
    context = ExpansionContext(experiment, read_profile_chain(profile))
    profile_file, _ = context.profiles[0]
    seeds = tuple(dict.fromkeys((*experiment.select_seeds(experiment.seed_count), *sorted(also))))
    rows = list(list_rows(experiment))
    repeated = list(repeat_cells(experiment, rows)) if experiment.custom_cells else []
    custom = {row.name: facts for row, facts in repeated}
    cells = _merge_unvaried(vary_rows(experiment, [*rows, *(row for row, _ in repeated)]), context)
    if cell is not None:
        names = [one.name for one in cells]
        if cell not in names:
            raise ConfigError(f"table {experiment.id}: {unknown_name_message(cell, names, 'cell')}")
        cells = [cells[names.index(cell)]]

    replicates: list[CellReplicate] = []
    for one in cells:
        replicates += _expand_cell(one, seeds, context)
    seeds_declared = max(one.seeds or len(experiment.seeds) for one in cells)
    if cell is None and experiment.evaluate != NO_EVALUATION:
        for before in list(_list_starting_points(cells, context)):
            cells.append(before)
            replicates += _expand_cell(before, seeds, context)

    note = profile_file.notes.get(experiment.table, "")
    if experiment.values == "recipe":
        note = "The profile changes no setting of these runs."
    return ExpandedTable(
        experiment,
        profile,
        seeds,
        tuple(one.name for one in cells),
        tuple(replicates),
        seeds_declared,
        {one.name: one for one in cells},
        profile_file.tuned_on,
        note,
        {one.name: custom[one.row] for one in cells if one.row in custom},
    )


def expand_table(
    table: str, profile: str, seeds: int | None = None, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Return the runs of the paper's table or the saved experiment with a name, for a number of seeds."""
    return expand_experiment(replace(find_experiment(table), seed_count=seeds), profile, cell, also)


def declared_cell_ids(table: str) -> tuple[str, ...]:
    """Return the ids of a table's cells, in the order in which its file declares them."""
    return tuple(cell.name for cell in list_rows(read_table(table)))


def _merge_unvaried(cells: Sequence[DeclaredCell], context: ExpansionContext) -> list[DeclaredCell]:
    """Return the cells, with a single one for each row on which the grid has no effect, such as τ on SimCLR."""
    by_row: dict[str, list[DeclaredCell]] = {}
    for cell in cells:
        by_row.setdefault(cell.row, []).append(cell)
    merged = {}
    for row, (first, *others) in by_row.items():
        if others and len(by_row) > 1:
            keys = (next(_expand_cell(cell, [0], context)).evaluation_key for cell in (first, *others))
            if all(before == after for before, after in itertools.pairwise(keys)):
                merged[row] = replace(first, name=row, trial=0, combination={})
    return [*(cell for cell in cells if cell.row not in merged), *merged.values()]


def _list_starting_points(cells: Sequence[DeclaredCell], context: ExpansionContext) -> Iterator[DeclaredCell]:
    """Yield cells that evaluate the encoders from which the trainings start: given weights, or random ones."""
    experiment, trained = context.experiment, [cell for cell in cells if not cell.imported]
    if not trained or any(cell.untrained for cell in cells):
        return
    first, changes = trained[0], {}
    if method := first.recipe_changes.get(METHOD_RECIPE_KEY):  # the common settings were chosen for its recipe
        changes = {name: change for name, change in first.recipe_changes.items() if change.where == method.where}
        changes[WEIGHTS] = SettingChange(None, "")  # only the experiment's weights make this the row `Before`
    recipe, wheres = experiment.recipe or first.recipe, (experiment.where("recipe"), experiment.where("evaluate"))
    untrained = DeclaredCell(
        UNTRAINED_CELL, recipe, wheres[0], changes, experiment.evaluate, wheres[1], {}, True, row=UNTRAINED_CELL
    )
    untrained = apply_fixed_values(experiment, untrained)
    if WEIGHTS in experiment.varied:
        yield from list_varied_weights(experiment, cells, untrained)
    if varies_backbone(experiment, cells):
        return
    is_required = experiment.set.get(WEIGHTS) is not None or experiment.values == "recipe"
    is_wanted = context.profiles[0][0].untrained
    if is_required or (is_wanted and next(_expand_cell(untrained, [0], context)).evaluation.has_untrained_baseline):
        yield untrained


def _expand_cell(cell: DeclaredCell, seeds: Sequence[int], context: ExpansionContext) -> Iterator[CellReplicate]:
    """Yield the runs of a cell for each seed.

    An imported encoder has no seed, so the seeds apply to its evaluations.
    """
    encoder = build_encoder(cell, context)
    evaluation, replaced_in_evaluation, protocol_size, converted, custom_probe = (
        (None, (), None, (), ())
        if cell.evaluation_name == NO_EVALUATION
        else build_evaluation(cell, encoder.image_sizes, context)
    )
    if evaluation is not None and evaluation.needs_feature_maps and not encoder.spec.has_feature_maps:
        problem = f"evaluation '{cell.evaluation_name}' needs the feature maps of a plain ResNet"
        remedy = "use this encoder for linear evaluation, nearest neighbours, transfer or fine-tuning"
        name = cell.imported or encoder.spec.architecture[0]
        raise ConfigError(f"cell '{cell.name}': {problem}, which the encoder '{name}' lacks", remedy)
    seeds_vary_evaluation = context.experiment.seeds_of == "evaluation"
    if seeds_vary_evaluation and not hasattr(evaluation, "seed"):
        problem = f"evaluation '{cell.evaluation_name}' has no seed, but the table's seeds_of requires one"
        remedy = "leave out seeds_of, or name another evaluation"
        raise ConfigError(f"{cell.evaluation_where}: cell '{cell.name}': {problem}; {remedy}")
    for seed in seeds[: cell.seeds]:
        seeded = encoder.spec.with_seed(0 if seeds_vary_evaluation else seed)
        key = run_key(seeded)
        final_run: RunSpec
        candidates: tuple[RunSpec, ...] = ()
        if evaluation is None:
            final_run = _training_as_evaluation(seeded, cell)
        else:
            final_run, candidates = evaluation.runs_for(key, seed if seeds_vary_evaluation or seeded.is_imported else 0)
        yield CellReplicate(
            table=context.experiment.id,
            cell=cell.name,
            seed=seed,
            encoder=seeded,
            encoder_key=key,
            evaluation=final_run,
            evaluation_key=run_key(final_run),
            evaluation_config=evaluation,
            replaced=(*encoder.replaced, *replaced_in_evaluation),
            candidates=candidates,
            pretraining_size=encoder.pretraining_size,
            protocol_size=protocol_size,
            converted=(*encoder.converted, *converted),
            custom_probe=custom_probe,
        )


def _training_as_evaluation(encoder: EncoderSpec, cell: DeclaredCell) -> RunSpec:
    """Return the training run of a cell with `evaluation: none`; raise ConfigError if the cell needs an evaluation."""
    if not isinstance(encoder, RunSpec) or cell.evaluation_changes:
        problem = "has no settings" if cell.evaluation_changes else "requires a trained encoder; name an evaluation"
        raise ConfigError(f"{cell.evaluation_where}: cell '{cell.name}': evaluation '{NO_EVALUATION}' {problem}")
    return encoder
