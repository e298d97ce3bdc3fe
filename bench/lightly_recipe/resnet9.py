"""lightly's ResNet-9 at an eighth of its width, which both sides of the comparison train."""

import torch
from lightly.models import ResNetGenerator
from torch import nn

IMAGE_SIZE = 32


def build_encoder() -> nn.Module:
    """Return the network without its classifier, as lightly's CIFAR-10 benchmark builds it."""
    *layers, _classifier = ResNetGenerator("resnet-9", width=0.125).children()
    encoder = nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten())
    return encoder.to(memory_format=torch.channels_last)
