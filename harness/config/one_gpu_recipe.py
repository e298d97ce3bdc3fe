"""The recipe of `harness pretrain`, as changes to a recipe of the paper; docs/data.md lists them with their sources."""

from __future__ import annotations

from typing import Any

from harness.specs.pretraining import PretrainSpec

BUILT_IN_METHODS = {"byol": "byol_r50_300ep", "simclr": "simclr_r50_300ep"}  # each with the recipe that is changed
BATCH, EPOCHS, CONTINUED_EPOCHS = 256, 300, 100
LARGEST_SIZE, SIZE_STEP = 224, 32  # in pixels
SMALL_SIZE = 64  # up to this size, the stem of the usual ResNet would leave too few pixels
RESNET_OPTIMIZER = {"optimizer.base_lr": 2.0}  # of the small setup in DeepMind's released code
OTHER_OPTIMIZER = {
    "optimizer.name": "adamw",
    "optimizer.base_lr": 5e-4,
    "optimizer.weight_decay": 0.04,
    "optimizer.trust": None,
    "optimizer.clip_norm": 3.0,
}
CONTINUED_RATE = 0.1  # a factor on the learning rate; the whole rate would soon erase what given weights have learned


def choose_image_size(shorter_side: float) -> int:
    """Return the size at which images are trained whose shorter side typically has this many pixels."""
    return min(LARGEST_SIZE, max(SIZE_STEP, int(shorter_side) // SIZE_STEP * SIZE_STEP))


def choose_resnet(image_size: int) -> str:
    return "resnet18_cifar" if image_size <= SMALL_SIZE else "resnet18"


def choose_schedule(epochs: int, batch: int) -> dict[str, int]:
    """Return the settings of the schedule; the warm-up takes a tenth of the training, and at most ten epochs."""
    return {
        "schedule.epochs": epochs,
        "schedule.warmup_epochs": min(10, round(epochs / 10)),
        "schedule.update_batch": batch,
        "schedule.statistics_batch": batch,
    }


def choose_optimizer(spec: PretrainSpec, batch: int, is_the_methods: bool) -> dict[str, Any]:
    """Return the settings of the optimizer for a spec's encoder; one that `is_the_methods` own choice stays."""
    imported = spec.model.weights or spec.model.definition
    is_resnet = "resne" in spec.model.encoder.lower() or (imported is not None and imported.has_feature_maps)
    settings: dict[str, Any] = {} if is_the_methods else dict(RESNET_OPTIMIZER if is_resnet else OTHER_OPTIMIZER)
    rate = settings.get("optimizer.base_lr", spec.optimizer.base_lr)
    if is_the_methods and spec.optimizer.name in ("adam", "adamw"):  # the rates of LARS and SGD follow the batch anyway
        rate *= min(1.0, batch / spec.update_batch)
    if spec.model.weights is not None:
        rate *= CONTINUED_RATE
    return settings | {"optimizer.base_lr": float(f"{rate:.12g}")}
