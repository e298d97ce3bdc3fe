"""What the plain loops share: the order of the images, their views, and optimizers written from their formulas.

Of the harness, they use only parts that other tests hold against an outside truth: networks, the shuffle, the drawing
of one image's augmentations and their application. Which seed, epoch, image and setting goes where is written anew.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from harness.data.augmentation.augment import make_views_torch
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import crop_only_params, draw_view_params
from harness.data.loading.loader import decode_image
from harness.data.loading.sampler import epoch_permutation
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.specs.views import ViewSpec
from tests.wiring.small_runs import MEAN, STD


class Example(NamedTuple):
    """An image (H, W, 3) with its position in the prepared file, and its number in the original dataset."""

    position: int
    number: int
    pixels: Tensor
    label: int
    target: bytes


Batch = list[tuple[int, Example]]  # each image with the epoch to which it belongs


def read_split(dataset: Dataset, split: str) -> list[Example]:
    file = Beton(dataset.beton_path(split))
    examples = []
    for position in dataset.positions(split).tolist():
        target = file.target(position) if file.has_targets else b""
        pixels = decode_image(file, position)
        examples.append(Example(position, int(file.indices[position]), pixels, int(file.labels[position]), target))
    return examples


def cut_batches(examples: list[Example], *, seed: int, size: int, updates: int) -> Iterator[Batch]:
    """Cut batches from a continuing stream of shuffled epochs."""
    stream = []
    for epoch in range(math.ceil(updates * size / len(examples))):
        order = epoch_permutation(len(examples), seed, epoch)
        stream += [(epoch, examples[place]) for place in order]
    assert stream[updates * size - 1][0] > 0, "the training must reach a second epoch"
    for step in range(updates):
        yield stream[step * size : (step + 1) * size]


def augment_images(batch: Batch, view: ViewSpec, *, seed: int, view_number: int, size: int) -> Tensor:
    """Return one view of each image, in float64."""
    views = []
    for epoch, example in batch:
        height, width, _ = example.pixels.shape
        params = draw_view_params(
            view,
            seed=seed,
            epoch=np.array([epoch]),
            index=np.array([example.position]),
            view_number=view_number,
            height=height,
            width=width,
        )
        crop = crop_and_resize(example.pixels[None], params, size)
        views.append(make_views_torch(crop, params, MEAN, STD, torch.float64))
    return torch.cat(views)


def describe_crop_and_flip(crop_scale: tuple[float, float], flip: float) -> ViewSpec:
    colours = dict.fromkeys(
        ("color_jitter_prob", "brightness", "contrast", "saturation", "hue", "grayscale_prob", "solarize_prob"), 0.0
    )
    return ViewSpec(crop_scale=crop_scale, flip_prob=flip, blur_prob=0.0, blur_sigma=(1.0, 1.0), **colours)


def crop_centres(examples: list[Example], *, fraction: float, size: int) -> Tensor:
    """Return the central squares with this fraction of the shorter side, normalised and in float64."""
    crops = []
    for example in examples:
        height, width, _ = example.pixels.shape
        side = math.floor(fraction * min(height, width))
        box = [math.ceil((height - side) / 2), math.ceil((width - side) / 2), side, side]
        crops.append(crop_and_resize(example.pixels[None], crop_only_params(*np.array(box)[:, None]), size))
    return normalize_pixels(torch.cat(crops))


def normalize_pixels(pixels: Tensor) -> Tensor:
    """Turn images (B, H, W, 3) in uint8 into a network's input (B, 3, H, W) in float64."""
    mean = torch.tensor(MEAN, dtype=torch.float64)
    std = torch.tensor(STD, dtype=torch.float64)
    return ((pixels.double() / 255 - mean) / std).permute(0, 3, 1, 2)


def stack_labels(examples: Iterable[Example]) -> Tensor:
    return torch.tensor([example.label for example in examples])


def measure_accuracy(logits: Tensor, examples: list[Example], guesses: int = 1) -> float:
    is_right = logits.topk(guesses).indices == stack_labels(examples)[:, None]
    return 100 * int(is_right.sum()) / len(examples)


def follow_cosine(step: int, updates: int) -> float:
    """Return a factor that falls from 1 to 0."""
    return (1 + math.cos(math.pi * step / updates)) / 2


def clip_gradient(weights: Iterable[nn.Parameter], limit: float) -> bool:
    """Shorten the gradient of all weights together to the length `limit`; return whether it was longer."""
    return bool(torch.nn.utils.clip_grad_norm_(weights, limit) > limit)


class PlainOptimizer:
    """LARS as in BYOL's released code, SGD with Nesterov momentum, Adam and AdamW, one tensor at a time."""

    def __init__(self, name: str, momentum: float) -> None:
        self.name = name
        self.momentum = momentum
        self.means: dict[Tensor, Tensor | float] = defaultdict(float)
        self.squares: dict[Tensor, Tensor | float] = defaultdict(float)

    @torch.no_grad()
    def move_weight(self, weight: Tensor, step: int, rate: float, decay: float, trust: float | None = None) -> None:
        """Apply and then forget the weight's gradient; without `trust`, LARS does not scale it."""
        gradient = weight.grad
        weight.grad = None
        if self.name == "adamw":
            weight *= 1 - rate * decay
        else:
            gradient = gradient + decay * weight

        if self.name == "lars":
            if trust is not None and weight.norm() > 0:
                gradient = gradient * trust * weight.norm() / gradient.norm()
            self.means[weight] = self.momentum * self.means[weight] + gradient
            weight -= rate * self.means[weight]
        elif self.name == "sgd":
            self.means[weight] = self.momentum * self.means[weight] + gradient
            weight -= rate * (gradient + self.momentum * self.means[weight])
        else:
            self.means[weight] = self.momentum * self.means[weight] + (1 - self.momentum) * gradient
            self.squares[weight] = 0.999 * self.squares[weight] + 0.001 * gradient**2
            mean = self.means[weight] / (1 - self.momentum ** (step + 1))
            square = self.squares[weight] / (1 - 0.999 ** (step + 1))
            weight -= rate * mean / (square.sqrt() + 1e-8)

    def move_network(self, network: nn.Module, step: int, rate: float, decay: float) -> None:
        """Move all weights that have a gradient; biases and the parameters of norms do not decay."""
        for weight in network.parameters():
            if weight.grad is not None:
                self.move_weight(weight, step, rate, decay if weight.ndim > 1 else 0.0)
