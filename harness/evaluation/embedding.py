"""Compute the features of any images with a trained encoder, in the same way as evaluations on frozen features."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from numpy.typing import NDArray
from PIL.Image import Image
from torch import Tensor, nn

from harness.data.augmentation import augment
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import largest_square_params
from harness.evaluation.feature_cache import FEATURE_BATCH, float32_inference
from harness.models.resnet import ResNet
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD

# PIL images of any sizes, or an array or tensor of type uint8 and shape (N, H, W, 3) or (N, 3, H, W)
Images = Sequence[Image] | NDArray[np.uint8] | Tensor


class Embedder(nn.Module):
    """An encoder with the preprocessing of its images; it starts in eval mode.

    Attributes:
        features: the number of features of each image.
        image_size: the height and width in pixels to which images are resized.

    """

    def __init__(self, network: ResNet, image_size: int) -> None:
        super().__init__()
        self.network, self.features, self.image_size = network, network.features, image_size
        self.eval()

    def forward(self, x: Tensor) -> Tensor:
        """Return the features (N, features) of normalised images (N, 3, H, W), such as those of `preprocess`."""
        features: Tensor = self.network(x)
        return features

    def embed(self, images: Image | Images) -> Tensor:
        """Return the features (N, features) of one image or several images, computed in batches without gradients."""
        several = [images] if isinstance(images, Image) else images
        device = next(self.parameters()).device
        batches = (several[start : start + FEATURE_BATCH] for start in range(0, len(several), FEATURE_BATCH))
        with float32_inference():
            return torch.cat([self(self.preprocess(batch).to(device)) for batch in batches])

    def preprocess(self, images: Images) -> Tensor:
        """Cut the largest central square out of each image, resize it, and normalise its colours."""
        return torch.cat([self._view(pixels) for pixels in _to_uint8_batches(images)])

    def _view(self, pixels: Tensor) -> Tensor:
        """Preprocess images of the same size, given as uint8 (N, H, W, 3)."""
        height, width = (np.full(len(pixels), side) for side in pixels.shape[1:3])
        whole = largest_square_params(height, width)
        return augment.make_views(crop_and_resize(pixels, whole, self.image_size), whole, IMAGENET_MEAN, IMAGENET_STD)


def _to_uint8_batches(images: Images) -> list[Tensor]:
    """Return images as uint8 tensors (N, H, W, 3); PIL images may differ in size, so each gets its own tensor."""
    if isinstance(images, Sequence):
        return [torch.from_numpy(np.array(image.convert("RGB")))[None] for image in images]
    pixels = torch.as_tensor(images)
    if pixels.dtype == torch.uint8 and pixels.ndim == 4 and 3 in (pixels.shape[1], pixels.shape[3]):
        return [pixels if pixels.shape[3] == 3 else pixels.permute(0, 2, 3, 1)]
    description = f"{str(pixels.dtype).removeprefix('torch.')} of shape {tuple(pixels.shape)}"
    raise ValueError(f"images must be PIL images, or uint8 of shape (N, H, W, 3) or (N, 3, H, W), not {description}")
