"""The papers' linear probe: train a linear classifier on frozen features for each of several learning rates."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal, Self

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import (
    Crop,
    EvaluationConfig,
    EvaluationSpec,
    Precision,
    RandomCropData,
    SharedFeatures,
    Spec,
)
from harness.specs.bounds import Choices, NonNegative, Positive, PositiveInt, ShareBelowOne
from harness.specs.costs import PARAMETER_BYTES, CostTable, Workload, feature_bytes
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import TOP1, TOP5
from harness.specs.views import NO_AUGMENTATION, ViewSpec


@dataclass(frozen=True, kw_only=True)
class LinearData(RandomCropData):
    """The splits for training, for choosing the best learning rate, and for the test of a linear evaluation.

    Attributes:
        view: pretraining augmentations that are also applied to training images. If the view sets a crop or flip, its
            values become the defaults for `crop_scale` and `flip_prob`.

    """

    train: Literal["train", "train+valid"]
    view: ViewSpec | None = None


@dataclass(frozen=True, kw_only=True)
class LinearSpec(EvaluationSpec, EvaluationConfig):
    """Trains a linear classifier on frozen features for each learning rate, and tests the best of them.

    Attributes:
        learning_rates: the learning rates to try. With `sgd` and `lars`, they are scaled by batch size / 256, with
            cosine decay to 0 and no warm-up. With `adam`, they are constant, as in the RAFT paper.
        logit_clip: if it is set to a number a, training uses a * tanh(logits / a) in place of the logits (Table 7).
        logit_penalty: the weight of the mean squared logit (after clipping, if any) in the loss.
        batch_norm: whether a batch norm without affine parameters precedes the classifiers, as is usual for a ViT (He
            et al. 2022, arXiv 2111.06377), whose features may differ only slightly between images.
        augment: whether training images are augmented. If not, the probe trains on the central `crop` of each image,
            whose features are computed only once; `data.crop_scale`, `data.flip_prob` and `data.view` do not apply.
        crop: the centre crop for images that are not augmented: `224/256` of the shorter side, or the `largest` square
            that fits.
        precision: the precision of the frozen encoder; the linear classifiers always use float32.
        epochs: the number of passes over the training images.
        batch_size: the number of images per optimizer step.
        optimizer: the classifiers' optimizer: `sgd` with Nesterov momentum, `adam`, or `lars` with a
            trust coefficient of 0.001, which scales the biases too, as in SimSiam's official code.
        weight_decay: the weight decay (L2 penalty), applied to weights and biases.
        momentum: the optimizer's momentum.

    """

    kind: Literal["linear"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: LinearData
    learning_rates: Choices[Positive]
    momentum: ShareBelowOne
    epochs: PositiveInt
    batch_size: PositiveInt
    seed: int
    optimizer: Literal["sgd", "adam", "lars"] = "sgd"
    weight_decay: NonNegative = 0.0
    logit_clip: Positive | None = None
    logit_penalty: NonNegative = 0.0
    batch_norm: bool = False
    augment: bool = True
    crop: Crop = "224/256"
    precision: Precision = "float32"

    title = "linear evaluation"
    heading = "Linear"
    metrics = (TOP1, TOP5)
    has_untrained_baseline = True

    def canonical(self) -> Self:
        """Return the settings without unused augmentations, such as a `data.view` that only crops and flips."""
        data, view = self.data, self.data.view
        if not self.augment:
            return replace(self, data=replace(data, crop_scale=(1.0, 1.0), flip_prob=0.0, view=None))
        if view is not None:
            view = replace(view, crop_scale=data.crop_scale, flip_prob=data.flip_prob).canonical()
            if view == replace(NO_AUGMENTATION, crop_scale=data.crop_scale, flip_prob=data.flip_prob):
                view = None
        return replace(self, data=replace(data, view=view))

    def effective_settings(self) -> Spec:
        data, view = self.data, self.data.view
        if view is not None:
            view = view.without_no_ops(data.image_size, dataset_facts(data.dataset).grey)
        return replace(self, subject="", data=replace(data, view=view)).canonical()

    @property
    def global_batch_size(self) -> int:
        return self.batch_size

    @property
    def updates(self) -> float:
        return self.epochs * dataset_facts(self.data.dataset).images(self.data.train) / self.batch_size

    @property
    def encoder_passes(self) -> int:
        return 1 if self.augment else 0

    @property
    def decoded_images(self) -> float:
        images = dataset_facts(self.data.dataset).images(self.data.train)
        return self.epochs * images if self.augment else images

    @property
    def shared_features(self) -> SharedFeatures | None:
        if not self.augment:  # such probes share their features through the cache, so they need not run together
            return None
        data = self.data
        return SharedFeatures(
            self.subject, data, data.image_size, self.precision, self.seed, self.epochs, self.batch_size
        )

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Estimate the cost: a forward pass for each decoded image, and the operations of the linear classifiers."""
        shape = self.workload_shape(others, self.data.image_size)
        encoder, forward = costs.encoder_cost(shape)
        facts = dataset_facts(self.data.dataset)
        heads = len(self.learning_rates) * encoder.features * facts.classes
        trained = self.epochs * facts.images(self.data.train)
        scored = facts.images(self.data.select) + facts.images(self.data.test)
        flops = 2.0 * (self.decoded_images * forward + trained * 3 * heads + scored * (forward + heads))
        checkpoints = PARAMETER_BYTES * 4 * heads
        if self.augment:
            return Workload(shape, flops, checkpoints)
        # cached and augmented probes run at very different speeds, so their costs are predicted separately
        shape = replace(shape, kind="linear (cached)")
        cached = feature_bytes(self.precision, facts.images(self.data.train), encoder.features)
        return Workload(shape, flops, checkpoints, cached)

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        """Add the cached features (held twice per GPU while splits are concatenated) and the cache's encoder."""
        usual = super().gpu_bytes(costs, others, workers, recomputes)
        if self.augment:
            return usual
        work = self.workload(costs, others)
        return usual + 2 * work.kept_bytes + PARAMETER_BYTES * costs.encoder(work.shape).parameters

    def for_smoke_test(self) -> Self:
        return replace(self, epochs=1)

    def check(self) -> None:
        checks.check_labelled(self.data.dataset, "class")
        if self.data.trains_on_validation and len(self.learning_rates) > 1:
            problem = f"{self.data.train} leaves no validation images to choose the probe's learning rate"
            remedy = "use train, or give evaluate.learning_rates a single value"
            raise StructureError("data.train", f"{problem}; {remedy}", "learning_rates")
        if not self.augment and self.precision == "float64":
            raise StructureError("precision", "cached features have at most 32 bits; use float32", "augment")


CONFIG = LinearSpec
