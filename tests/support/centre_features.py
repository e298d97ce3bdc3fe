"""Compute an encoder's features of a whole split without the data loader, as a reference for evaluations."""

import numpy as np
import torch
from torch import Tensor

from harness.data.augmentation import augment
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import centre_crop_params
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.models.resnet import ResNet


def reference_features(split: str, digits: Dataset, network: ResNet, size: int) -> tuple[Tensor, np.ndarray]:
    """Return features and labels for the centre crops of a split, read without the data loader."""
    beton = Beton(digits.beton_path(split))
    indices = digits.positions(split)
    pixels = torch.from_numpy(beton.pixels(indices))
    height, width = (np.full(len(indices), side) for side in pixels.shape[1:3])
    draws = centre_crop_params(height, width)
    view = augment.make_views(crop_and_resize(pixels, draws, size), draws, digits.mean, digits.std)
    with torch.no_grad():
        return network.eval()(view), beton.labels[indices]
