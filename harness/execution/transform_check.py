"""Try a custom transform on a few images before training: its views, its random numbers and its normalisation."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import torch
from PIL import Image
from torch import Tensor

from harness.core.errors import CustomCodeError, DataError
from harness.data.augmentation.custom_transform import CustomTransform, preserve_generators
from harness.data.loading.loader import open_beton
from harness.data.loading.transform_loader import read_picture
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.specs.pretraining import PretrainSpec

REPEATED_DRAWS = 8
COLOUR_DRAWS = 32
AGREEING_DRAWS = 4  # so many draws must give the same black and white before the normalisation counts as known
COLOUR_TOLERANCE = 0.01  # on the scale from 0 to 1; CIFAR-10's and ImageNet's normalisation move black by 0.03


def check_if_prepared(spec: PretrainSpec, file: Path, data: Path) -> None:
    """Check a transform if the folder `data` has the run's dataset, because valid crops depend on the image sizes."""
    try:
        dataset = open_dataset(spec.data.dataset, data)
    except DataError:  # the command reports missing datasets itself
        return
    check_transform(spec, file, dataset)


def check_transform(spec: PretrainSpec, file: Path, dataset: Dataset) -> None:
    """Raise CustomCodeError if a transform returns wrong views, cannot be repeated, or contradicts MEAN and STD."""
    split = spec.training_split
    image = read_picture(open_beton(dataset.beton_path(split)), int(dataset.positions(split)[0]))
    with preserve_generators():
        transform = CustomTransform(spec, file)
        _check_repeatable(transform, image)
        black = _measure_colours(transform, Image.new("RGB", image.size, "black"))
        white = _measure_colours(transform, Image.new("RGB", image.size, "white"))
    for view in range(len(black)):
        _check_normalisation(transform, view + 1, black[view], white[view])


def _check_repeatable(transform: CustomTransform, image: Image.Image) -> None:
    for epoch in range(REPEATED_DRAWS):
        first = transform.make_views(image, epoch, 0)
        second = transform.make_views(image, epoch, 0)
        if not all(view.isfinite().all() for view in first):
            raise CustomCodeError(f"{transform.path}: the transform returns NaN or infinity", "check its divisions")
        if not all(map(torch.equal, first, second)):
            raise CustomCodeError(
                f"{transform.path}: the transform gives different views for the same seed, so a run cannot be resumed",
                "keep no state between calls, and draw from the global generators of torch, numpy or `random`",
            )


def _measure_colours(transform: CustomTransform, image: Image.Image) -> Tensor:
    """Return the median colour of each view in each draw, (views, draws, 3); it ignores padding and erased areas."""
    draws = []
    for epoch in range(COLOUR_DRAWS):
        views = transform.make_views(image, epoch, 0)
        draws.append(torch.stack([view.flatten(1).median(dim=1).values for view in views]))
    return torch.stack(draws, dim=1)


def _check_normalisation(transform: CustomTransform, view: int, black: Tensor, white: Tensor) -> None:
    """Refuse MEAN and STD if no draw agrees with them, and several draws agree on another normalisation.

    Most augmentations leave a black image black and, at least in some draws, a white image white. These become
    -mean / std and (1 - mean) / std. A transform that always changes these colours at random is not judged.
    """
    mean = transform.mean.flatten()
    std = transform.std.flatten()
    pairs = torch.stack([black, white], dim=1)[(white > black).all(dim=1)]  # without solarised or inverted draws
    for dark, bright in pairs * std + mean:
        if dark.abs().max() < COLOUR_TOLERANCE and bright.max() < 1 + COLOUR_TOLERANCE:
            return
    counts = Counter(tuple(pair.flatten().round(decimals=4).tolist()) for pair in pairs)
    for values, count in counts.most_common(1):
        if count < AGREEING_DRAWS:
            return
        dark, bright = torch.tensor(values).view(2, 3)
        real_std = 1 / (bright - dark)
        found = f"MEAN = {_format_channels(-dark * real_std)} and STD = {_format_channels(real_std)}"
        declared = f"{_format_channels(mean)} and {_format_channels(std)}"
        raise CustomCodeError(
            f"{transform.path}: view {view} seems to be normalised with {found}, but evaluations would use {declared}",
            "declare MEAN and STD in the file, and normalise every view with them",
        )


def _format_channels(values: Tensor) -> str:
    return str(tuple(round(value, 4) + 0.0 for value in values.tolist()))  # adding 0.0 turns -0.0 into 0.0
