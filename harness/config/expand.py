"""Derive an experiment's runs from its recipes, the changes of each cell, and a profile.

Deviations from the paper are found afterwards, by comparing each spec with the spec at the paper's scale.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple, TypeVar

from harness.config.cells import (
    UNTRAINED_CELL,
    DeclaredCell,
    Stated,
    apply_fixed_values,
    is_before_training,
    list_rows,
    repeat_evaluations,
    vary_rows,
)
from harness.config.custom_rows import repeat_cells
from harness.config.encoders import WEIGHTS, list_varied_weights, read_description, varies_backbone
from harness.config.expanded_table import CellReplicate, ExpandedTable, ReplacedSetting
from harness.config.experiment import NO_EVALUATION, Experiment, find_experiment, read_table
from harness.config.inactive_settings import refuse_inactive_settings
from harness.config.layers import DATASET, IMAGE_SIZE, TRAINING_SETTINGS, LayerReader, Layers
from harness.config.names import is_file_name, is_in_our_files
from harness.config.profile import PAPER_SCALE, Profile
from harness.config.resolve import (
    ENCODER_IMAGE_SIZE,
    check_learning_rate,
    fold_layers,
    resolve_evaluation,
    resolve_pretraining,
)
from harness.config.setting_names import EVALUATION_PREFIX
from harness.config.unapplied_settings import SettingFilter, refuse_unapplied_settings
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.base import EncoderSpec, EvaluationConfig, RunSpec, replace_settings
from harness.specs.encoders import ImportedEncoderSpec, UntrainedEncoderSpec, find_subject_key
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import flatten_settings, run_key, to_json_value
from harness.specs.style import ViewStyle

RECIPE_FOR_IMPORTED = "byol_r50_1000ep"  # provides the protocol's image size if a table has no recipe
Differences = tuple[ReplacedSetting, ...]
T = TypeVar("T")


def expand_experiment(
    experiment: Experiment, profile: str, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Return the runs of an experiment, or of one `cell`, with a profile. `also` lists additional seeds."""
    stops_early = experiment.search is not None and experiment.search.stop_early
    experiment = experiment.as_sweep()
    rules = Profile.read(profile)
    profile_file, _ = rules.files[0]
    if experiment.values == "recipe":
        rules = Profile()
    builder = SpecBuilder(rules, experiment)
    find_key = partial(_join_result_keys, experiment, builder)

    rows = list(list_rows(experiment))
    custom = {}
    if experiment.custom_cells:
        for repeated, facts in repeat_cells(experiment, tuple(rows)):
            rows.append(repeated)
            custom[repeated.name] = facts
    cells = [builder.filter.remove_unapplied(one) for one in vary_rows(experiment, rows, find_key)]
    refuse_unapplied_settings(experiment, cells)
    all_cells = (*cells, *repeat_evaluations(experiment, cells))
    seeds_declared = max(one.seeds or len(experiment.seeds) for one in cells)
    if NO_EVALUATION not in experiment.evaluations and (cell is None or is_before_training(cell)):
        cells += _list_starting_points(experiment, cells, builder, profile_file.untrained)
    cells += repeat_evaluations(experiment, cells)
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
    refuse_inactive_settings(all_cells, builder.reader, rules)
    note = profile_file.notes.get(experiment.table, "") if experiment.is_packaged else ""
    if experiment.values == "recipe":
        note = "The profile does not affect these runs."
    return ExpandedTable(
        experiment=experiment,
        profile=profile,
        seeds=seeds,
        cells=tuple(one.name for one in cells),
        replicates=tuple(replicates),
        seeds_declared=seeds_declared,
        rows=tuple(row.name for row in rows),
        declared={one.name: one for one in cells},
        tuned_on=profile_file.tuned_on,
        note=note,
        custom_cells={one.name: custom[one.row] for one in cells if one.row in custom},
        stops_early=stops_early,
        unscaled_cells=tuple(one.name for one in cells if builder.is_unscaled(one)),
    )


def expand_table(
    table: str, profile: str, seeds: int | None = None, cell: str | None = None, also: Collection[int] = ()
) -> ExpandedTable:
    """Look up a built-in table or a saved experiment by name, and return its runs."""
    return expand_experiment(replace(find_experiment(table), seed_count=seeds), profile, cell, also)


def declared_cell_ids(table: str) -> tuple[str, ...]:
    """Return the ids of a table's cells, in the order in which its file declares them."""
    return tuple(cell.name for cell in list_rows(read_table(table)))


def _join_result_keys(experiment: Experiment, builder: SpecBuilder, cell: DeclaredCell) -> str:
    """Return the keys of all evaluations of a cell; a grid may affect only one of them."""
    cell = builder.filter.remove_unapplied(cell)
    keys = []
    for evaluated in (cell, *repeat_evaluations(experiment, [cell])):
        (replicate,) = _expand_cell(evaluated, [0], experiment, builder)
        keys.append(replicate.evaluation_key)
    return " ".join(keys)


def _list_starting_points(
    experiment: Experiment, cells: Sequence[DeclaredCell], builder: SpecBuilder, wants_untrained: bool
) -> list[DeclaredCell]:
    """Return the cells that evaluate the encoders before training, with pretrained or random weights."""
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
        evaluation_name=experiment.evaluations[0],
        evaluation_where=experiment.where("evaluate"),
        untrained=True,
    )
    if method := model.method:
        # Keep the method, because the overrides assume its recipe. Only the experiment's weights make a `Before` row.
        untrained = replace(untrained, method=method, changes={WEIGHTS: Stated(None, method.where)})
    untrained = apply_fixed_values(experiment, untrained)
    # training settings may be valid only together with grid values, which this cell does not have
    overrides = {name: stated for name, stated in untrained.overrides.items() if not name.startswith(TRAINING_SETTINGS)}
    untrained = replace(untrained, overrides=overrides)
    before = list_varied_weights(experiment, cells, untrained) if WEIGHTS in experiment.varied else []
    untrained, *before = map(builder.filter.remove_unapplied, (untrained, *before))
    if varies_backbone(experiment, cells) or _varies_evaluation_dataset(experiment):
        return before
    if experiment.set.get(WEIGHTS) is not None or experiment.values == "recipe":
        return [*before, untrained]
    if wants_untrained:
        (replicate,) = _expand_cell(untrained, [0], experiment, builder)
        if replicate.evaluation.has_untrained_baseline:
            return [*before, untrained]
    return before


def _varies_evaluation_dataset(experiment: Experiment) -> bool:
    """Return whether the evaluation dataset varies with the grid, so that there is no single untrained baseline."""
    is_fixed = experiment.evaluate_on or EVALUATION_PREFIX + DATASET in experiment.set
    return DATASET in experiment.varied and not is_fixed


def _expand_cell(
    cell: DeclaredCell, seeds: Sequence[int], experiment: Experiment, builder: SpecBuilder
) -> Iterator[CellReplicate]:
    """Yield the runs of a cell for each seed.

    An imported encoder has no seed, so the seeds apply to its evaluations. If these have no seed either, the cell has
    one run, which counts as one seed.
    """
    encoder = builder.build_encoder(cell)
    built = CellEvaluation()
    if cell.evaluation_name != NO_EVALUATION:
        built = builder.build_evaluation(cell, encoder.image_sizes, encoder.style)
    evaluation = built.config
    if evaluation is not None and evaluation.needs_feature_maps and not encoder.spec.has_feature_maps:
        problem = f"evaluation '{cell.evaluation_name}' needs the feature maps of a plain ResNet"
        remedy = "use this encoder for linear evaluation, nearest neighbours, transfer or fine-tuning"
        name = cell.imported or encoder.spec.architecture[0]
        raise ConfigError(f"cell '{cell.name}': {problem}, which the encoder '{name}' lacks", remedy)
    if experiment.seeds_of == "evaluation" and not hasattr(evaluation, "seed"):
        problem = f"evaluation '{cell.evaluation_name}' has no seed, but the table's seeds_of requires one"
        remedy = "leave out seeds_of, or name another evaluation"
        raise ConfigError(f"{cell.evaluation_where}: cell '{cell.name}': {problem}; {remedy}")
    earlier_keys = set()
    for position, (seed, seeded, evaluation_seed) in enumerate(_assign_seeds(encoder, seeds[: cell.seeds], experiment)):
        key = find_subject_key(seeded)
        final_run: RunSpec
        candidates: tuple[RunSpec, ...] = ()
        if evaluation is None:
            final_run = _training_as_evaluation(seeded, cell)
        else:
            final_run, candidates = evaluation.runs_for(key, evaluation_seed)
        evaluation_key = run_key(final_run)
        if evaluation_key in earlier_keys:
            return
        earlier_keys.add(evaluation_key)
        yield CellReplicate(
            table=experiment.id,
            cell=cell.name,
            seed=seed,
            position=position,
            encoder=seeded,
            encoder_key=key,
            evaluation=final_run,
            evaluation_key=evaluation_key,
            evaluation_config=evaluation,
            replaced=(*encoder.replaced, *built.replaced),
            candidates=candidates,
            pretraining_size=encoder.pretraining_size,
            protocol_size=built.protocol_size,
            converted=(*encoder.converted, *built.converted),
            custom_probe=built.custom_probe,
        )


class _Seed(NamedTuple):
    """One seed of a cell: its number, its encoder, and the seed of its evaluation."""

    number: int
    encoder: EncoderSpec
    of_evaluation: int


def _assign_seeds(encoder: CellEncoder, seeds: Sequence[int], experiment: Experiment) -> list[_Seed]:
    """Return a cell's seed for each seed of the experiment.

    A cell that refers to our runs may have fewer seeds. They keep their numbers, by which differences are paired.
    """
    spec = encoder.spec
    if experiment.seeds_of == "evaluation" or (isinstance(spec, ImportedEncoderSpec) and not encoder.runs):
        return [_Seed(seed, spec.with_seed(0), seed) for seed in seeds]
    if not encoder.runs:
        return [_Seed(seed, spec.with_seed(seed), 0) for seed in seeds]
    requested = experiment.select_seeds(experiment.seed_count)
    finished = [seed for seed in encoder.runs if seed >= requested[0]] or list(encoder.runs)
    count = min(len(seeds), len(requested))
    return [_Seed(seed, replace_settings(spec, run=encoder.runs[seed]), 0) for seed in finished[:count]]


def _training_as_evaluation(encoder: EncoderSpec, cell: DeclaredCell) -> RunSpec:
    """Return the training run of a cell with `evaluation: none`; raise ConfigError if the cell needs an evaluation."""
    has_settings = any(name.startswith(EVALUATION_PREFIX) for name in cell.changes)
    if not isinstance(encoder, RunSpec) or has_settings:
        problem = "has no settings" if has_settings else "requires a trained encoder; name an evaluation"
        raise ConfigError(f"{cell.evaluation_where}: cell '{cell.name}': evaluation '{NO_EVALUATION}' {problem}")
    return encoder


class ImageSizes(NamedTuple):
    """An encoder's image size in pixels, at the paper's scale and at the profile's scale.

    If `is_imported`, `here` comes from the encoder and overrides the image sizes of evaluations and profiles.
    """

    paper: int
    here: int
    is_imported: bool = False


class CellEncoder(NamedTuple):
    """An encoder with seed 0, and the sizes and style that its evaluations inherit; see also `CellReplicate`."""

    spec: EncoderSpec
    image_sizes: ImageSizes
    style: ViewStyle
    pretraining_size: int | None = None
    replaced: Differences = ()
    converted: Differences = ()
    runs: Mapping[int, str] | None = None  # as in `EncoderDescription`


class CellEvaluation(NamedTuple):
    """An evaluation that is not yet bound to an encoder. See `CellReplicate` for the other attributes."""

    config: EvaluationConfig | None = None
    protocol_size: int | None = None
    replaced: Differences = ()
    converted: Differences = ()
    custom_probe: Differences = ()


class SpecBuilder:
    """Builds the specs of the cells of one experiment.

    Attributes:
        has_protocol: whether the cells reproduce published results, so that deviations must be reported.
        is_custom: whether the experiment is custom, so that its notes list the values that the profile scaled down.
        filter: removes the settings that a cell cannot apply, before its specs are built.

    """

    def __init__(self, profile: Profile, experiment: Experiment) -> None:
        self.profile = profile
        self.has_protocol = experiment.has_protocol
        self.is_custom = not experiment.is_packaged
        self.reader = LayerReader(experiment)
        self.filter = SettingFilter(self.reader, profile)
        self._usual_evaluations: dict[Hashable, CellEvaluation] = {}

    def build_encoder(self, cell: DeclaredCell) -> CellEncoder:
        """Return the encoder that a cell evaluates: pretrained, untrained or imported."""
        if cell.imported:
            described = read_description(cell.imported, cell.recipe_where)
            recipe = self.reader.read_pretraining(replace(cell, recipe=cell.recipe or RECIPE_FOR_IMPORTED))
            paper_size = resolve_pretraining(recipe, PAPER_SCALE).data.image_size
            sizes = ImageSizes(paper_size, described.image_size, is_imported=True)
            return CellEncoder(described.spec, sizes, described.spec.style, described.image_size, runs=described.runs)

        layers = self.reader.read_pretraining(cell)
        paper = self._resolve_as_stated(resolve_pretraining, layers)
        spec = resolve_pretraining(layers, self.profile)
        if not self.has_protocol:
            paper = spec
        sizes = ImageSizes(paper.data.image_size, spec.data.image_size)
        if not cell.untrained:
            check_learning_rate(layers)
            replaced, converted = self._compare(layers, paper, spec)
            return CellEncoder(spec, sizes, spec.style, sizes.here, replaced, converted)
        if spec.model.weights is not None:  # evaluate the initial weights with the same protocol as the trained ones
            return CellEncoder(spec.model.weights, sizes, spec.style)
        untrained = _before_training(spec)
        # the pretrained cells already report a changed normalisation, so do not attribute it to this cell alone
        paper = replace(paper, data=replace(paper.data, mean=spec.data.mean, std=spec.data.std))
        replaced, _ = self._compare(layers, _before_training(paper), untrained)
        return CellEncoder(untrained, sizes, spec.style, replaced=replaced)

    def is_unscaled(self, cell: DeclaredCell) -> bool:
        """Return whether a cell uses a standalone custom recipe with a profile that scales down built-in recipes."""
        if cell.imported or cell.untrained or not is_file_name(cell.recipe):
            return False
        layers = self.reader.read_pretraining(cell)
        return layers.is_complete and bool(self.profile.list_rules(layers.kind, layers.name, layers.base))

    def build_evaluation(self, cell: DeclaredCell, sizes: ImageSizes, style: ViewStyle) -> CellEvaluation:
        """Return the evaluation of a cell, with its method's linear probe."""
        layers = self.reader.read_evaluation(cell)
        key = cell.evaluation_name, sizes, style, repr((layers.literal_parts, layers.cell, layers.overrides))
        if key not in self._usual_evaluations:  # most cells of a table share one evaluation
            self._usual_evaluations[key] = self._build_evaluation(replace(layers, probe={}), sizes, style)
        usual = self._usual_evaluations[key]
        if not layers.probe:
            return usual
        own = self._build_evaluation(layers, sizes, style)
        return own._replace(custom_probe=_list_differences(usual.config, own.config))

    def _build_evaluation(self, layers: Layers, sizes: ImageSizes, style: ViewStyle) -> CellEvaluation:
        resolve = partial(resolve_evaluation, encoder_size=sizes.paper, keeps_size=False, encoder_style=style)
        paper = self._resolve_as_stated(resolve, layers)
        config = resolve_evaluation(layers, self.profile, sizes.here, keeps_size=sizes.is_imported, encoder_style=style)
        if not self.has_protocol:
            paper = config
        protocol_size = None
        if (sizes.is_imported or IMAGE_SIZE in layers.inherited) and layers.base.has(IMAGE_SIZE):
            size = layers.base.get(IMAGE_SIZE)
            protocol_size = sizes.paper if size == ENCODER_IMAGE_SIZE else size
        replaced, converted = self._compare(layers, paper, config, EVALUATION_PREFIX)
        return CellEvaluation(config, protocol_size, replaced, converted)

    def _resolve_as_stated(self, resolve: Callable[[Layers, Profile], T], layers: Layers) -> T:
        """Return a spec at the paper's scale, so that the profile cannot hide an invalid value by replacing it."""
        if layers.literal_parts:
            with suppress(ConfigError):  # like overrides, these values may be valid only at the profile's scale
                return resolve(replace(layers, overrides={}), PAPER_SCALE)
        try:
            return resolve(replace(layers, literal_parts=(), overrides={}), PAPER_SCALE)
        except ConfigError:
            if self.has_protocol:
                raise
            return resolve(layers, PAPER_SCALE)  # a cell's β may need the temperature of a grid

    def _compare(
        self, layers: Layers, paper: object, here: object, prefix: str = ""
    ) -> tuple[Differences, Differences]:
        """Return the deviations from the paper's spec, and the values that the profile scaled down."""
        if paper == here and not self.is_custom:
            return (), ()
        stated, rules, _ = fold_layers(layers, self.profile)
        tuned = {key for key, rule in rules.items() if not rule.conversion.applies_to(layers.base)}
        replaced = _list_differences(paper, here, tuned, prefix)
        if not self.is_custom:
            return replaced, ()

        used = dict(flatten_settings(to_json_value(here)))
        used["precision"] = getattr(here, "precision", None)  # the JSON form omits the default, float32
        converted = []
        for key, value in stated.flatten().items():
            if key in rules and used.get(key) not in (None, value):
                is_own = not is_in_our_files(stated.where(key))
                converted.append(ReplacedSetting(prefix + key, value, used[key], is_own=is_own))
        return replaced, tuple(converted)


def _before_training(spec: PretrainSpec) -> UntrainedEncoderSpec:
    encoder, width, norm = spec.architecture
    backbone = spec.describe_backbone()
    mean, std = spec.normalisation
    untrained = UntrainedEncoderSpec(
        kind="random",
        encoder=encoder,
        width=width,
        norm=norm,
        seed=0,
        backbone=backbone,
        init=spec.model.init,
        mean=mean,
        std=std,
    )
    return untrained.canonical()


def _list_differences(paper: object, here: object, tuned: Collection[str] = (), prefix: str = "") -> Differences:
    """List the settings in which two specs differ; a setting that one of them lacks counts as None.

    Numeric precision is ignored, because the paper does not state it and the cells of a table never differ in it.
    """
    if paper == here:
        return ()
    theirs = dict(flatten_settings(to_json_value(paper)))
    ours = dict(flatten_settings(to_json_value(here)))
    names = [name for name in theirs | ours if theirs.get(name) != ours.get(name) and name != "precision"]
    if "data.views.transform.sha256" in ours:  # a custom transform does not use the settings of the built-in views
        names = [name for name in names if name == "data.views.transform.sha256" or not name.startswith("data.views.")]
    return tuple(ReplacedSetting(prefix + name, theirs.get(name), ours.get(name), name in tuned) for name in names)
