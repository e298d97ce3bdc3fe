"""Define the methods that every kind of run has, and find the class of each kind.

A spec is a frozen dataclass. The values of a spec identify a run (see run_key.py), and the methods of a spec say how
the run is planned and executed. All other code calls the methods of a spec, and does not need to know which kinds of
runs exist. The evaluations are in harness/kinds/, from which all modules are loaded automatically.
"""

from __future__ import annotations

import pkgutil
from collections.abc import Mapping
from dataclasses import Field, dataclass, replace
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, ClassVar, Literal, NamedTuple, Self, TypeVar, get_args, get_type_hints

from harness.core.from_dict import StructureError, structure
from harness.specs.costs import KEPT, PARAMETER_BYTES, SCORED_MAPS, Costs, Form, Network, Work, passing
from harness.specs.datasets import DATASETS

if TYPE_CHECKING:
    from harness.execution.active_run import ActiveRun
    from harness.specs.pretraining import Precision
    from harness.tracking.record import Record

S = TypeVar("S")
Norm = Literal["batch", "group"]
# the number of images in each forward pass of runs that train nothing
SCORED = 256
# a rehearsal, which is a short test of a table's runs, executes this many updates of each training
FEW_UPDATES = 8


@dataclass(frozen=True)
class Metric:
    """A metric that tables can show in a column.

    Attributes:
        name: the name of the metric. Metrics of a pretraining itself start with `pretrain.`, and facts about the
            configuration start with `views.` or `split.`.
        title: the heading of the metric's column.
        digits: the number of significant digits if the unit is `1`, otherwise the number of decimals.
        guesses: how many classes a classifier may guess for an image, such as 5 for top-5 accuracy; None if random
            guessing has no defined score, as for a loss.

    """

    name: str
    title: str
    unit: str
    digits: int
    guesses: int | None = None
    higher_is_better: bool = True

    def text(self, value: float) -> str:
        """Format a value of this metric for a table."""
        return f"{value:.{self.digits}{'g' if self.unit == '1' else 'f'}}"

    def chance(self, classes: int) -> float | None:
        """Return the score of random guessing, which tables show for a diverged encoder.

        Return None for a metric in which random guessing has no score, such as a loss.
        """
        return None if self.guesses is None else 100.0 * min(self.guesses, classes) / classes


@dataclass(frozen=True, kw_only=True)
class EvaluationData:
    """The dataset of an evaluation, and its splits for training, for selecting hyperparameters, and for the test."""

    dataset: str
    train: str
    select: Literal["valid"]
    test: Literal["test"]
    version: int
    split_id: str
    store: str
    stand_in: bool


@dataclass(frozen=True, kw_only=True)
class SceneData(EvaluationData):
    """The splits of a dataset whose labels are masks, boxes or depths."""

    train: Literal["train", "train+valid"]


@dataclass(frozen=True, kw_only=True)
class FinetuneData(EvaluationData):
    """The splits of a dataset, and how random crops for training are cut from its images.

    `train` can also name a list with a part of the images, such as `simclr-1`, SimCLR's list with 1 %.
    """

    image_size: int
    crop_area: tuple[float, float]
    flip: float


class Features(NamedTuple):
    """The settings that determine on which image features an evaluation trains, and in which order it uses them."""

    encoder: str  # the key of the run that trained the encoder
    data: EvaluationData
    image_size: int
    precision: Precision
    seed: int
    epochs: int
    batch: int


class Spec:
    """The settings that define a run, or that define an untrained or imported encoder."""

    kind: str
    # the metrics that a run of this kind reports and that tables can show
    metrics: ClassVar[tuple[Metric, ...]] = ()
    # every spec is a dataclass, and this declaration tells mypy so
    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]

    def canonical(self) -> Self:
        """Return the canonical form of a spec, which is equal for all specs that describe the same run."""
        return self

    def condition(self) -> Spec:
        """Return a spec that is equal for two runs if they have the same seed and process images in the same way."""
        return self.canonical()

    def shortened(self) -> Self:
        """Return the spec of a short version of this run with only a few updates, for rehearsals."""
        return self


class Subject(Spec):
    """An encoder that can be evaluated: pretrained by this project, untrained, or imported from another project."""

    imported: ClassVar[bool] = False

    @property
    def architecture(self) -> tuple[str, int, Norm]:
        """Return the name and width of the encoder, and whether it uses batch norm or group norm."""
        raise NotImplementedError

    @property
    def initial_seed(self) -> int | None:
        """Return the seed of the initial weights of an untrained encoder; None for a pretrained or imported encoder."""
        return None

    def seeded(self, seed: int) -> Self:
        """Return the spec of the same encoder with another seed."""
        return changed(self, seed=seed)


class Run(Spec):
    """The settings of a run, and the methods that plan and execute it."""

    # the dataset and its splits; the type depends on the kind of run, but always has the fields `dataset`, `stand_in`
    data: Any
    # whether the run trains an encoder for evaluations
    pretrains: ClassVar[bool] = False
    # module and name of the class that does the training of an evaluation; the module is imported when the run starts
    trainer: ClassVar[str] = ""
    # whether this run is one of several candidates from which the best is selected; if it diverges, the runs that
    # depend on it can still start
    compared: ClassVar[bool] = False
    # whether the run stores image features with its encoder; a sweep deletes them after the last run with this encoder
    caches: ClassVar[bool] = False
    # whether the footer of a table shows the result of the untrained encoder in this evaluation
    baseline: ClassVar[bool] = False

    @classmethod
    def computed_by(cls) -> tuple[type[Run], ...]:
        """Return this kind and all kinds of runs whose results it needs."""
        return (cls,)

    @property
    def needs(self) -> tuple[str, ...]:
        """Return the keys of the runs that must finish before this run can start."""
        return ()

    @property
    def repeats(self) -> tuple[str, ...]:
        """Return the keys of all compared runs if this run repeats the best of them, and otherwise an empty tuple."""
        return ()

    def trained(self, others: Mapping[str, Spec]) -> Run:
        """Return the run that contains the settings of the training: this run, or the first run in `repeats`."""
        run = others[self.repeats[0]] if self.repeats else self
        assert isinstance(run, Run), "`repeats` must contain only runs"
        return run

    @property
    def update_batch(self) -> int:
        """Return the number of images in an update.

        If a run updates no weights, this number is 0, and the processes of the run divide all images among themselves.
        """
        return 0

    @property
    def statistics_batch(self) -> int | None:
        """Return the number of images that share batch statistics; None if this number does not affect the result."""
        return None

    @property
    def updates(self) -> float:
        """Return the number of updates; an incomplete last batch counts as a fraction."""
        return 0.0

    @property
    def image_list(self) -> str:
        """Return the name of the split or list of images on which the run trains."""
        raise NotImplementedError

    def work(self, costs: Costs, others: Mapping[str, Spec]) -> Work:
        """Return the number of operations of the run, and the disk space that it needs.

        `others` must contain the specs of the encoder that is evaluated, and of the runs in `repeats`.
        """
        raise NotImplementedError

    def gpu_bytes(self, costs: Costs, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        """Return the bytes of memory that the run needs on each of `workers` GPUs.

        `recomputes` says whether a pretraining computes activations a second time in the backward pass, to save memory.
        planning/cost_model.py adds the memory that CUDA itself needs.
        """
        raise NotImplementedError

    @property
    def features(self) -> Features | None:
        """Return a description of the image features on which the run trains; None if no other run can use them.

        Evaluations that train on the same features run together, so that the encoder computes these features only once.
        """
        return None

    def evaluate(self, run: ActiveRun) -> Record:
        """Execute an evaluation and return its final record.

        By default, the class that `trainer` names does the training and computes the scores.

        Pretrainings are executed by execution/run.py.
        """
        raise NotImplementedError


def held_out_name(metric: str) -> str:
    """Return the name that a metric has on the held-out split: `semi.valid.top1` for `semi.top1`."""
    evaluation, _, what = metric.partition(".")
    return f"{evaluation}.valid.{what}"


class Evaluation(Run):
    """An evaluation of the encoder whose key is `subject`; only some subclasses change the encoder's weights."""

    # whether candidates are compared by their scores on the held-out split, which tables can then show as well
    compares: ClassVar[bool] = True
    subject: str
    data: EvaluationData

    def condition(self) -> Spec:
        return changed(self, subject="").canonical()

    @property
    def needs(self) -> tuple[str, ...]:
        return (self.subject,)

    @property
    def image_list(self) -> str:
        return self.data.train

    def form(self, others: Mapping[str, Spec], image_size: int) -> Form:
        subject = others[self.subject]
        assert isinstance(subject, Subject), "`subject` must be the key of an encoder"
        encoder, width, _ = subject.architecture
        return Form(self.kind, f"{encoder}_x{width}", image_size)

    def gpu_bytes(self, costs: Costs, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        form = self.work(costs, others).form
        images = self.update_batch / workers or SCORED
        return PARAMETER_BYTES * costs.encoders[form.encoder].parameters + images * passing(form, SCORED_MAPS)

    def evaluate(self, run: ActiveRun) -> Record:
        return run.trained(run.task(self))


class Tuning(Evaluation):
    """An evaluation that trains the encoder, together with new layers, for `steps` updates of `batch` images."""

    steps: int | None
    batch: int
    learning_rate: float
    momentum: float
    weight_decay: float
    precision: str
    # the memory for activations of the whole network, as a multiple of the memory for those of its encoder
    kept: ClassVar[float] = 1.0

    @property
    def update_batch(self) -> int:
        return self.batch

    @property
    def statistics_batch(self) -> int:
        return self.batch

    @property
    def updates(self) -> float:
        return float(self.steps or 0)

    @property
    def copies(self) -> int:
        """Return the size of two checkpoints with weights and momentum, as a multiple of the size of the weights."""
        return 4

    @property
    def scored(self) -> str:
        """Return the split on which the network is scored."""
        return self.data.test

    def images(self, split: str) -> int:
        """Return how many images a training on this split processes; an image that is processed twice counts twice."""
        return int(self.updates) * self.batch

    def network(self, costs: Costs, others: Mapping[str, Spec]) -> Network:
        """Return the size and cost of the network that is trained."""
        raise NotImplementedError

    def work(self, costs: Costs, others: Mapping[str, Spec]) -> Work:
        """Return the number of operations of a training, and the disk space that it needs.

        Each training image counts as three forward passes, because a backward pass takes as long as two forward passes.
        Each image that is only scored counts as one forward pass.
        """
        form, parameters, forward = self.network(costs, others)
        images = 3 * self.images(self.data.train) + DATASETS[self.data.dataset].images(self.scored)
        return Work(form, 2.0 * images * forward, PARAMETER_BYTES * self.copies * parameters)

    def gpu_bytes(self, costs: Costs, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        done = self.work(costs, others)
        kept = costs.kept(done.form) * KEPT[self.precision] * self.kept
        image = passing(done.form) + kept
        # a checkpoint contains everything that training keeps in memory besides activations
        return done.temporary_bytes / 2 + image * self.batch / workers

    def shortened(self) -> Self:
        return changed(self, steps=FEW_UPDATES)


class Declaration:
    """The content of a file in experiments/evaluations: an evaluation, or several of which the best is selected."""

    def canonical(self) -> Self:
        return self

    def check(self) -> None:
        """Raise StructureError, with the key of the setting, if a setting is invalid or contradicts another one."""

    def of(self, subject: str, seed: int) -> tuple[Run, tuple[Run, ...]]:
        """Return the evaluation of the encoder `subject`, and the runs from which this evaluation selects the best."""
        assert isinstance(self, Run), "a declaration that is not a run must override this method"
        return changed(self, subject=subject, **({"seed": seed} if hasattr(self, "seed") else {})), ()


# The classes and metrics of all kinds of runs in the modules loaded so far.
# Call `kinds` or `declarations` to load all modules first.
KINDS: dict[str, type[Spec]] = {}
DECLARATIONS: dict[str, type[Declaration]] = {}
METRICS: dict[str, Metric] = {}


def register(cls: type[S]) -> type[S]:
    """Register a class under the name of its `kind`.

    `cls` describes the settings of a run, the content of a file in experiments/evaluations, or both.
    """
    (kind,) = get_args(get_type_hints(cls)["kind"])
    if issubclass(cls, Spec):
        KINDS[kind] = cls
        METRICS.update({metric.name: metric for metric in (*cls.metrics, *_held_out(cls))})
    if issubclass(cls, Declaration):
        DECLARATIONS[kind] = cls
    return cls


def _held_out(cls: type[Spec]) -> list[Metric]:
    """Return the metrics that an evaluation reports for the held-out split."""
    if not (issubclass(cls, Evaluation) and cls.compares):
        return []
    return [replace(one, name=held_out_name(one.name), title=f"{one.title}, held out") for one in cls.metrics]


def kinds() -> dict[str, type[Spec]]:
    """Return the class of every kind of run or encoder."""
    _load()
    return KINDS


def declarations() -> dict[str, type[Declaration]]:
    """Map each `kind` that a file in experiments/evaluations can have to the class of the file's content."""
    _load()
    return DECLARATIONS


@cache
def _load() -> None:
    room = import_module("harness.specs")
    for module in pkgutil.iter_modules(room.__path__):
        import_module(f"{room.__name__}.{module.name}")


def spec_from(raw: object, of: type[S] = Spec) -> S:  # type: ignore[assignment]
    """Convert a mapping to a spec; the mapping's value `kind` determines the class of the spec.

    This class must be `of` or a subclass of `of`.
    """
    kind = raw.get("kind") if isinstance(raw, Mapping) else None
    if kind not in kinds():
        raise StructureError("kind", f"{kind!r} is not a kind of run")
    spec = structure(KINDS[kind], raw)
    assert isinstance(spec, of), f"{kind} is no {of.__name__}"
    return spec


def subject_of(spec: Spec) -> str | None:
    """Return the key of the encoder that a run evaluates; None if the run is no evaluation."""
    return getattr(spec, "subject", None)


def changed(spec: S, **values: Any) -> S:
    """Return a copy of a spec in which the given settings have new values."""
    return replace(spec, **values)  # type: ignore[type-var]  # every spec is a dataclass
