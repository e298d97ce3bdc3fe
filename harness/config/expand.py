"""Derive an experiment's runs from its recipes, the changes of each cell, and a profile."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from harness.config.backbone_settings import WEIGHTS, list_varied_weights, varies_backbone
from harness.config.cell_specs import CellEvaluation, SpecBuilder
from harness.config.cells import UNTRAINED_CELL, DeclaredCell, Stated, is_before_training, list_rows
from harness.config.custom_rows import repeat_cells
from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.experiment import EVALUATION_PREFIX, NO_EVALUATION, Experiment, find_experiment, read_table
from harness.config.grid import apply_fixed_values, vary_rows
from harness.config.profile import Profile
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.base import EncoderSpec, RunSpec
from harness.specs.run_key import run_key


def expand_experiment(
    experiment: Experiment, profile: str, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Return the runs of an experiment, or of one `cell`, at the scale of a profile; `also` are further seeds."""
    stops_early = experiment.search is not None and experiment.search.stop_early
    experiment = experiment.as_sweep()
    rules = Profile.read(profile)
    profile_file, _ = rules.files[0]
    if experiment.values == "recipe":
        rules = Profile()
    builder = SpecBuilder(rules, experiment.has_protocol, not experiment.is_packaged)

    def find_key(one: DeclaredCell) -> str:
        return next(_expand_cell(one, [0], experiment, builder)).evaluation_key

    rows = list(list_rows(experiment))
    repeated = list(repeat_cells(experiment, rows)) if experiment.custom_cells else []
    custom = {row.name: facts for row, facts in repeated}
    cells = vary_rows(experiment, [*rows, *(row for row, _ in repeated)], find_key)
    seeds_declared = max(one.seeds or len(experiment.seeds) for one in cells)
    if experiment.evaluate != NO_EVALUATION and (cell is None or is_before_training(cell)):
        cells += _list_starting_points(experiment, cells, builder, profile_file.untrained)
    if cell is not None:
        names = [one.name for one in cells]
        if cell not in names:
            raise ConfigError(f"table {experiment.id}: {unknown_name_message(cell, names, 'cell')}")
        cells = [cells[names.index(cell)]]
        seeds_declared = cells[0].seeds or len(experiment.seeds)

    seeds = tuple(dict.fromkeys((*experiment.select_seeds(experiment.seed_count), *sorted(also))))
    replicates: list[CellReplicate] = []
    for one in cells:
        replicates += _expand_cell(one, seeds, experiment, builder)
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
        stops_early,
    )


def expand_table(
    table: str, profile: str, seeds: int | None = None, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Return the runs of the paper's table or the saved experiment with a name, for a number of seeds."""
    return expand_experiment(replace(find_experiment(table), seed_count=seeds), profile, cell, also)


def declared_cell_ids(table: str) -> tuple[str, ...]:
    """Return the ids of a table's cells, in the order in which its file declares them."""
    return tuple(cell.name for cell in list_rows(read_table(table)))


def _list_starting_points(
    experiment: Experiment, cells: Sequence[DeclaredCell], builder: SpecBuilder, wants_untrained: bool
) -> list[DeclaredCell]:
    """Return cells that evaluate the encoders from which the trainings start: given weights, or random ones."""
    trained = [cell for cell in cells if not cell.imported]
    if not trained or any(cell.untrained for cell in cells):
        return []
    model = trained[0]
    if not experiment.cells:  # the order of the methods must not matter
        model = min(trained, key=lambda cell: (cell.method is not None, cell.row))
    untrained = DeclaredCell(
        name=UNTRAINED_CELL,
        row=UNTRAINED_CELL,
        recipe=experiment.recipe or model.recipe,
        recipe_where=experiment.where("recipe"),
        evaluation_name=experiment.evaluate,
        evaluation_where=experiment.where("evaluate"),
        untrained=True,
    )
    if method := model.method:
        # The common settings were chosen for its recipe, but only the experiment's weights make this the row `Before`.
        untrained = replace(untrained, method=method, changes={WEIGHTS: Stated(None, method.where)})
    untrained = apply_fixed_values(experiment, untrained)
    before = list_varied_weights(experiment, cells, untrained) if WEIGHTS in experiment.varied else []
    if varies_backbone(experiment, cells):
        return before
    if experiment.set.get(WEIGHTS) is not None or experiment.values == "recipe":
        return [*before, untrained]
    if wants_untrained and next(_expand_cell(untrained, [0], experiment, builder)).evaluation.has_untrained_baseline:
        return [*before, untrained]
    return before


def _expand_cell(
    cell: DeclaredCell, seeds: Sequence[int], experiment: Experiment, builder: SpecBuilder
) -> Iterator[CellReplicate]:
    """Yield the runs of a cell for each seed.

    An imported encoder has no seed, so the seeds apply to its evaluations.
    """
    encoder = builder.build_encoder(cell)
    built = CellEvaluation()
    if cell.evaluation_name != NO_EVALUATION:
        built = builder.build_evaluation(cell, encoder.image_sizes)
    evaluation = built.config
    if evaluation is not None and evaluation.needs_feature_maps and not encoder.spec.has_feature_maps:
        problem = f"evaluation '{cell.evaluation_name}' needs the feature maps of a plain ResNet"
        remedy = "use this encoder for linear evaluation, nearest neighbours, transfer or fine-tuning"
        name = cell.imported or encoder.spec.architecture[0]
        raise ConfigError(f"cell '{cell.name}': {problem}, which the encoder '{name}' lacks", remedy)
    seeds_vary_evaluation = experiment.seeds_of == "evaluation"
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
            table=experiment.id,
            cell=cell.name,
            seed=seed,
            encoder=seeded,
            encoder_key=key,
            evaluation=final_run,
            evaluation_key=run_key(final_run),
            evaluation_config=evaluation,
            replaced=(*encoder.replaced, *built.replaced),
            candidates=candidates,
            pretraining_size=encoder.pretraining_size,
            protocol_size=built.protocol_size,
            converted=(*encoder.converted, *built.converted),
            custom_probe=built.custom_probe,
        )


def _training_as_evaluation(encoder: EncoderSpec, cell: DeclaredCell) -> RunSpec:
    """Return the training run of a cell with `evaluation: none`; raise ConfigError if the cell needs an evaluation."""
    has_settings = any(name.startswith(EVALUATION_PREFIX) for name in cell.changes)
    if not isinstance(encoder, RunSpec) or has_settings:
        problem = "has no settings" if has_settings else "requires a trained encoder; name an evaluation"
        raise ConfigError(f"{cell.evaluation_where}: cell '{cell.name}': evaluation '{NO_EVALUATION}' {problem}")
    return encoder
