"""Cut boxes from images and resize them, as DeepMind's released code does or as Pillow does for torchvision.

On CPUs, if numba is installed, crop_numba.py replaces the torch operations, and tests check that the results agree.
"""

import functools
from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor

from harness.core.devices import copy_arrays_to_device
from harness.data.augmentation.filters import BICUBIC_A, BICUBIC_TABLE_STEPS, ResizeFilter, choose_resize_filter
from harness.data.augmentation.random_params import ViewParams

_BOX_PARAMS = ("top", "height", "left", "width", "flip")


def crop_and_resize(pixels: Tensor, params: ViewParams, size: int) -> Tensor:
    """Cut the crop boxes in `params` from uint8 images in NHWC layout, and resize each to `size` x `size` pixels."""
    resize_filter = choose_resize_filter(params.style)
    if pixels.device.type == "cpu" and (compiled := _numba_crop_batch()):
        boxes = np.stack([params.top, params.left, params.height, params.width, params.flip.astype(np.int64)], axis=1)
        out = np.empty((len(pixels), size, size, 3), np.uint8)
        compiled(pixels.contiguous().numpy(), boxes, out, resize_filter)
        return torch.from_numpy(out)
    if resize_filter is not None:
        return resample(pixels, params, size, resize_filter)
    crops = crop_and_resize_float(pixels, params, size)
    return crops.mul_(255).round_().to(torch.uint8).permute(0, 2, 3, 1).contiguous()


@functools.cache
def _numba_crop_batch() -> Callable[..., None] | None:
    """Return the function for cropping a batch that numba compiles; None if numba is not installed."""
    try:
        from harness.data.augmentation import crop_numba  # noqa: PLC0415 - imports numba, which GPUs do not need
    except ImportError:
        return None
    return crop_numba.crop_batch


def crop_and_resize_float(pixels: Tensor, params: ViewParams, size: int) -> Tensor:
    """Return crops as floats in [0, 1], resized bicubically without antialiasing; `params` holds the crop boxes.

    Bicubic resizing is linear and separable: a crop is the matrix product rows @ image @ columns^T, where `rows` and
    `columns` hold the resizing weights of the two axes. A horizontal flip reverses the order of the columns.
    """
    batch, height, width, channels = pixels.shape
    on_device = copy_arrays_to_device({name: getattr(params, name) for name in _BOX_PARAMS}, pixels.device)
    rows = _resize_weights(on_device["top"], on_device["height"], height, size)
    columns = _resize_weights(on_device["left"], on_device["width"], width, size)
    columns = torch.where(on_device["flip"][:, None, None], columns.flip(1), columns)
    x = torch.bmm(rows, pixels.reshape(batch, height, width * channels).float())
    x = x.view(batch, size, width, channels).permute(0, 3, 1, 2).reshape(batch, channels * size, width)
    x = torch.bmm(x, columns.transpose(1, 2))
    return x.view(batch, channels, size, size).div_(255).clamp_(0, 1)


def _resize_weights(start: Tensor, length: Tensor, source: int, size: int) -> Tensor:
    """Return weights (batch, size, source) that resize `length` pixels of an axis, starting at `start`, to `size`.

    The weights come from the cubic convolution kernel of Keys (1981) with a = -1/2. Output pixel i is a weighted sum of
    the four source pixels around the position (i + 1/2) * length / size - 1/2. Pixels outside the crop are left out,
    and the remaining weights are scaled so that their sum is 1.
    """
    device = start.device
    extent = length[:, None]
    centres = (torch.arange(size, device=device)[None] + 0.5) * (extent / size) - 0.5
    first = centres.floor()
    taps = first.long()[..., None] + torch.arange(-1, 3, device=device)
    inside = (taps >= 0) & (taps < extent[..., None])
    between = ((centres - first) * BICUBIC_TABLE_STEPS).round() / BICUBIC_TABLE_STEPS
    weights = _cubic_kernel(between[..., None] - torch.arange(-1, 3, device=device)) * inside
    weights = weights / weights.sum(-1, keepdim=True)
    where = (taps + start[:, None, None]).clamp_(0, source - 1)
    return torch.zeros(len(start), size, source, device=device).scatter_add_(2, where, weights.float())


def resample(pixels: Tensor, params: ViewParams, size: int, resize_filter: ResizeFilter) -> Tensor:
    """Return uint8 crops in NHWC layout, resized with a filter; `params` holds the crop boxes.

    As in Pillow, the rows are resized first, and each of the two passes rounds and clips its result.
    """
    batch, height, width, channels = pixels.shape
    on_device = copy_arrays_to_device({name: getattr(params, name) for name in _BOX_PARAMS}, pixels.device)
    rows = _filter_weights(on_device["top"], on_device["height"], height, size, resize_filter)
    columns = _filter_weights(on_device["left"], on_device["width"], width, size, resize_filter)
    columns = torch.where(on_device["flip"][:, None, None], columns.flip(1), columns)
    x = pixels.transpose(1, 2).reshape(batch, width, height * channels).float()
    x = _round_to_levels(torch.bmm(columns, x))
    x = x.view(batch, size, height, channels).transpose(1, 2).reshape(batch, height, size * channels)
    x = _round_to_levels(torch.bmm(rows, x))
    return x.view(batch, size, size, channels).to(torch.uint8)


def _round_to_levels(x: Tensor) -> Tensor:
    """Round to the whole numbers from 0 to 255, in place. Pillow rounds a half up, unlike `torch.round`."""
    return x.add_(0.5).floor_().clamp_(0, 255)


def _filter_weights(start: Tensor, length: Tensor, source: int, size: int, resize_filter: ResizeFilter) -> Tensor:
    """Return weights (batch, size, source) that resize `length` pixels of an axis, starting at `start`, to `size`.

    To antialias, the filter is stretched by the factor by which the axis shrinks. Pixels outside the crop are left out,
    and the remaining weights are scaled so that their sum is 1.
    """
    is_cubic, antialiases = resize_filter
    extent = length[:, None, None]
    scale = extent / size
    centres = (torch.arange(size, device=start.device)[:, None] + 0.5) * scale - 0.5
    positions = torch.arange(source, device=start.device) - start[:, None, None]
    distance = (positions - centres).abs()
    if antialiases:
        distance = distance / scale.clamp(min=1)
    weights = _cubic_kernel(distance.clamp(max=2)) if is_cubic else (1 - distance).clamp(min=0)
    weights = weights * ((positions >= 0) & (positions < extent))
    return (weights / weights.sum(-1, keepdim=True)).float()


def _cubic_kernel(offset: Tensor) -> Tensor:
    """Return the value of the cubic convolution kernel of Keys (1981) at distances of at most 2 pixels."""
    d = offset.abs()
    near = ((BICUBIC_A + 2) * d - (BICUBIC_A + 3)) * d * d + 1
    far = BICUBIC_A * (((d - 5) * d + 8) * d - 4)
    return torch.where(d <= 1, near, far)
