"""Compare whole optimizer steps of every ablation cell with an independent implementation of the paper's equations.

The reference takes its settings from the paper and from the cell's name, never from the spec. A mistake in a table's
YAML file, in the `imagenet` profile, in a loss or in the optimizer therefore shows as a difference in the weights.
Only the encoder, the hidden layers of the heads and the batches are smaller than in the paper.
"""

import copy
import math
import re
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torchvision.models.resnet import BasicBlock

from harness.config.expansion.expand import expand_table
from harness.models import resnet
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import CPU, Ranks
from harness.training.pretraining import build_pretraining_state
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support import CHECKOUT
from tests.support.messages import mentions

TOLERANCE = 1e-9  # the largest difference that was measured is 1e-11
TABLES = ("5a", "5b", "14a", "14b", "15a", "15b", "16", "18", "19", "20", "21", "22")
# the settings whose values are in the names of a table's cells, in order
NAMED_SETTINGS = {
    "5a": ["tau_base"],
    "14a": ["projector_depth", "predictor_depth"],
    "14b": ["projection_size"],
    "15a": ["base_lr"],
    "15b": ["weight_decay"],
    "16": ["bn_batch_size"],
    "18": ["beta", "temperature"],
    "21": ["predictor_lr_multiplier"],
    "22": ["projector_lr_multiplier", "predictor_lr_multiplier"],
}

# The paper's ablations
IMAGES = 1_281_167
BATCH_SIZE = 4096
TOTAL_STEPS = 300 * IMAGES // BATCH_SIZE
WARMUP_STEPS = 10 * IMAGES // BATCH_SIZE
MOMENTUM = 0.9
TRUST_COEFFICIENT = 1e-3

# What the test computes
STEPS = (WARMUP_STEPS - 1, TOTAL_STEPS // 2, TOTAL_STEPS // 2 + 1)
CHANNELS = 8
NARROWING = 64  # divides the width of the heads' hidden layers
MICROBATCH_SIZE = 6

Views = tuple[Tensor, Tensor]


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The settings of an ablation. The defaults are those of BYOL with 300 epochs."""

    projector_depth: int = 2
    predictor_depth: int = 2  # 0 for no predictor
    hidden_size: int = 4096
    projection_size: int = 256
    target: str = "ema"  # or the online network, with a stop-gradient ("sg") or without ("online")
    tau_base: float = 0.99
    beta: float = 0
    temperature: float = 0.1
    normalization: str = "l2"
    base_lr: float = 0.3
    weight_decay: float = 1e-6
    projector_lr_multiplier: float = 1
    predictor_lr_multiplier: float = 1
    bn_batch_size: int = BATCH_SIZE
    has_output_norm: bool = False
    scales_loss: bool = True  # by twice the temperature


SIMCLR = Settings(predictor_depth=0, target="online", beta=1)
ORIGINAL_SIMCLR = replace(SIMCLR, hidden_size=2048, projection_size=128, has_output_norm=True, scales_loss=False)
SETTINGS_BY_CELL = {
    "byol": Settings(),
    "simclr": SIMCLR,
    "constant": Settings(tau_base=1),
    "stop_gradient": Settings(target="sg"),
}


def read_settings(table: str, cell: str) -> Settings:
    """Return the paper's settings for a cell, given a name such as `nopred_ema_beta1`."""
    if cell in SETTINGS_BY_CELL:
        return SETTINGS_BY_CELL[cell]
    if variant := re.fullmatch(r"(pred|nopred)_(\w+)_beta(\d)", cell):
        predictor, target, beta = variant.groups()
        return Settings(predictor_depth=2 if predictor == "pred" else 0, target=target, beta=int(beta))
    if table == "20":
        return Settings(normalization=cell)

    settings = ORIGINAL_SIMCLR if cell.startswith("simclr") else Settings()
    if table in ("21", "22"):
        settings = replace(settings, target="sg")
    numbers: list[Any] = [int(word) if word.isdecimal() else float(word) for word in re.findall(r"_(\d[^_]*)", cell)]
    return replace(settings, **dict(zip(NAMED_SETTINGS[table], numbers, strict=True)))


# The reference


def build_head(inputs: int, depth: int, settings: Settings) -> nn.Sequential:
    """Return a projector or a predictor; with depth 0, the identity."""
    head = nn.Sequential()
    hidden = settings.hidden_size // NARROWING
    for _ in range(depth - 1):
        head.extend([nn.Linear(inputs, hidden), nn.BatchNorm1d(hidden), nn.ReLU()])
        inputs = hidden
    if depth:
        head.append(nn.Linear(inputs, settings.projection_size, bias=False))
    return head


def cosine_similarities(rows: Tensor, columns: Tensor) -> Tensor:
    return rows @ columns.T / rows.norm(dim=1)[:, None] / columns.norm(dim=1)


def infonce_loss(predictions: Tensor, same_view: Tensor, other_view: Tensor, settings: Settings) -> Tensor:
    """Return the loss of the paper's Section 5, given the targets of the predicted view and of the other view."""
    across = cosine_similarities(predictions, other_view) / settings.temperature
    within = cosine_similarities(predictions, same_view) / settings.temperature
    is_other_image = 1 - torch.eye(len(predictions))
    negatives = (within.exp() * is_other_image).sum(1) + across.exp().sum(1)
    loss = (settings.beta * negatives.log() - across.diagonal()).mean()
    return 2 * settings.temperature * loss if settings.scales_loss else loss


def normalize(vectors: Tensor, normalization: str) -> Tensor:
    """Apply one of the alternatives to the l2 norm in Table 20."""
    if normalization == "none":
        return vectors
    axis = {"layer": 1, "batch": 0}[normalization]
    variance = vectors.var(axis, correction=0, keepdim=True) + 1e-5
    return (vectors - vectors.mean(axis, keepdim=True)) / (variance * vectors.shape[1]).sqrt()


class Reference:
    """Trains with the paper's equations, using only the layers of torch and torchvision."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        stem = [nn.Conv2d(3, CHANNELS, 3, stride=2, padding=1, bias=False), nn.BatchNorm2d(CHANNELS), nn.ReLU()]
        encoder = nn.Sequential(*stem, BasicBlock(CHANNELS, CHANNELS), nn.AdaptiveAvgPool2d(1), nn.Flatten())
        projector = build_head(CHANNELS, settings.projector_depth, settings)
        if settings.has_output_norm:
            norm = nn.BatchNorm1d(settings.projection_size)
            norm.register_parameter("bias", None)
            projector.append(norm)
        self.online = nn.Sequential(encoder, projector)
        self.target = copy.deepcopy(self.online)
        self.predictor = build_head(settings.projection_size, settings.predictor_depth, settings)

        self.weights = [*self.online.parameters(), *self.predictor.parameters()]
        self.momenta = {weight: torch.zeros_like(weight) for weight in self.weights}
        self.lr_multipliers = dict.fromkeys(projector.parameters(), settings.projector_lr_multiplier)
        self.lr_multipliers |= dict.fromkeys(self.predictor.parameters(), settings.predictor_lr_multiplier)

    @torch.no_grad()
    def start_from(self, weights: list[Tensor]) -> None:
        for weight, initial in zip(self.weights, weights, strict=True):
            assert weight.shape == initial.shape
            weight.copy_(initial)
        self.target.load_state_dict(self.online.state_dict())

    def train_step(self, step: int, microbatches: list[Views]) -> None:
        loss = torch.stack([self._loss(views) for views in microbatches]).mean()
        self._apply_lars(step, torch.autograd.grad(loss, self.weights))
        self._update_target(step)

    def _loss(self, views: Views) -> Tensor:
        projections = [self.online(view) for view in views]
        if self.settings.target == "ema":
            targets = [self.target(view).detach() for view in views]
        elif self.settings.target == "sg":
            targets = [projection.detach() for projection in projections]
        else:
            targets = projections
        first = self._loss_of_view(self.predictor(projections[0]), targets[0], targets[1])
        second = self._loss_of_view(self.predictor(projections[1]), targets[1], targets[0])
        return first + second

    def _loss_of_view(self, predictions: Tensor, same_view: Tensor, other_view: Tensor) -> Tensor:
        normalization = self.settings.normalization
        if normalization == "l2":
            return infonce_loss(predictions, same_view, other_view, self.settings)
        errors = normalize(predictions, normalization) - normalize(other_view, normalization)
        return errors.square().sum(1).mean()

    @torch.no_grad()
    def _apply_lars(self, step: int, gradients: tuple[Tensor, ...]) -> None:
        lr = self.settings.base_lr * BATCH_SIZE / 256
        if step < WARMUP_STEPS:
            lr *= step / WARMUP_STEPS
        else:
            lr *= cosine_decay((step - WARMUP_STEPS) / (TOTAL_STEPS - WARMUP_STEPS))
        for weight, gradient in zip(self.weights, gradients, strict=True):
            update = gradient
            if weight.ndim > 1:  # biases and batch norm have neither weight decay nor the trust ratio
                update = gradient + self.settings.weight_decay * weight
                update *= TRUST_COEFFICIENT * weight.norm() / update.norm()
            self.momenta[weight] = MOMENTUM * self.momenta[weight] + update
            weight.sub_(self.lr_multipliers.get(weight, 1) * lr * self.momenta[weight])

    @torch.no_grad()
    def _update_target(self, step: int) -> None:
        tau = 1 - (1 - self.settings.tau_base) * cosine_decay(step / TOTAL_STEPS)
        for target, online in zip(self.target.parameters(), self.online.parameters(), strict=True):
            target.copy_(tau * target + (1 - tau) * online)


def cosine_decay(progress: float) -> float:
    return (1 + math.cos(math.pi * progress)) / 2


# The comparison


@pytest.fixture(autouse=True)
def _narrow_resnet(monkeypatch: pytest.MonkeyPatch, float64: None) -> None:
    narrow = resnet.Architecture(block=resnet.BasicBlock, depths=(1,), channels=CHANNELS, stem="small")
    monkeypatch.setitem(resnet.ENCODERS, "narrow", narrow)


@cache
def read_specs(table: str) -> dict[str, PretrainSpec]:
    """Return the pretraining run of each cell at the paper's scale."""
    cell_seeds = expand_table(table, "imagenet", seeds=1).cell_seeds
    return {one.cell_id: one.encoder for one in cell_seeds if isinstance(one.encoder, PretrainSpec)}


def start_narrow_training(spec: PretrainSpec, microbatches: int) -> TrainingState:
    def narrow(widths: tuple[int, ...]) -> tuple[int, ...]:
        *hidden, output = widths
        return (*(width // NARROWING for width in hidden), output)

    model = replace(spec.model, encoder="narrow", projector=narrow(spec.model.projector))
    if model.predictor:
        model = replace(model, predictor=narrow(model.predictor))
    ranks = Ranks.join(microbatches * MICROBATCH_SIZE, MICROBATCH_SIZE, CPU)
    return build_pretraining_state(replace(spec, model=model, precision="float64"), IMAGES, 1000, ranks, None)


def measure_difference(spec: PretrainSpec, settings: Settings) -> float:
    """Train with the harness and with the reference, and return the largest difference between their weights."""
    count = 1 if settings.bn_batch_size == BATCH_SIZE else 3
    state = start_narrow_training(spec, count)
    weights = list(state.method.online.parameters())
    if state.method.predictor:
        weights += state.method.predictor.parameters()
    reference = Reference(settings)
    reference.start_from(weights)

    generator = torch.Generator().manual_seed(0)
    for step in STEPS:
        images = torch.randn(count, 2, MICROBATCH_SIZE, 3, 6, 6, generator=generator)
        microbatches = [(first, second) for first, second in images]
        state.step = step
        train_step(state, microbatches)
        reference.train_step(step, microbatches)

    differences = []
    for ours, expected in zip(weights, reference.weights, strict=True):
        scale = expected.abs().max().clamp_min(1)  # some cells make the weights grow quickly
        differences.append((ours - expected).abs().max() / scale)
    return torch.stack(differences).max().item()


@pytest.mark.parametrize("table", TABLES)
def test_every_ablation_follows_the_papers_equations(table: str) -> None:
    for cell, spec in read_specs(table).items():
        settings = read_settings(table, cell)
        # the narrow training replaces these settings
        assert (spec.model.encoder, spec.model.width, spec.data.image_size) == ("resnet50", 1, 224), cell
        assert spec.schedule.bn_batch_size == settings.bn_batch_size, cell
        assert measure_difference(spec, settings) < TOLERANCE, cell


def test_the_readme_counts_the_compared_cells() -> None:
    (line,) = (line for line in (CHECKOUT / "README.md").read_text().splitlines() if Path(__file__).name in line)
    assert mentions(line, sum(len(read_specs(table)) for table in TABLES))


@pytest.mark.slow
@pytest.mark.parametrize(
    "mistake",
    [{"scales_loss": False}, {"temperature": 0.11}, {"target": "sg"}, {"tau_base": 0.996}, {"weight_decay": 1e-4}],
    ids=str,
)
def test_the_comparison_notices_a_wrong_setting(mistake: dict[str, Any]) -> None:
    cell = "pred_ema_beta1"
    settings = replace(read_settings("5b", cell), **mistake)
    assert measure_difference(read_specs("5b")[cell], settings) > 1000 * TOLERANCE
