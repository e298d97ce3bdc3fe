"""Define the base classes of specs, and the `data` section of evaluations.

A spec is a frozen dataclass. Its values identify a run (see run_key.py), and its methods describe the run: what it
needs, what it costs, and how a smoke test shortens it. Specs are run by harness/execution.
"""

from collections.abc import Mapping
from dataclasses import Field, dataclass, replace
from typing import Any, ClassVar, Literal, NamedTuple, Self

from harness.specs.bounds import Interval, PositiveInt, PositiveShare, Share
from harness.specs.costs import (
    ACTIVATION_FRACTIONS,
    INFERENCE_MAPS,
    PARAMETER_BYTES,
    CostTable,
    NetworkCost,
    Workload,
    WorkloadShape,
)
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import Metric
from harness.specs.style import PAPER_STYLE, AugmentationStyle, Interpolation, ViewStyle

NormType = Literal["batch", "group"]
Init = Literal["deepmind", "torchvision"]  # the implementation whose weight initialisation is used
Channels = tuple[float, ...]  # a number for each of red, green and blue
# the batch size of inference-only runs
INFERENCE_BATCH = 256
# a smoke test gives each training run enough distinct images for this many steps
SMOKE_TEST_STEPS = 32
SMOKE_TEST_IMAGES = 16_384  # a smoke test reads at least this many images of a split, if the split has them
# harness/training/precision.py explains what each precision means
Precision = Literal["float32", "tf32", "bfloat16", "float16", "float64"]
# the precisions for networks that cannot compute with 16 or 64 bits
Float32Precision = Literal["float32", "tf32"]
# the centre crop for evaluation: its side is 224/256 of the image's shorter side, or the whole shorter side
Crop = Literal["224/256", "largest"]
ENCODER_FILE = "encoder.safetensors"  # holds the weights of a pretrained or imported encoder, in the folder of its run
FLOAT16_REMEDY = "set HARNESS_PRECISION=float16"


class SharedFeatures(NamedTuple):
    """The settings that determine on which image features an evaluation trains, and in which order it uses them."""

    encoder: str  # the key of the run that trained the encoder
    data: EvaluationData
    image_size: PositiveInt
    precision: Precision
    seed: int
    epochs: int
    batch_size: int


class Spec:
    """The settings that define a run, or that define an untrained or imported encoder."""

    kind: str
    # every spec is a dataclass, and this declaration tells mypy so
    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]

    def canonical(self) -> Self:
        """Return the canonical form of a spec, which is equal for all specs that describe the same run."""
        return self

    def effective_settings(self) -> Spec:
        """Return a spec that is equal for two runs if they have the same seed and process images in the same way."""
        return self.canonical()

    def for_smoke_test(self) -> Self:
        """Return a version of this run with only a few steps, for smoke tests."""
        return self


class EncoderSpec(Spec):
    """An encoder that can be evaluated: pretrained by this project, untrained, or imported from another project."""

    @property
    def is_imported(self) -> bool:
        """Return whether the weights are a copy of a checkpoint, or of the encoder of a run."""
        return False

    @property
    def architecture(self) -> tuple[str, int, NormType]:
        """Return the name and width of the encoder, and whether it uses batch norm or group norm."""
        raise NotImplementedError

    @property
    def cost_name(self) -> str:
        """Return a name that is equal for encoders of equal cost."""
        encoder, width, _ = self.architecture
        return f"{encoder}_x{width}"

    @property
    def has_feature_maps(self) -> bool:
        """Return whether the encoder is a built-in ResNet, whose feature maps the dense prediction tasks need."""
        return True

    @property
    def style(self) -> ViewStyle:
        """Return the augmentation style and the interpolation with which the encoder was trained, if they are known."""
        return PAPER_STYLE

    @property
    def normalisation(self) -> tuple[Channels | None, Channels | None]:
        """Return the mean and standard deviation that the spec states for the encoder's input, or None for both."""
        return None, None

    @property
    def initial_seed(self) -> int | None:
        """Return the seed of the initial weights of an untrained encoder; None for a pretrained or imported encoder."""
        return None

    def with_seed(self, seed: int) -> Self:
        """Return the spec of the same encoder with another seed."""
        return replace_settings(self, seed=seed)


class RunSpec(Spec):
    """The settings of a run, and the facts about it that are needed for planning."""

    # the dataset and its splits; the type depends on the kind of run, but always has the fields `dataset`, `is_toy`
    data: Any
    # only for runs that train
    seed: int
    precision: str
    # whether the run trains an encoder for evaluations
    is_pretraining: ClassVar[bool] = False
    # whether this run is one of several candidates from which the best is selected; if it diverges, the runs that
    # depend on it can still start
    is_candidate: ClassVar[bool] = False
    # whether the notes on a table give the result of the untrained encoder in this evaluation
    has_untrained_baseline: ClassVar[bool] = False
    # whether the run's networks are compiled on a GPU
    is_compiled: ClassVar[bool] = True

    @property
    def image_shapes(self) -> list[tuple[int, int]]:
        """Return the height and width of each view that the run's network gets."""
        return [(self.data.image_size, self.data.image_size)]

    @property
    def needs(self) -> tuple[str, ...]:
        """Return the keys of the runs that must finish before this run can start."""
        return ()

    @property
    def is_scored(self) -> bool:
        """Return whether the run ends by scoring a network, for which it may need the test images."""
        return True

    @property
    def retrain_candidates(self) -> tuple[str, ...]:
        """Return the keys of all candidates if this run retrains the best candidate, and otherwise an empty tuple."""
        return ()

    def training_spec(self, others: Mapping[str, Spec]) -> RunSpec:
        """Return the spec with the training settings: this spec, or the first of `retrain_candidates`."""
        run = others[self.retrain_candidates[0]] if self.retrain_candidates else self
        assert isinstance(run, RunSpec), "`retrain_candidates` must contain only runs"
        return run

    @property
    def global_batch_size(self) -> int:
        """Return the number of images per optimizer step, over all GPUs.

        It is 0 for a run that does not train. The processes of such a run split the images among themselves.
        """
        return 0

    @property
    def bn_batch_size(self) -> int | None:
        """Return the number of images that share batch statistics; None if this number does not affect the result."""
        return None

    @property
    def smoke_test_images(self) -> int:
        """Return the largest number of images that this run reads from a split in a smoke test."""
        return max(SMOKE_TEST_IMAGES, SMOKE_TEST_STEPS * self.global_batch_size)

    @property
    def updates(self) -> float:
        """Return the number of optimizer steps; an incomplete last batch counts as a fraction."""
        return 0.0

    @property
    def encoder_passes(self) -> int:
        """Return the cost of a training image in encoder forward passes. A backward pass counts as two."""
        return 3

    @property
    def decoded_images(self) -> float:
        """Return how many training images the loader decodes in the whole run."""
        return self.updates * self.global_batch_size

    @property
    def training_split(self) -> str:
        """Return the name of the split or list of images on which the run trains."""
        raise NotImplementedError

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Return the number of operations of the run, and the disk space that it needs.

        `others` must contain the specs of the encoder that is evaluated, and of the runs in `retrain_candidates`.
        """
        raise NotImplementedError

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        """Return the bytes of memory that the run needs on each of `workers` GPUs.

        `recomputes` says whether pretraining uses activation checkpointing to save memory.
        The plan adds the memory that CUDA itself needs.
        """
        raise NotImplementedError

    @property
    def shared_features(self) -> SharedFeatures | None:
        """Return a description of the image features on which the run trains; None if no other run can use them.

        Evaluations that train on the same features run together, so that the encoder computes these features only once.
        """
        return None


class EvaluationSpec(RunSpec):
    """An evaluation of the encoder whose key is `subject`; only some subclasses change the encoder's weights."""

    subject: str
    data: EvaluationData

    def effective_settings(self) -> Spec:
        return replace_settings(self, subject="").canonical()

    @property
    def needs(self) -> tuple[str, ...]:
        return (self.subject,)

    @property
    def training_split(self) -> str:
        return self.data.train

    def workload_shape(self, others: Mapping[str, Spec], image_size: int) -> WorkloadShape:
        subject = others[self.subject]
        assert isinstance(subject, EncoderSpec), "`subject` must be the key of an encoder"
        return WorkloadShape(self.kind, subject.cost_name, image_size, getattr(self, "precision", "float32"), subject)

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        shape = self.workload(costs, others).shape
        images = self.global_batch_size / workers if self.global_batch_size else INFERENCE_BATCH
        return PARAMETER_BYTES * costs.encoder(shape).parameters + images * costs.transient_bytes(shape, INFERENCE_MAPS)


class EndToEndSpec(EvaluationSpec):
    """An evaluation that fine-tunes the encoder together with new layers.

    Attributes:
        steps: the number of optimizer steps.
        batch_size: the number of images per optimizer step, over all GPUs.
        learning_rate: the peak learning rate.
        momentum: the optimizer's momentum.
        weight_decay: the weight decay coefficient (L2 penalty).
        precision: the floating-point precision.

    """

    steps: int | None
    batch_size: int
    learning_rate: float
    momentum: float
    weight_decay: float
    # the activation memory of the whole network, relative to the encoder alone
    activation_factor: ClassVar[float] = 1.0

    @property
    def global_batch_size(self) -> int:
        return self.batch_size

    @property
    def bn_batch_size(self) -> int:
        return self.batch_size

    @property
    def updates(self) -> float:
        return float(self.steps or 0)

    @property
    def checkpoint_copies(self) -> int:
        """Return the size of two checkpoints with weights and momentum, as a multiple of the size of the weights."""
        return 4

    @property
    def scored_split(self) -> str:
        """Return the split on which the network is scored."""
        return self.data.test

    def trained_images(self, split: str) -> int:
        """Return the number of images processed when training on this split, counting repeats."""
        return int(self.updates) * self.batch_size

    def network_cost(self, costs: CostTable, others: Mapping[str, Spec]) -> NetworkCost:
        """Return the size and cost of the network that is trained."""
        raise NotImplementedError

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Return the number of operations of a training run, and the disk space that it needs.

        Each training image counts as three forward passes, because a backward pass takes as long as two forward passes.
        Each image that is only scored counts as one forward pass.
        """
        shape, parameters, forward = self.network_cost(costs, others)
        images = 3 * self.trained_images(self.data.train) + dataset_facts(self.data.dataset).images(self.scored_split)
        return Workload(shape, 2.0 * images * forward, PARAMETER_BYTES * self.checkpoint_copies * parameters)

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        workload = self.workload(costs, others)
        fraction = ACTIVATION_FRACTIONS[self.precision]
        activations = costs.activation_bytes(workload.shape) * fraction * self.activation_factor
        image = costs.transient_bytes(workload.shape) + activations
        # a checkpoint contains everything that training keeps in memory besides activations
        return workload.temporary_bytes / 2 + image * self.batch_size / workers

    def for_smoke_test(self) -> Self:
        return replace_settings(self, steps=SMOKE_TEST_STEPS)


class EvaluationConfig:
    """The content of a file in experiments/evaluations: an evaluation, or several of which the best is selected."""

    evaluation: str  # the prefix of its metric names
    data: EvaluationData
    title: ClassVar[str]  # in captions
    heading: ClassVar[str] = ""  # the column heading in tables with several evaluations; defaults to the file name
    metrics: ClassVar[tuple[Metric, ...]]
    # whether the evaluation has a validation score, which sweeps use for model selection
    has_validation: ClassVar[bool] = True
    # whether the evaluation needs a ResNet's feature maps rather than the pooled features
    needs_feature_maps: ClassVar[bool] = False

    @property
    def main_score(self) -> str:
        """Return the name of the metric that a sweep shows."""
        return self.metrics[0].name

    @property
    def cross_validates(self) -> bool:
        """Return whether the validation score comes from the training images too."""
        return False

    @property
    def description(self) -> str:
        """Return the title, with any setting without which a reader would misread the score."""
        return self.title

    @property
    def note(self) -> str:
        """Return a table note about these settings, usually empty."""
        return ""

    def canonical(self) -> Self:
        return self

    def check(self) -> None:
        """Raise StructureError, with the key of the setting, if a setting is invalid or contradicts another one."""

    def runs_for(self, subject: str, seed: int) -> tuple[RunSpec, tuple[RunSpec, ...]]:
        """Return the evaluation of the encoder `subject`, and the runs from which this evaluation selects the best."""
        assert isinstance(self, RunSpec), "a declaration that is not a run must override this method"
        run = replace_settings(self, subject=subject)
        if hasattr(run, "seed"):
            run = replace_settings(run, seed=seed)
        return run, ()


def find_encoder_key(spec: Spec) -> str | None:
    """Return the key of the encoder that a run evaluates; None if the run is not an evaluation."""
    return getattr(spec, "subject", None)


def replace_settings[S](spec: S, **values: Any) -> S:
    """Return a copy of a spec in which the given settings have new values."""
    return replace(spec, **values)  # type: ignore[type-var]  # every spec is a dataclass


@dataclass(frozen=True, kw_only=True)
class EvaluationData:
    """The dataset of an evaluation, and its splits for training, for selecting hyperparameters, and for the test.

    Attributes:
        dataset: the name of the dataset.
        train: the training split. With `train+valid`, the evaluation has no validation score.
        select: the validation split, used to select hyperparameters.
        test: the test split, used to score the selected model.

    """

    dataset: str
    train: str
    select: Literal["valid"]
    test: Literal["test"]
    version: int
    split_id: str
    store: str
    is_toy: bool

    @property
    def trains_on_validation(self) -> bool:
        """Return whether the validation images are among the training images, so that they can select nothing."""
        return self.select in self.train.split("+")

    @property
    def style(self) -> ViewStyle:
        return PAPER_STYLE


@dataclass(frozen=True, kw_only=True)
class DenseData(EvaluationData):
    """The splits of a dataset whose labels are masks, boxes or depths."""

    train: Literal["train", "train+valid"]


@dataclass(frozen=True, kw_only=True)
class SquareImageData(EvaluationData):
    """The splits of a dataset, and how its images are resized to squares for the encoder.

    Attributes:
        image_size: the height and width of the encoder's input, in pixels.
        augmentation_style: the implementation of random crops and resizing, `deepmind` or `torchvision`. Defaults to
            the value used in pretraining.
        interpolation: how images are resized, `bicubic` or `bilinear`. Defaults to the value used in pretraining.

    """

    image_size: PositiveInt
    augmentation_style: AugmentationStyle = "deepmind"
    interpolation: Interpolation = "bicubic"

    @property
    def style(self) -> ViewStyle:
        return ViewStyle(self.augmentation_style, self.interpolation)


@dataclass(frozen=True, kw_only=True)
class RandomCropData(SquareImageData):
    """The splits of a dataset, and how random crops for training are cut from its images.

    `train` can also name a subset, such as `simclr-1`, SimCLR's 1 % subset.

    Attributes:
        crop_scale: the range of the random crop's area, as a fraction of the image.
        flip_prob: the probability of a horizontal flip.

    """

    crop_scale: Interval[PositiveShare]
    flip_prob: Share


@dataclass(frozen=True, kw_only=True)
class CentreCropData(SquareImageData):
    """The splits of a dataset; the features of each image are computed only once, from its centre."""

    train: Literal["train"]
