"""Train BYOL and SimCLR on CIFAR-10 in a plain loop of lightly's and torchvision's parts, without any code of ours.

Network, settings and length are those that `harness config settings RECIPE --profile cpu-evening` prints. Initial
weights, augmentations, heads, losses, LARS and schedules are the libraries' own. Both methods train on the same views,
which take half of the time. docs/results/README.md has the commands that train and evaluate, and the results.
"""

import argparse
import copy
import io
from collections import OrderedDict
from pathlib import Path

import numpy as np
import pandas as pd
import torch
from lightly.loss import NegativeCosineSimilarity, NTXentLoss
from lightly.models.modules import BYOLPredictionHead, BYOLProjectionHead, SimCLRProjectionHead
from lightly.models.utils import deactivate_requires_grad, get_weight_decay_parameters, update_momentum
from lightly.transforms import BYOLView1Transform, BYOLView2Transform
from lightly.utils.lars import LARS
from lightly.utils.scheduler import CosineWarmupScheduler, cosine_schedule
from PIL import Image
from torch import Tensor, nn
from torchvision import transforms
from torchvision.models.resnet import BasicBlock, conv1x1, conv3x3

EPOCHS, WARMUP_EPOCHS, BATCH, IMAGE_SIZE = 10, 1, 128, 32
RATE, TRUST, WEIGHT_DECAY, TAU, TEMPERATURE = 1.0, 0.00419, 1e-6, 0.894, 0.1
FEATURES = 64


def build_encoder() -> nn.Module:
    """Return the layers of `resnet_tiny`, with torchvision's names and initial weights."""
    layers = OrderedDict(conv1=conv3x3(3, 16, stride=2), bn1=nn.BatchNorm2d(16), relu=nn.ReLU())
    layers["layer1"] = nn.Sequential(BasicBlock(16, 16))
    for name, inputs in (("layer2", 16), ("layer3", 32)):
        shortcut = nn.Sequential(conv1x1(inputs, 2 * inputs, stride=2), nn.BatchNorm2d(2 * inputs))
        layers[name] = nn.Sequential(BasicBlock(inputs, 2 * inputs, stride=2, downsample=shortcut))
    layers["pool"] = nn.AdaptiveAvgPool2d(1)
    layers["flatten"] = nn.Flatten()
    encoder = nn.Sequential(layers)
    for layer in encoder.modules():
        if isinstance(layer, nn.Conv2d):
            nn.init.kaiming_normal_(layer.weight, mode="fan_out", nonlinearity="relu")
    return encoder.to(memory_format=torch.channels_last)


class BYOL(nn.Module):
    """BYOL with lightly's heads, loss and moving average."""

    def __init__(self) -> None:
        super().__init__()
        self.online = nn.Sequential(build_encoder(), BYOLProjectionHead(FEATURES, 512, 256))
        self.predictor = BYOLPredictionHead(256, 512, 256)
        self.target = copy.deepcopy(self.online)
        deactivate_requires_grad(self.target)
        self.criterion = NegativeCosineSimilarity()

    def forward(self, first: Tensor, second: Tensor, step: int, total: int) -> Tensor:
        """Move the target network, and return the loss at the paper's scale, which matters for the biases' steps."""
        update_momentum(self.online, self.target, m=cosine_schedule(step, total, TAU, 1.0))
        forwards = self.criterion(self.predictor(self.online(first)), self.target(second))
        backwards = self.criterion(self.predictor(self.online(second)), self.target(first))
        return 4 + 2 * (forwards + backwards)


class SimCLR(nn.Module):
    """SimCLR with lightly's head and loss."""

    def __init__(self) -> None:
        super().__init__()
        self.online = nn.Sequential(build_encoder(), SimCLRProjectionHead(FEATURES, 256, 128))
        self.criterion = NTXentLoss(TEMPERATURE)

    def forward(self, first: Tensor, second: Tensor, step: int, total: int) -> Tensor:
        """Return the loss summed over both directions, as in SimCLR's release."""
        return 2 * self.criterion(self.online(first), self.online(second))


def build_views() -> list[transforms.Compose]:
    """Return BYOL's two augmentations; the paper's blur spans a tenth of the image, which lightly's cannot be told."""
    blur = transforms.GaussianBlur(kernel_size=3, sigma=(0.1, 2.0))
    rare_blur = transforms.RandomApply([blur], 0.1)
    first = transforms.Compose([BYOLView1Transform(IMAGE_SIZE, gaussian_blur=0.0), blur])
    second = transforms.Compose([BYOLView2Transform(IMAGE_SIZE, gaussian_blur=0.0), rare_blur])
    return [first, second]


def build_optimizer(method: nn.Module) -> LARS:
    """Return LARS, with biases and norm parameters excluded from weight decay and adaptation."""
    weights, others = get_weight_decay_parameters([method])
    groups = [{"params": weights}, {"params": others, "weight_decay": 0.0}]
    return LARS(groups, lr=RATE, momentum=0.9, weight_decay=WEIGHT_DECAY, trust_coefficient=TRUST)


def train_both(images: list[Image.Image]) -> dict[str, nn.Module]:
    """Return the trained encoders by the names of their methods."""
    views = build_views()
    per_epoch = len(images) // BATCH
    total = EPOCHS * per_epoch
    methods = {"byol": BYOL(), "simclr": SimCLR()}
    optimizers = {name: build_optimizer(method) for name, method in methods.items()}
    schedules = [CosineWarmupScheduler(each, WARMUP_EPOCHS * per_epoch, total) for each in optimizers.values()]
    for epoch in range(EPOCHS):
        losses = dict.fromkeys(methods, 0.0)
        batches = torch.randperm(len(images)).split(BATCH)[:per_epoch]
        for step, numbers in enumerate(batches, epoch * per_epoch):
            first, second = (torch.stack([view(images[number]) for number in numbers.tolist()]) for view in views)
            for name, method in methods.items():
                loss = method(first, second, step, total)
                optimizers[name].zero_grad()
                loss.backward()
                optimizers[name].step()
                losses[name] += loss.item() / per_epoch
            for schedule in schedules:
                schedule.step()
        print(f"epoch {epoch + 1}: loss of BYOL {losses['byol']:.3f}, of SimCLR {losses['simclr']:.3f}", flush=True)
    return {name: method.get_submodule("online.0") for name, method in methods.items()}


def main() -> None:
    """Train both methods with one seed, and save their encoders in the working folder."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parquet", type=Path, help="CIFAR-10's training images, in Hugging Face's layout")
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    torch.manual_seed(arguments.seed)
    np.random.seed(arguments.seed)  # lightly's solarisation draws from this generator
    files = pd.read_parquet(arguments.parquet)["img"]
    images = [Image.open(io.BytesIO(file["bytes"])).convert("RGB") for file in files]
    for name, encoder in train_both(images).items():
        torch.save(encoder.state_dict(), f"lightly_{name}_{arguments.seed}.pt")


if __name__ == "__main__":
    main()
