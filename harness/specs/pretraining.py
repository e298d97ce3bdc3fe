"""Define the settings of a pretraining run.

Two pretraining runs are the same if and only if all their settings are equal. Runtime settings (devices, workers,
logging intervals, folders) are not part of a spec. Setting names follow the BYOL paper.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Literal, Self

from harness.specs.base import Channels, Init, NormType, Precision, RunSpec, Spec
from harness.specs.bounds import (
    Finite,
    NonNegative,
    NonNegativeInt,
    NormBatch,
    Positive,
    PositiveInt,
    Share,
    ShareBelowOne,
)
from harness.specs.costs import (
    ACTIVATION_FRACTIONS,
    JOINED_MAPS,
    PARAMETER_BYTES,
    CostTable,
    Workload,
    WorkloadShape,
    check_trainable,
    count_mlp_parameters,
)
from harness.specs.custom_method import MethodSource
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import (
    TIMM_PREFIX,
    Arguments,
    Backbone,
    ImportedEncoderSpec,
    TrainableEncoderSpec,
    find_own_normalisation,
)
from harness.specs.optimizers import OptimizerSpec
from harness.specs.style import AugmentationStyle, Interpolation, ViewStyle
from harness.specs.views import ViewPair, ViewSpec

# a smoke test trains on a few images for two epochs, so that it also tests the shuffling for a second epoch
SMOKE_TEST_EPOCHS = 2

# the targets that are equivalent to an EMA with these decay rates; a custom class still needs the decay rate itself
_LIMITS_OF_AVERAGE: dict[float | None, Literal["stop_gradient", "constant"]] = {0.0: "stop_gradient", 1.0: "constant"}


@dataclass(frozen=True, kw_only=True)
class PretrainData:
    """The pretraining dataset and its preprocessing.

    `version`, `split_id`, `store` and `is_toy` are properties of the dataset, which are filled in automatically.

    Attributes:
        dataset: the name of the dataset.
        split: the images to train on; `train+valid` includes the validation images.
        image_size: the height and width of the encoder's input, in pixels.
        augmentation_style: the implementation of cropping, resizing, colour jitter and blur: `deepmind` for BYOL's
            reference implementation, or `torchvision` for recipes written for PyTorch.
        interpolation: how crops are resized, `bicubic` or `bilinear`. The style `torchvision` also antialiases.
        mean, std: the per-channel input normalisation for RGB values in [0, 1]. None uses the values from the encoder's
            file or weights, or else the ImageNet statistics.

    """

    dataset: str
    split: Literal["train", "train+valid"]
    image_size: PositiveInt
    views: ViewPair
    version: int
    split_id: str
    store: str
    is_toy: bool
    augmentation_style: AugmentationStyle = "deepmind"
    interpolation: Interpolation = "bicubic"
    mean: tuple[Share, Share, Share] | None = None
    std: tuple[Positive, Positive, Positive] | None = None

    @property
    def style(self) -> ViewStyle:
        return ViewStyle(self.augmentation_style, self.interpolation)

    def canonical(self, imported: ImportedEncoderSpec | None) -> Self:
        """Reset settings without effect, such as a normalisation that the (`imported`) encoder would use anyway."""
        data = replace(self, views=self.views.canonical())
        if (self.mean, self.std) == find_own_normalisation(imported):
            return replace(data, mean=None, std=None)
        return data


@dataclass(frozen=True, kw_only=True)
class ModelSpec:
    """The encoder, and the projector and predictor that follow it.

    Projector and predictor are given by the widths of their layers, with batch norm and ReLU after each hidden layer.
    For supervised training, `projector` is empty and `predictor` is None, because a linear classifier follows the
    encoder.

    Attributes:
        norm: the type of all norm layers. Group norm also enables weight standardisation in the encoder, projector and
            predictor, and uses no batch statistics. Encoders from timm or a Python file keep their norm layers.
        output_norm: whether the projector ends in batch norm with a scale but no bias, as in the original SimCLR.
        projector_norm: whether the projector's hidden layers are followed by a norm; false in solo-learn's SimCLR.
        predictor_norm: whether the predictor's hidden layers are followed by a norm; false in the RAFT paper.
        head_bias: whether the last layers of projector and predictor have a bias; hidden layers always have one.
        predictor_start: how the predictor's weights are initialised; `identity` requires a predictor that is a single
            square layer.
        init: the weight initialisation of the built-in ResNets and heads. `deepmind` is the truncated normal of BYOL's
            reference implementation. `torchvision` is Kaiming normal (fan out) for convolutions, and PyTorch's default
            for linear layers and for a 3x3 stem. Encoders from timm or a Python file initialise themselves.
        initial_scale: a multiplier for the initial weights of all convolutions and linear layers.
        residual_scale: the initial scale (gamma) of the last norm in each residual block. It is 1 in the paper's runs,
            and 0 in the reference implementation, whose README mentions the difference.
        target_start: the target network's initial weights: a `copy` of the online network, as in the paper's
            pseudo-code, or independent `random` weights, as in the reference implementation.
        encoder: the encoder architecture: a built-in ResNet such as `resnet50`, a timm model such as
            `timm/vit_small_patch16_224`, a Python file, or any other encoder (without its weights).
        weights: pretrained weights to start from, such as `timm/resnet50.tv_in1k` or a file. They also determine the
            architecture. None for random initialisation.
        calibrate_norms: whether to first recalibrate the batch norm layers of pretrained weights on the training
            images, so that the encoder gives the same features in training mode as in eval mode. Enabled unless a
            recipe or `--set` disables it.
        arguments: keyword arguments for the timm model, such as `drop_path_rate`.
        definition: the identity of the imported encoder that `encoder` names, which is filled in automatically.
        width: the encoder's width multiplier.
        projector: the widths of the projector's layers; the last width is the projection dimension.
        predictor: the widths of the predictor's layers; None if no predictor is trained. Unless you set it, its
            last width follows the projector.

    """

    encoder: str
    width: PositiveInt
    norm: NormType
    projector: tuple[PositiveInt, ...]
    predictor: tuple[PositiveInt, ...] | None
    output_norm: bool = False
    projector_norm: bool = True
    predictor_norm: bool = True
    head_bias: bool = False
    predictor_start: Literal["random", "identity"] = "random"
    init: Init = "deepmind"
    initial_scale: Positive = 1.0
    residual_scale: NonNegative = 1.0
    target_start: Literal["copy", "random"] = "copy"
    weights: ImportedEncoderSpec | None = None
    calibrate_norms: bool = False
    arguments: Arguments = field(default_factory=dict, hash=False)
    definition: ImportedEncoderSpec | None = None


@dataclass(frozen=True, kw_only=True)
class ObjectiveSpec:
    """The pretraining loss and its target network.

    Attributes:
        name: the type of the loss. `bootstrap` is the InfoNCE loss of the paper's Section 5, which is BYOL's loss for
            beta = 0, and SimCLR's for beta = 1 without predictor and target network. `align` is the loss of the RAFT
            paper: the distance between the predictions of both views, plus `cross_model` times the distance of these
            predictions from the target. `cross_model` is -1 for RAFT and +1 for BYOL'. `supervised` is the
            cross-entropy between labels and predictions, on one view. `own` is the loss of a custom `method`.
        target: how the target network is updated. `ema` is an exponential moving average (EMA) of the online network
            with decay rate tau. `constant` keeps the initial weights. `stop_gradient` computes the targets with the
            online network and detaches them. `online` also backpropagates through the targets. Supervised training has
            no target network.
        normalization: how predictions and targets are normalised before they are compared (Table 20).
        scaled: whether the InfoNCE terms are multiplied by 2 * temperature. If `scaled` is false, the loss for beta = 1
            is NT-Xent, the loss of SimCLR.
        predictor_fit: how the predictor gets its weights. `least_squares` computes the best linear predictor for every
            batch instead of training one, and `unit_least_squares` does so for unit-norm projections.
        tangential: whether to remove the gradient component that only changes a projection's norm (RAFT).
        label_smoothing: the amount of label smoothing, for supervised training only.
        settings: the custom method's hyperparameters, by name.
        predictor: whether a predictor follows the projector of the online network.
        tau_base: the target network's initial EMA decay rate tau. 0 is equivalent to the target `stop_gradient`, and 1
            to `constant`.
        tau_schedule: `cosine` raises tau from `tau_base` to 1 during training; `constant` keeps it at `tau_base`.
            A tau of 0 always stays 0.
        beta: the weight of the negative examples in the loss: 0 for BYOL, 1 for SimCLR.
        temperature: the temperature of the InfoNCE loss; None if beta is 0.
        cross_model: the weight of the distance between predictions and targets in the loss `align`.
        method: identifies the custom method's file, which is given with `--method`.

    """

    name: Literal["bootstrap", "align", "supervised", "own"]
    predictor: bool
    target: Literal["ema", "constant", "stop_gradient", "online"] | None
    tau_base: Share | None
    beta: NonNegative
    temperature: Positive | None
    normalization: Literal["l2", "layer", "batch", "none"] = "l2"
    scaled: bool = True
    predictor_fit: Literal["learned", "least_squares", "unit_least_squares"] = "learned"
    tau_schedule: Literal["cosine", "constant"] = "cosine"
    cross_model: Finite | None = None
    tangential: bool = False
    label_smoothing: ShareBelowOne = 0.0
    method: MethodSource | None = None
    settings: dict[str, Any] = field(default_factory=dict, hash=False)

    @property
    def is_custom_class(self) -> bool:
        """Whether the method is a custom module, which may build networks of its own."""
        return self.method is not None and self.method.is_class

    @property
    def is_custom_with_labels(self) -> bool:
        return self.method is not None and self.method.labels

    @property
    def uses_labels(self) -> bool:
        return self.name == "supervised" or self.is_custom_with_labels

    @property
    def learns_predictor(self) -> bool:
        return self.predictor and self.predictor_fit == "learned"

    def canonical(self) -> ObjectiveSpec:
        """Return the canonical form of this objective, in which every setting without effect has its default."""
        if self.name == "supervised":
            bare = ObjectiveSpec(
                name=self.name, predictor=False, target=None, tau_base=None, beta=0.0, temperature=None
            )
            return replace(bare, label_smoothing=self.label_smoothing)
        objective = replace(self, label_smoothing=0.0)
        if self.target == "ema" and self.tau_base in _LIMITS_OF_AVERAGE and not self.is_custom_class:
            objective = replace(objective, target=_LIMITS_OF_AVERAGE[self.tau_base])
        if objective.tau_base == 0:
            objective = replace(objective, tau_schedule="constant")
        if objective.target != "ema":
            objective = replace(objective, tau_base=None, tau_schedule="cosine")
        if self.name == "align":
            objective = replace(objective, beta=0.0, normalization="l2")
        else:
            objective = replace(objective, cross_model=None)
        if objective.beta == 0:
            objective = replace(objective, temperature=None, scaled=True)
        else:  # negatives use cosine similarity
            objective = replace(objective, normalization="l2")
        if self.target == "online":
            objective = replace(objective, tangential=False)
        if not self.predictor:
            objective = replace(objective, predictor_fit="learned")
        return objective


@dataclass(frozen=True, kw_only=True)
class ScheduleSpec:
    """The training length, learning rate schedule and batch sizes.

    Attributes:
        batch_size: the number of images per optimizer step, over all GPUs.
        bn_batch_size: the number of images that share batch norm statistics and provide SimCLR's negatives. Unless
            you set it, it follows `batch_size`.
        decay: `cosine` lowers the learning rate to 0 after the warm-up; `none` keeps it constant.
        epochs: the number of passes over the training images.
        warmup_epochs: the number of epochs over which the learning rate rises from 0. Unless you set it, it is at
            most a quarter of the epochs that you choose.

    """

    epochs: PositiveInt
    warmup_epochs: NonNegativeInt
    batch_size: NormBatch
    bn_batch_size: NormBatch
    decay: Literal["cosine", "none"] = "cosine"


@dataclass(frozen=True, kw_only=True)
class PretrainSpec(TrainableEncoderSpec, RunSpec):
    """The complete settings of a pretraining run.

    Attributes:
        precision: the floating-point precision.

    """

    kind: Literal["pretrain"]
    recipe_version: int
    data: PretrainData
    model: ModelSpec
    objective: ObjectiveSpec
    optimizer: OptimizerSpec
    schedule: ScheduleSpec
    seed: int
    precision: Precision = "float32"

    is_pretraining: ClassVar[bool] = True

    def canonical(self) -> Self:
        objective = self.objective.canonical()
        model = self._fit_model_to_backbone()
        optimizer = self.optimizer.canonical()
        if objective.name == "supervised":
            model = replace(model, projector=(), output_norm=False, head_bias=False)
            optimizer = replace(optimizer, projector_lr_multiplier=1.0)
            if not self.has_feature_maps:  # `norm` affects neither an external encoder nor the classifier
                model = replace(model, norm="batch")
        if objective.target not in ("ema", "constant"):
            model = replace(model, target_start="copy")
        if not objective.learns_predictor:
            model = replace(model, predictor=None, predictor_start="random")
        if not (objective.learns_predictor or objective.is_custom_class):  # a class may build a predictor of its own
            optimizer = replace(optimizer, predictor_lr_multiplier=1.0)
        if model.predictor is None or len(model.predictor) == 1:
            model = replace(model, predictor_norm=True)
        if len(model.projector) <= 1:
            model = replace(model, projector_norm=True)
        if model.predictor is None and model.output_norm and model.norm == "batch":  # batch norm cancels the bias
            model = replace(model, head_bias=False)
        data = self.data.canonical(model.weights or model.definition)
        return replace(self, objective=objective, model=model, optimizer=optimizer, data=data)

    def _fit_model_to_backbone(self) -> ModelSpec:
        """Reset the settings that this kind of encoder does not have."""
        model = self.model
        backbone = self.describe_backbone()
        if backbone is not None:  # it brings its width, and initialises itself
            width = backbone.imported.width if backbone.imported else 1
            model = replace(model, width=width, initial_scale=1.0, residual_scale=1.0, target_start="copy")
        if model.arguments and (backbone is None or (backbone.imported and backbone.imported.library != "timm")):
            model = replace(model, arguments={})
        if model.weights is None:
            model = replace(model, calibrate_norms=False)
        return model

    def effective_settings(self) -> Spec:
        views = self.data.views.without_no_ops(self.data.image_size, dataset_facts(self.data.dataset).grey)
        return replace(self, data=replace(self.data, views=views)).canonical()

    @property
    def architecture(self) -> tuple[str, int, NormType]:
        return self.model.encoder, self.model.width, self.model.norm

    @property
    def style(self) -> ViewStyle:
        return self.data.style

    @property
    def normalisation(self) -> tuple[Channels | None, Channels | None]:
        return self.data.mean, self.data.std

    def describe_backbone(self) -> Backbone | None:
        model = self.model
        mean, std = self.normalisation
        imported = model.weights or model.definition
        if not (imported or model.encoder.startswith(TIMM_PREFIX)):
            return None
        continues = model.weights is not None
        return Backbone(
            imported=imported,
            continues=continues,
            timm_name="" if imported else model.encoder.removeprefix(TIMM_PREFIX),
            image_size=0 if imported else self.data.image_size,
            arguments=model.arguments,
            init=model.init if imported and imported.has_feature_maps and not continues else "deepmind",
            mean=mean,
            std=std,
        )

    @property
    def global_batch_size(self) -> int:
        return self.schedule.batch_size

    @property
    def bn_batch_size(self) -> int:
        return self.schedule.bn_batch_size

    @property
    def images(self) -> int:
        """The number of images in an epoch."""
        return dataset_facts(self.data.dataset).images(self.data.split)

    @property
    def classes(self) -> int:
        """The number of classes in the dataset."""
        return dataset_facts(self.data.dataset).classes

    @property
    def updates(self) -> float:
        return self.schedule.epochs * self.images / self.schedule.batch_size

    @property
    def training_split(self) -> str:
        return self.data.split

    def for_smoke_test(self) -> Self:
        warmup = min(self.schedule.warmup_epochs, 1)
        return replace(self, schedule=replace(self.schedule, epochs=SMOKE_TEST_EPOCHS, warmup_epochs=warmup))

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Return the number of operations of a pretraining run, and the disk space that it needs.

        Each of the two views passes forward and backward through the online network, and forward through the target
        network if the target has its own weights. A backward pass counts as two forward passes. Supervised training has
        a single view, which passes through the encoder and a classifier. Further views pass through the online
        network only.
        """
        shape = self._workload_shape()
        encoder, forward = costs.encoder_cost(shape)
        online, target = self._parameters(costs)
        passed = forward - encoder.parameters  # projector and predictor need one multiply-add for each parameter
        per_view = 3 * (passed + online)
        if target:
            per_view += passed + target
        per_image = len(self._main_shapes()) * per_view
        for further in self._further_shapes():
            per_image += 3 * (costs.encoder_cost(further)[1] - encoder.parameters + online)
        images = self.schedule.epochs * self.images
        temporary = PARAMETER_BYTES * 2 * self._stored_values(costs)  # two checkpoints
        kept = PARAMETER_BYTES * (encoder.parameters + self._stored_values(costs, with_optimizer=False))
        return Workload(shape, 2.0 * per_image * images, temporary, kept)

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        """Return the bytes for weights and momentum, for the target network, and for the activations of all images.

        Gradients need no extra memory, because activations are freed while gradients are computed. A loss with
        negatives needs a matrix of similarities between the projections on this GPU and those on all GPUs, and three
        more matrices of the same size.
        """
        shape = self._workload_shape()
        statistics = self.schedule.bn_batch_size
        # images that do not share batch statistics pass through the network one group after the other
        images = min(statistics, self.schedule.batch_size // workers)
        similarities = 4 * (2 * images) * (2 * statistics) if self.objective.beta else 0
        state = PARAMETER_BYTES * (self._stored_values(costs) + similarities)
        shapes = self._main_shapes() + self._further_shapes()
        activations = sum(map(costs.activation_bytes, shapes)) * ACTIVATION_FRACTIONS[self.precision]
        if recomputes:  # this fraction includes the work inside a block
            activations *= costs.encoder(shape).recomputed
            transient = costs.transient_bytes(shape)
        else:  # on a GPU, the views pass through a layer in one batch
            of_a_view = costs.transient_bytes(shape, JOINED_MAPS) * ACTIVATION_FRACTIONS[self.precision]
            transient = len(self._main_shapes()) * of_a_view
        if self.objective.method:  # a custom head may be very wide; each layer keeps about three tensors
            activations += 3 * PARAMETER_BYTES * len(shapes) * sum(self.model.projector)
        return state + images * (activations + transient)

    @property
    def has_online_classifier(self) -> bool:
        """Whether an online linear probe is trained, for comparison with published runs that report its accuracy."""
        facts = dataset_facts(self.data.dataset)
        has_byols_networks = self.objective.name != "supervised" and not self.objective.is_custom_class
        return has_byols_networks and facts.record == "class" and not facts.is_custom

    @property
    def is_scored(self) -> bool:
        return self.objective.name == "supervised" or self.has_online_classifier

    def _workload_shape(self) -> WorkloadShape:
        transform = self.data.views.transform.sha256 if self.data.views.transform else ""
        return WorkloadShape(self.kind, self.cost_name, self.data.image_size, self.precision, self, transform)

    def _further_shapes(self) -> list[WorkloadShape]:
        return [replace(self._workload_shape(), image_size=size) for _, size in self.sized_views()[2:]]

    @property
    def image_shapes(self) -> list[tuple[int, int]]:
        return [(size, size) for _, size in self.sized_views()]

    def sized_views(self) -> list[tuple[ViewSpec, int]]:
        """Return the views that the method gets, each with its size in pixels."""
        views = self.data.views.with_sizes(self.data.image_size)
        return views[:1] if self.objective.name == "supervised" else views

    def _main_shapes(self) -> list[WorkloadShape]:
        """Return a shape for each view that passes through every network, so without the further views."""
        method = self.objective.method
        has_one_view = self.objective.name == "supervised" or (method and not method.symmetric)
        return (1 if has_one_view else 2) * [self._workload_shape()]

    def _stored_values(self, costs: CostTable, with_optimizer: bool = True) -> int:
        """Return how many numbers the networks hold, plus the optimizer's state."""
        online, target = self._parameters(costs)
        extra = self.objective.method.extra_values if self.objective.method else 0  # as a custom method declares
        moments = self.optimizer.algorithm.moments
        return online + target + extra + (moments * online if with_optimizer else 0)

    def _parameters(self, costs: CostTable) -> tuple[int, int]:
        """Return how many parameters are trained, and how many a separate target network has (0 if there is none)."""
        encoder = costs.encoder_cost(self._workload_shape())[0]
        check_trainable(f"the encoder {self.model.encoder}", encoder.obstacle)
        projector = count_mlp_parameters((encoder.features, *self.model.projector))
        if self.objective.name == "supervised":
            head = encoder.features * self.classes
        elif self.model.predictor:
            head = count_mlp_parameters((self.model.projector[-1], *self.model.predictor))
        else:
            head = 0
        target = encoder.parameters + projector if self.objective.target in ("ema", "constant") else 0
        return encoder.parameters + projector + head, target
