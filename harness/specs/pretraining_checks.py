"""Check pretraining settings for contradictions. The bounds of individual settings are part of their types."""

from harness.core.from_dict import Bounds, StructureError, unknown_name_message
from harness.specs.custom_method import METHOD_SETTINGS_KEY
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import TIMM_PREFIX
from harness.specs.optimizers import OptimizerSpec
from harness.specs.pretraining import ObjectiveSpec, PretrainData, PretrainSpec, ScheduleSpec

MAX_WIDTH = 4  # the largest width in Table 9; wider encoders are not implemented
# the names of ENCODERS in harness/models/resnet.py, which cannot be imported without torch
ENCODER_NAMES = ("resnet_tiny", "resnet18", "resnet18_cifar", *(f"resnet{depth}" for depth in (34, 50, 101, 152, 200)))


def check_pretrain(spec: PretrainSpec) -> None:
    """Raise StructureError, with the key of the setting, if a setting is invalid or contradicts another one."""
    check_encoder(spec)
    _check_further_views(spec)
    if (spec.objective.name == "own") != (spec.objective.method is not None):
        raise StructureError("objective.name", "must be `own` with a custom method file, and only then")
    if spec.objective.name == "supervised":
        _check_supervised(spec)
    else:
        _check_objective(spec)
        _check_target(spec.objective)
        _check_bounds(spec.objective)
    if spec.objective.is_custom_with_labels:
        _check_labels(spec.data)
    _check_optimizer(spec.optimizer)
    _check_schedule(spec.schedule)


def check_encoder(spec: PretrainSpec) -> None:
    """Check the settings that also matter to an untrained encoder."""
    model = spec.model
    _check_normalisation(spec.data)
    if spec.describe_backbone() is not None:
        return
    if model.encoder not in ENCODER_NAMES:
        others = (f"{TIMM_PREFIX}{model.encoder}",) if "resnet" not in model.encoder else ()
        raise StructureError("model.encoder", unknown_name_message(model.encoder, ENCODER_NAMES, "encoder", others))
    if model.width > MAX_WIDTH:
        raise StructureError("model.width", f"must be 1 to {MAX_WIDTH}, not {model.width}")


def _check_further_views(spec: PretrainSpec) -> None:
    if spec.objective.method is None:
        problem = "built-in methods do not support multi-crop; use only custom methods, such as dino, or other views"
    elif spec.objective.predictor and not spec.objective.learns_predictor:
        problem = "a predictor by least squares does not support multi-crop; use other views"
    else:
        return
    transform = spec.data.views.transform
    if transform and sum(transform.crop_counts) > 2:
        raise StructureError("data.views", f"CROP_COUNTS declares {sum(transform.crop_counts)} views, but {problem}")
    for name, views in spec.data.views.further.items():
        if views.count:
            raise StructureError(f"data.views.further.{name}.count", problem)


def _check_normalisation(data: PretrainData) -> None:
    if data.mean is not None and data.std is None:
        raise StructureError("data.mean", "must be set together with data.std")
    if data.std is not None and data.mean is None:
        raise StructureError("data.std", "must be set together with data.mean")


def _check_objective(spec: PretrainSpec) -> None:
    objective = spec.objective
    _check_heads(spec)
    if objective.beta > 0 and objective.temperature is None:
        raise StructureError("objective.beta", f"{objective.beta} requires an objective.temperature")
    if objective.name == "align" and objective.cross_model is None:
        raise StructureError("objective.cross_model", "is required if objective.name is align")


def _check_heads(spec: PretrainSpec) -> None:
    objective, model = spec.objective, spec.model
    for key, widths in (("model.projector", model.projector), ("model.predictor", model.predictor)):
        if widths == ():
            raise StructureError(key, "must list the width of at least one layer")
    solved = objective.predictor and not objective.learns_predictor
    if objective.learns_predictor and model.predictor is None:
        raise StructureError("model.predictor", "is required if objective.predictor is true")
    if objective.learns_predictor and model.predictor and model.predictor[-1] != model.projector[-1]:
        problem = "the last layer must be as wide as the last layer of the projector"
        raise StructureError("model.predictor", problem, "model.projector")
    if solved and spec.schedule.bn_batch_size <= model.projector[-1]:
        problem = f"for least squares, the last width must be below {spec.schedule.bn_batch_size} (bn_batch_size)"
        raise StructureError("model.projector", problem, "schedule.bn_batch_size")
    if objective.learns_predictor and model.predictor_start == "identity" and model.predictor != model.projector[-1:]:
        raise StructureError("model.predictor_start", "identity requires a predictor with one square layer")


def _check_supervised(spec: PretrainSpec) -> None:
    for name, value in vars(spec.data.views.second).items():
        if value != getattr(spec.data.views.first, name):
            problem = f"must equal data.views.first.{name}: supervised training uses one view"
            raise StructureError(f"data.views.second.{name}", problem, f"data.views.first.{name}")
    if dataset_facts(spec.data.dataset).record != "class":
        raise StructureError("data.dataset", f"{spec.data.dataset} has no class labels for supervised training")


def _check_labels(data: PretrainData) -> None:
    if dataset_facts(data.dataset).record != "class":
        problem = f"{data.dataset} has no class labels, which a method with labels=True needs"
        raise StructureError("data.dataset", f"{problem}; use images with one class each")
    if data.split != "train":
        problem = "a method with labels=True must not see the labels of the validation images"
        raise StructureError("data.split", f"{problem}; set it to train")


def _check_bounds(objective: ObjectiveSpec) -> None:
    """Check the settings of a custom method against the bounds in its file."""
    bounds = objective.method.bounds if objective.method else {}
    for name, value in objective.settings.items():
        if isinstance(value, int | float):
            low, high = bounds.get(name, (None, None))
            Bounds(at_least=low, at_most=high)(value, f"{METHOD_SETTINGS_KEY}.{name}")


def _check_target(objective: ObjectiveSpec) -> None:
    if objective.target is None:
        raise StructureError("objective.target", "is required unless objective.name is supervised")
    if objective.target == "ema" and objective.tau_base is None:
        raise StructureError("objective.tau_base", "is required if the target is ema")


def _check_optimizer(optimizer: OptimizerSpec) -> None:
    if optimizer.algorithm.has_trust and optimizer.trust_coefficient is None:
        raise StructureError("optimizer.trust_coefficient", f"must be a number for {optimizer.name}")


def _check_schedule(schedule: ScheduleSpec) -> None:
    if schedule.batch_size % schedule.bn_batch_size:
        problem = f"{schedule.bn_batch_size} does not divide the batch size {schedule.batch_size}"
        remedy = f"set it to a divisor, such as {schedule.batch_size}"
        raise StructureError("schedule.bn_batch_size", f"{problem}; {remedy}", "schedule.batch_size")
    if schedule.warmup_epochs > schedule.epochs:
        problem = f"must be at most the {schedule.epochs} epochs, not {schedule.warmup_epochs}"
        raise StructureError("schedule.warmup_epochs", f"{problem}; shorten the warm-up", "schedule.epochs")
