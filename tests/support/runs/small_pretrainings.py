"""Create small pretraining specs without reading YAML files, and views of noise in place of a dataset."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from harness.specs.datasets import dataset_facts
from harness.specs.optimizers import OptimizerSpec
from harness.specs.pretraining import ModelSpec, ObjectiveSpec, PretrainData, PretrainSpec, ScheduleSpec
from harness.specs.views import ViewPair, ViewSpec
from harness.training.distributed import CPU, Ranks
from harness.training.pretraining import build_pretraining_state
from harness.training.state import TrainingState

SIZE = 16
IMAGES = 64
BYOL: dict[str, Any] = {"predictor": True, "target": "ema", "tau_base": 0.9, "beta": 0.0, "temperature": None}
SUPERVISED: dict[str, Any] = {
    "name": "supervised",
    "label_smoothing": 0.1,
    "predictor": False,
    "target": None,
    "tau_base": None,
    "beta": 0.0,
    "temperature": None,
}
SIMCLR: dict[str, Any] = {"predictor": False, "target": "online", "tau_base": None, "beta": 1.0, "temperature": 0.1}
VIEW = ViewSpec(
    crop_scale=(0.4, 1.0),
    flip_prob=0.0,
    color_jitter_prob=0.8,
    brightness=0.4,
    contrast=0.4,
    saturation=0.2,
    hue=0.1,
    grayscale_prob=0.2,
    blur_prob=0.0,
    blur_sigma=(0.1, 2.0),
    solarize_prob=0.2,
)


# Variants of pretraining, as changes to the objective, the model and the optimizer.
STOP_GRADIENT: dict[str, Any] = {**BYOL, "target": "stop_gradient", "tau_base": None}
ADAM: dict[str, Any] = {"name": "adam", "base_lr": 1e-3, "trust_coefficient": None}
MECHANISMS: dict[str, tuple[dict[str, Any], dict[str, Any], dict[str, Any]]] = {
    "layer": ({**BYOL, "normalization": "layer"}, {}, {}),
    "batch": ({**BYOL, "normalization": "batch"}, {}, {}),
    "none": ({**BYOL, "normalization": "none"}, {}, {}),
    "constant tau": ({**BYOL, "tau_schedule": "constant"}, {}, {}),
    "raft": ({**BYOL, "name": "align", "cross_model": -1.0}, {}, ADAM),
    "byol'": ({**BYOL, "name": "align", "cross_model": 1.0}, {"predictor": (16,), "predictor_start": "identity"}, ADAM),
    "tangential": ({**BYOL, "tangential": True}, {}, {}),
    "least squares": (
        {**STOP_GRADIENT, "predictor_fit": "least_squares"},
        {"projector": (32, 4), "predictor": None},
        {},
    ),
    "original simclr": ({**SIMCLR, "scaled": False}, {"output_norm": True}, {}),
    "group norm": (BYOL, {"norm": "group"}, {}),
    "multipliers": (STOP_GRADIENT, {}, {"predictor_lr_multiplier": 10.0, "projector_lr_multiplier": 2.0}),
    "frozen predictor": (STOP_GRADIENT, {}, {"predictor_lr_multiplier": 0.0}),
    "small weights": (BYOL, {"initial_scale": 0.1}, {}),
}


def mechanism_spec(name: str, **how: Any) -> PretrainSpec:
    """Return a pretraining run with one of the variants in `MECHANISMS`."""
    objective, model, optimizer = MECHANISMS[name]
    spec = pretrain_spec(objective, **how)
    return replace(spec, model=replace(spec.model, **model), optimizer=replace(spec.optimizer, **optimizer))


def pretrain_spec(
    objective: dict[str, Any], *, update: int = 8, statistics: int = 8, epochs: int = 2, precision: Any = None
) -> PretrainSpec:
    """Return a pretraining run of the smallest encoder on the dataset `digits`.

    The learning rate has no warm-up, so that the first update changes the encoder. The default precision is torch's
    default dtype.
    """
    return PretrainSpec(
        kind="pretrain",
        recipe_version=1,
        data=PretrainData(
            dataset="digits",
            split="train+valid",
            image_size=SIZE,
            views=ViewPair(first=VIEW, second=VIEW),
            **dataset_facts("digits").spec_fields(),
        ),
        model=ModelSpec(
            encoder="resnet_tiny",
            width=1,
            norm="batch",
            projector=() if objective is SUPERVISED else (32, 16),
            predictor=(32, 16) if objective["predictor"] else None,
        ),
        objective=ObjectiveSpec(**{"name": "bootstrap", **objective}),
        optimizer=OptimizerSpec(name="lars", base_lr=1.0, weight_decay=1e-6, momentum=0.9, trust_coefficient=1e-3),
        schedule=ScheduleSpec(epochs=epochs, warmup_epochs=0, batch_size=update, bn_batch_size=statistics),
        seed=0,
        precision=precision or str(torch.get_default_dtype()).removeprefix("torch."),
    )


def supervised_spec(**how: Any) -> PretrainSpec:
    """Return a supervised pretraining with SGD."""
    spec = pretrain_spec(SUPERVISED, **how)
    return replace(spec, optimizer=replace(spec.optimizer, name="sgd", weight_decay=1e-2, trust_coefficient=None))


def initial_state(
    spec: PretrainSpec, device: torch.device = CPU, images: int = IMAGES, method_file: Path | None = None
) -> TrainingState:
    """Return the state with which this process begins pretraining on `images` images of ten classes."""
    ranks = Ranks.join(spec.schedule.batch_size, spec.schedule.bn_batch_size, device)
    return build_pretraining_state(spec, images, 10, ranks, method_file)


def online_parameters(state: TrainingState) -> list[Tensor]:
    """Return all parameters except those of the target network, including those of a frozen predictor."""
    return [parameter for name, parameter in state.method.named_parameters() if not name.startswith("target.")]


def noise_views(positions: int, seed: int = 0) -> tuple[Tensor, Tensor]:
    """Return two batches of random noise, which serve as the two views of `positions` images."""
    generator = torch.Generator().manual_seed(seed)
    first, second = torch.randn(2, positions, 3, SIZE, SIZE, generator=generator, dtype=torch.get_default_dtype())
    return first, second


def set_loss_scale(state: TrainingState, scale: float) -> None:
    """Set the scale of the next step in float16; other precisions ignore it."""
    state.loss_scaler.load_state_dict(state.loss_scaler.state_dict() | {"scale": scale})
