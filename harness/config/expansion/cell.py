"""Define a cell: one configuration of a table, with the runs of each of its seeds."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass, field, is_dataclass
from functools import cached_property
from typing import Any, NamedTuple

from harness.config.experiment.cells import DeclaredCell, is_before_training
from harness.config.experiment.labels import SettingLabel
from harness.config.settings.layers import Layer
from harness.config.settings.names import EVALUATION_PREFIX
from harness.specs.base import EncoderSpec, EvaluationConfig, RunSpec, Spec
from harness.specs.datasets import describe_copy_difference
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX, validation_name
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import flatten_settings, to_json_value

EDITED = "edited"  # the value of a `ReplacedSetting` that stands for a whole built-in file


class Benchmark(NamedTuple):
    """What a number measures. Selection, bold and differences compare only numbers with the same benchmark.

    Attributes:
        metric: its name includes the split, as in `linear_imagenet.valid.top1`.
        extra_evaluation: empty for a table's first evaluation; two evaluations may give their metrics the same name.
        is_cross_validated: whether folds take the place of the validation split.

    """

    dataset: str
    metric: str
    extra_evaluation: str = ""
    is_cross_validated: bool = False


@dataclass(frozen=True)
class Cell:
    """One configuration of a table: what is declared, what follows from it, and the runs of each seed.

    >>> from harness.config.expansion.expand import expand_table
    >>> cell = expand_table("5b", "imagenet").find_cell("simclr")
    >>> [cell_seed.seed for cell_seed in cell.seeds]
    [0, 1, 2]
    >>> cell.settings["objective.beta"], cell.dataset, cell.test_metric, cell.at_paper_scale
    (1.0, 'imagenet', 'linear_imagenet.top1', True)

    Attributes:
        seeds: at least one. They differ only in the seed, so the first one provides the cell's settings and specs.
        is_unscaled: whether the cell trains a standalone custom recipe, which the profile does not scale down.

    """

    declared: DeclaredCell
    seeds: tuple[CellSeed, ...]
    effects: Effects
    deviations: Deviations
    labels: CellLabels
    is_unscaled: bool

    @property
    def id(self) -> str:
        return self.declared.id

    @property
    def row(self) -> str:
        return self.declared.row

    @property
    def is_untrained_baseline(self) -> bool:
        """Return whether this is the untrained encoder that a profile adds, with any evaluation."""
        return is_before_training(self.id)

    @property
    def encoder(self) -> EncoderSpec:
        return self.seeds[0].encoder

    @property
    def pretraining(self) -> PretrainSpec | None:
        return self.seeds[0].pretraining

    @property
    def evaluation(self) -> RunSpec:
        return self.seeds[0].evaluation

    @property
    def evaluation_config(self) -> EvaluationConfig | None:
        return self.seeds[0].evaluation_config

    @property
    def settings(self) -> Mapping[str, Any]:
        return self.seeds[0].settings

    @cached_property
    def settings_with_defaults(self) -> Mapping[str, Any]:
        """Return `settings` together with those that a spec's JSON form omits because they have their default."""
        settings = dict(flatten_settings(asdict(self.encoder)))
        if is_dataclass(self.evaluation_config):  # a cell without an evaluation has None
            settings.update(flatten_settings(asdict(self.evaluation_config), EVALUATION_PREFIX))
        return settings

    @property
    def dataset(self) -> str:
        """Return the dataset on which the cell is scored."""
        return str(self.evaluation.data.dataset)

    @property
    def test_metric(self) -> str:
        return self.seeds[0].test_metric

    @property
    def validation_metric(self) -> str:
        return self.seeds[0].validation_metric

    def benchmark(self, metric: str) -> Benchmark:
        """Return what this cell's number in a metric measures."""
        if self.pretraining and metric.startswith(PRETRAIN_METRIC_PREFIX):
            return Benchmark(self.pretraining.data.dataset, metric)
        evaluation = self.declared.evaluation_name if self.declared.is_extra_evaluation else ""
        config = self.evaluation_config
        has_folds = config is not None and config.cross_validates and metric == self.validation_metric
        return Benchmark(self.dataset, metric, evaluation, has_folds)

    @property
    def at_paper_scale(self) -> bool:
        """Return whether the settings and data match the paper, so that the results are comparable."""
        used = [spec.data for spec in (self.pretraining, self.evaluation) if spec]
        has_other_data = any(describe_copy_difference(data.dataset, data.split_id) for data in used)
        return not (self.deviations.from_paper or has_other_data)

    @property
    def swept_settings(self) -> list[str]:
        """Return the settings of this cell's combination that affect it; a grid of one value is in all of them."""
        return [setting for setting in self.declared.combination if setting not in self.effects.unapplied]

    def applies(self, setting: str, varied: Collection[str]) -> bool:
        """Return whether the experiment's value of a setting affects this cell. It sweeps the `varied` settings."""
        is_dropped = setting in varied and setting not in self.declared.combination
        return not is_dropped and setting not in self.effects.unapplied


class Rival(NamedTuple):
    """The pretraining run of a trial that a search may stop early."""

    key: str
    steps: int


def group_comparable(cells: Iterable[Cell]) -> list[list[Cell]]:
    """Divide cells into the groups whose validation scores, or else test scores, can be compared."""
    groups = defaultdict[Benchmark, list[Cell]](list)
    for cell in cells:
        groups[cell.benchmark(cell.validation_metric or cell.test_metric)].append(cell)
    return list(groups.values())


@dataclass(frozen=True)
class CellSeed:
    """The runs for one seed of a cell: the training of an encoder, and its evaluation. Cells can share runs.

    >>> from harness.config.expansion.expand import expand_table
    >>> cell_seed = expand_table("5b", "imagenet").find_cell("byol").seeds[2]
    >>> cell_seed.cell_id, cell_seed.seed, [spec.kind for spec in cell_seed.specs.values()]
    ('byol', 2, ['pretrain', 'linear'])

    Attributes:
        seed: the seed of the encoder, or the seed of the evaluation in a table with `seeds_of: evaluation`.
        position: 0 for the cell's first seed, 1 for its second seed, and so on.
        evaluation: the evaluation run, or the pretraining run if the cell only shows training metrics.
        evaluation_config: the evaluation settings without the encoder's run key; None if there is no evaluation.
        candidates: the evaluations from which the best is selected; empty if there is only one evaluation.
        rivals: in a search that stops early, all trials of this row and seed in their order, including this trial.
        has_seen_validation_labels: whether the encoder was trained on labels by which the evaluation validates.

    """

    cell_id: str
    seed: int
    position: int
    encoder: EncoderSpec
    encoder_key: str
    evaluation: RunSpec
    evaluation_key: str
    evaluation_config: EvaluationConfig | None
    candidates: tuple[RunSpec, ...] = ()
    rivals: tuple[Rival, ...] = ()
    has_seen_validation_labels: bool = False

    @property
    def pretraining(self) -> PretrainSpec | None:
        """Return the encoder's pretraining spec, or None if the encoder is untrained or imported."""
        return self.encoder if isinstance(self.encoder, PretrainSpec) else None

    @property
    def test_metric(self) -> str:
        """Return the main metric of the evaluation, or an empty string if there is no evaluation."""
        config = self.evaluation_config
        return f"{config.evaluation}.{config.main_score}" if config else ""

    @property
    def validation_metric(self) -> str:
        """Return the main metric on the validation split, or an empty string if that split is not held out."""
        config = self.evaluation_config
        if config is None or not config.has_validation:
            return ""
        if self.has_seen_validation_labels or self.evaluation.data.trains_on_validation:
            return ""
        return validation_name(self.test_metric)

    @cached_property
    def settings(self) -> Mapping[str, Any]:
        """Return all settings of the encoder and of its evaluation, by dotted name."""
        of_evaluation = flatten_settings(to_json_value(self.evaluation_config) or {}, EVALUATION_PREFIX)
        return {**dict(flatten_settings(to_json_value(self.encoder))), **dict(of_evaluation)}

    @property
    def condition(self) -> tuple[Spec, ...]:
        """Return a value that is equal for runs that process images in the same way, even if their settings differ."""
        return tuple(spec.effective_settings() for spec in (self.encoder, *self.candidates, self.evaluation))

    @property
    def keys(self) -> tuple[str, ...]:
        """Return the distinct run keys, in dependency order."""
        candidates = self.evaluation.needs if self.candidates else ()
        return tuple(dict.fromkeys((self.encoder_key, *candidates, self.evaluation_key)))

    @property
    def specs(self) -> dict[str, Spec]:
        """Return the complete settings of each run, by run key."""
        return dict(zip(self.keys, (self.encoder, *self.candidates, self.evaluation), strict=False))


@dataclass(frozen=True)
class Effects:
    """Records which of the values that the user and the table give to a cell apply; `check_effects` finds out.

    Attributes:
        requested: the pretraining values from the method, the user's files, the cell and the overrides.
        overruled: the settings of the user's recipe that the cell or a preset replaces.
        unapplied: the settings that have no effect on this cell, such as `objective.tau_base` for SimCLR.

    """

    requested: Layer = field(default_factory=dict)
    overruled: tuple[str, ...] = ()
    unapplied: tuple[str, ...] = ()


@dataclass(frozen=True)
class Deviations:
    """How the runs of a cell differ from the paper's protocol, and from the user's files.

    >>> from harness.config.expansion.expand import expand_table
    >>> deviations = expand_table("5b", "laptop").find_cell("byol").deviations
    >>> [(change.paper, change.here) for change in deviations.from_paper if change.setting == "data.dataset"]
    [('imagenet', 'digits')]

    Attributes:
        from_paper: the settings of encoder and evaluation that differ from the published protocol.
        from_files: in a custom experiment, the values in its files that the profile has replaced.
        from_byols_probe: the settings in which the method's linear probe differs from BYOL's with this profile.
        pretraining_size: the height and width of the images on which the encoder was trained, if they are known.
        protocol_size: the paper's evaluation image size, if the encoder's image size replaces it.

    """

    from_paper: tuple[ReplacedSetting, ...]
    from_files: tuple[ReplacedSetting, ...]
    from_byols_probe: tuple[ReplacedSetting, ...]
    pretraining_size: int | None
    protocol_size: int | None


@dataclass(frozen=True)
class ReplacedSetting:
    """A setting that a profile has changed: its dotted name, the paper's value, and the profile's value.

    `tuned` means that the profile sets this value only for certain cells. `is_own` means that the replaced value came
    from the user's method or cell rather than from a built-in file.
    """

    setting: str
    paper: Any
    here: Any
    tuned: bool = False
    is_own: bool = False


@dataclass(frozen=True)
class CellLabels:
    """The names under which a cell is shown. The examples are from `harness sweep byol simclr --grid tau=0.9,0.99`.

    Attributes:
        row: the method or encoder, without the swept values: `BYOL`.
        original: the same before the user's labels, so that a method keeps its colour under any label.
        columns: the labels in the table, `{"method": "BYOL", "objective.tau_base": 0.9}`; none for `untrained`.
        full: a name that can be understood without the table: `BYOL, τ_base 0.9`.
        custom: the name for notes and MLflow; usually the full name, but empty if the paper's table names the cell.
        terminal: the custom name with the words that the user has typed: `BYOL tau=0.9`.
        paper: the name in the paper's table, if `add_paper_names` has looked it up.

    """

    row: str = ""
    original: str = ""
    columns: Mapping[str, SettingLabel] = field(default_factory=dict)
    full: str = ""
    custom: str = ""
    terminal: str = ""
    paper: str = ""
