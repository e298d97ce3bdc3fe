"""Compare whole pretraining runs with a plain loop that is written from the papers."""

import copy
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.data.storage.prepared_dataset import Dataset
from harness.models.heads import MLP
from harness.models.initialisation import initialise_weights
from harness.models.norm import update_running_stats
from harness.models.resnet import BasicBlock, ResNet
from harness.specs.base import ENCODER_FILE
from harness.specs.kinds import parse_spec
from harness.specs.pretraining import ModelSpec, ObjectiveSpec, PretrainSpec
from tests.wiring.plain_parts import (
    Batch,
    PlainOptimizer,
    augment_images,
    clip_gradient,
    crop_centres,
    cut_batches,
    follow_cosine,
    measure_accuracy,
    read_split,
    stack_labels,
)
from tests.wiring.small_runs import SmallRuns, assert_same_weights, describe_byol

# What each method changes in the sections of `describe_byol`.
METHODS: dict[str, dict[str, dict[str, Any]]] = {
    "byol": {},
    "simclr": {
        "objective": {
            "predictor": False,
            "target": "online",
            "tau_base": None,
            "beta": 0.65,
            "temperature": 0.35,
            "scaled": False,
        },
        "model": {"predictor": None, "width": 1, "norm": "group", "target_start": "copy"},
        "optimizer": {"name": "sgd", "trust_coefficient": None},
        "schedule": {"decay": "none"},
    },
    "ablation": {
        "objective": {"normalization": "none", "tau_schedule": "constant", "tangential": True},
        "model": {"predictor": [12], "predictor_start": "identity", "width": 1, "target_start": "copy"},
        "optimizer": {"name": "adamw", "base_lr": 0.004, "trust_coefficient": None},
    },
    "raft": {
        "objective": {"name": "align", "cross_model": -0.45, "target": "constant", "tau_base": None},
        "model": {"width": 1},
        "optimizer": {"name": "adam", "base_lr": 0.006, "trust_coefficient": None, "no_decay": ["usual"]},
    },
    "supervised": {
        "objective": {
            "name": "supervised",
            "label_smoothing": 0.15,
            "predictor": False,
            "target": None,
            "tau_base": None,
        },
        "model": {"projector": [], "predictor": None, "output_norm": False, "width": 1, "target_start": "copy"},
        "optimizer": {"name": "sgd", "trust_coefficient": None},
    },
}


@pytest.mark.parametrize(
    "method", [pytest.param(name, marks=() if name == "byol" else pytest.mark.slow) for name in METHODS]
)
def test_pretraining_equals_a_plain_loop(method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    small = SmallRuns(tmp_path, monkeypatch)
    flowers = small.prepare_flowers()
    settings = describe_byol()
    for section, changes in METHODS[method].items():
        settings[section] |= changes
    spec = parse_spec(settings, PretrainSpec)

    record = small.execute(settings)
    networks, losses = pretrain_plainly(spec, flowers)

    assert small.read_curve(record, "pretrain.loss") == pytest.approx(losses, rel=1e-8)
    assert_same_weights(small.read_weights(record, ENCODER_FILE), networks["encoder"])
    if method == "supervised":
        test = read_split(flowers, "test")
        networks.eval()
        images = crop_centres(test, fraction=224 / 256, size=spec.data.image_size)
        logits = networks["classifier"](networks["encoder"](images))
        assert record.results["pretrain.top1"] == pytest.approx(measure_accuracy(logits, test))
        assert record.results["pretrain.top5"] == pytest.approx(measure_accuracy(logits, test, guesses=5))


def pretrain_plainly(spec: PretrainSpec, dataset: Dataset) -> tuple[nn.ModuleDict, list[float]]:
    """Return the trained networks, and the loss of each update."""
    schedule = spec.schedule
    examples = read_split(dataset, spec.data.split)
    updates = schedule.epochs * len(examples) // schedule.batch_size
    warmup = schedule.warmup_epochs * len(examples) // schedule.batch_size
    online, target = build_networks(spec, dataset.classes)
    optimizer = PlainOptimizer(spec.optimizer.name, spec.optimizer.momentum)

    losses = []
    clipped = []
    for step, batch in enumerate(cut_batches(examples, seed=spec.seed, size=schedule.batch_size, updates=updates)):
        group_losses = []
        for start in range(0, schedule.batch_size, schedule.bn_batch_size):
            group = batch[start : start + schedule.bn_batch_size]
            group_losses.append(compute_loss(spec, online, target, group))
        loss = torch.stack(group_losses).mean()
        loss.backward()
        losses.append(loss.item())

        clipped.append(clip_gradient(online.parameters(), spec.optimizer.clip_norm))
        move_online(spec, online, optimizer, step, schedule_rate(spec, step, warmup, updates))
        update_running_stats([online])
        if spec.objective.target == "ema":
            move_target(spec.objective, online, target, step, updates)
    assert any(clipped), "the limit of the gradient must have an effect"
    return online, losses


def build_networks(spec: PretrainSpec, classes: int) -> tuple[nn.ModuleDict, nn.ModuleDict]:
    """Return the online and the target networks; their weights are drawn in the order in which images pass them."""
    model = spec.model
    torch.manual_seed(spec.seed)
    online = build_encoder_and_projector(model)
    target = copy.deepcopy(online)
    if spec.objective.name == "supervised":
        online["classifier"] = nn.Linear(online["encoder"].features, classes)
        initialise_weights(online["classifier"])
        scale_weights(online["classifier"], model.initial_scale)
    if spec.objective.predictor:
        online["predictor"] = MLP(model.projector[-1], model.predictor, norm=model.norm)
        if model.predictor_start == "identity":
            nn.init.eye_(online["predictor"].layers[0].weight)
        scale_weights(online["predictor"], model.initial_scale)
    if model.target_start == "random":
        target = build_encoder_and_projector(model)
    return online.double(), target.double().requires_grad_(False)


def build_encoder_and_projector(model: ModelSpec) -> nn.ModuleDict:
    encoder = ResNet(model.encoder, model.width, model.norm)
    for block in encoder.modules():
        if isinstance(block, BasicBlock):
            nn.init.constant_(block.bn2.weight, model.residual_scale)
    networks = nn.ModuleDict({"encoder": encoder})
    if model.projector:
        networks["projector"] = MLP(encoder.features, model.projector, norm=model.norm, output_norm=model.output_norm)
    scale_weights(networks, model.initial_scale)
    return networks


@torch.no_grad()
def scale_weights(network: nn.Module, factor: float) -> None:
    for weight in network.parameters():
        if weight.ndim > 1:
            weight.mul_(factor)


def compute_loss(spec: PretrainSpec, online: nn.ModuleDict, target: nn.ModuleDict, group: Batch) -> Tensor:
    """Return the loss of images that share batch statistics and negatives."""
    data = spec.data
    view1 = augment_images(group, data.views.first, seed=spec.seed, view_number=0, size=data.image_size)
    if spec.objective.name == "supervised":
        logits = online["classifier"](online["encoder"](view1))
        labels = stack_labels(example for _, example in group)
        return F.cross_entropy(logits, labels, label_smoothing=spec.objective.label_smoothing)
    view2 = augment_images(group, data.views.second, seed=spec.seed, view_number=1, size=data.image_size)

    p1 = online["projector"](online["encoder"](view1))
    p2 = online["projector"](online["encoder"](view2))
    if spec.objective.target == "online":
        return contrast_views(spec.objective, p1, p2) + contrast_views(spec.objective, p2, p1)

    p1 = online["predictor"](p1)
    p2 = online["predictor"](p2)
    t1 = target["projector"](target["encoder"](view1))
    t2 = target["projector"](target["encoder"](view2))
    if spec.objective.tangential:
        remove_radial_gradient(p1)
        remove_radial_gradient(p2)
    if spec.objective.normalization == "l2":
        p1, p2, t1, t2 = map(F.normalize, (p1, p2, t1, t2))
    if spec.objective.name == "align":
        from_target = (measure_distance(p1, t1) + measure_distance(p2, t2)) / 2
        return measure_distance(p1, p2) + spec.objective.cross_model * from_target
    return measure_distance(p1, t2) + measure_distance(p2, t1)


def measure_distance(first: Tensor, second: Tensor) -> Tensor:
    return (first - second).square().sum(1).mean()


def contrast_views(objective: ObjectiveSpec, own: Tensor, other: Tensor) -> Tensor:
    """Return one direction of the InfoNCE loss in Section 5 of the BYOL paper, without the factor 2 * temperature."""
    terms = []
    for i in range(len(own)):
        candidates = torch.cat([own[:i], own[i + 1 :], other])
        positive = F.cosine_similarity(own[i], other[i], dim=0) / objective.temperature
        negatives = F.cosine_similarity(own[i][None], candidates) / objective.temperature
        terms.append(objective.beta * negatives.logsumexp(0) - positive)
    return torch.stack(terms).mean()


def remove_radial_gradient(vectors: Tensor) -> None:
    direction = F.normalize(vectors.detach())
    vectors.register_hook(lambda gradient: gradient - (gradient * direction).sum(1, keepdim=True) * direction)


def schedule_rate(spec: PretrainSpec, step: int, warmup: int, updates: int) -> float:
    peak = spec.optimizer.base_lr
    if spec.optimizer.name in ("lars", "sgd"):
        peak *= spec.schedule.batch_size / 256
    if step < warmup:
        return peak * step / warmup
    if spec.schedule.decay == "none":
        return peak
    return peak * follow_cosine(step - warmup, updates - warmup)


def move_online(spec: PretrainSpec, online: nn.ModuleDict, optimizer: PlainOptimizer, step: int, rate: float) -> None:
    settings = spec.optimizer
    multipliers = {"projector": settings.projector_lr_multiplier, "predictor": settings.predictor_lr_multiplier}
    for part, network in online.items():
        own_rate = rate * multipliers.get(part, 1.0)
        for name, weight in network.named_parameters():
            is_excluded = weight.ndim == 1 or ".downsample." in name  # the two entries of `no_decay`
            if is_excluded and settings.name != "adam":
                optimizer.move_weight(weight, step, own_rate, decay=0.0)
            else:
                optimizer.move_weight(weight, step, own_rate, settings.weight_decay, settings.trust_coefficient)


def move_target(objective: ObjectiveSpec, online: nn.Module, target: nn.Module, step: int, updates: int) -> None:
    tau = objective.tau_base
    if objective.tau_schedule == "cosine":
        tau = 1 - (1 - objective.tau_base) * follow_cosine(step, updates)
    for name, weight in target.named_parameters():
        weight.copy_(tau * weight + (1 - tau) * online.get_parameter(name).detach())
