"""Augment a batch of crops as DeepMind's released code does, with random parameters that were drawn beforehand.

Crops are uint8 tensors in NHWC layout, and views are normalised float tensors in NCHW layout. Each operation is a pure
function on float NCHW tensors with values in [0, 1] and takes at most one parameter per image. The functions work with
any float type on any device. On GPUs, torch.compile combines the colour operations into a few kernels. On CPUs, if
numba is installed, augment_numba.py replaces the functions of this file, and tests check that the results agree.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from harness.core.devices import compiles_kernels, copied_together
from harness.data.augmentation.filters import LUMA, blur_taps
from harness.data.augmentation.random_params import Draws


def views(
    crops: Tensor, draws: Draws, mean: tuple[float, float, float], std: tuple[float, float, float], threads: int = 1
) -> Tensor:
    """Augment every crop with its own random parameters from `draws`, and return the normalised images.

    The operations are applied in the order RandAugment, colour jitter, grayscale, blur, solarize, normalisation.
    `threads` is the number of CPU threads, and has no effect on GPUs.
    """
    if crops.device.type == "cpu" and (compiled := _compiled_views()):
        return torch.from_numpy(compiled(_operated(crops, draws).numpy(), draws, mean, std, threads))
    return by_torch(crops, draws, mean, std)


def by_torch(
    crops: Tensor,
    draws: Draws,
    mean: tuple[float, float, float],
    std: tuple[float, float, float],
    dtype: torch.dtype = torch.float32,
) -> Tensor:
    """Compute the same as `views` with torch operations only.

    `by_torch` is used on GPUs, and on CPUs where numba is not installed. Tests compare the float32 results of torch and
    numba with the result of `by_torch` in float64.
    """
    taps = blur_taps(crops.shape[1])
    blurred = np.flatnonzero(draws.blur) if taps > 1 else np.zeros(0, np.int64)
    # if no image in the batch changes its colours, `colours` is not called, which avoids compiling it
    coloured = bool(draws.jitter.any() or draws.grayscale.any())
    drawn = {name: getattr(draws, name) for name in COLOURS if coloured}
    drawn |= {"blurred": blurred, "sigma": draws.sigma[blurred], "solarized": np.flatnonzero(draws.solarize)}
    with torch.no_grad(), torch.autocast(crops.device.type, enabled=False):
        on = copied_together(drawn, crops.device)
        x = _operated(crops, draws).permute(0, 3, 1, 2).to(dtype).div_(255)
        if coloured:
            x = (_compiled() if compiles_kernels(x.device) else colours)(x, {name: on[name] for name in COLOURS})
        x = _where(on["blurred"], x, lambda part: blur(part, on["sigma"], taps))
        x = _where(on["solarized"], x, solarize)
        return normalize(x.clamp_(0, 1), mean, std)


@functools.cache
def _compiled_views() -> Callable[..., np.ndarray] | None:
    """Return the version of `views` that numba compiles; None if numba is not installed."""
    try:
        from harness.data.augmentation import augment_numba  # noqa: PLC0415 - imports numba, which GPUs do not need
    except ImportError:
        return None
    return augment_numba.views


def _operated(crops: Tensor, draws: Draws) -> Tensor:
    if not draws.operations.size:
        return crops
    from harness.data.augmentation.randaugment import randaugment  # noqa: PLC0415 - few runs need torchvision

    return randaugment(crops, draws)


# names of the fields of `Draws` that the function `colours` reads
COLOURS = ("jitter", "brightness", "contrast", "saturation", "hue", "order", "grayscale")


def colours(x: Tensor, draws: Mapping[str, Tensor]) -> Tensor:
    """Apply colour jitter and grayscale; `draws` holds a tensor for each name in COLOURS.

    Every operation is computed for every image, and its result is kept only for the images that need it. Because the
    code has no branches, a compiler can fuse it into four passes over the images.
    """
    given, operations = x, (brightness, contrast, saturation, hue)
    strengths = [draws[name].to(x.dtype) for name in ("brightness", "contrast", "saturation", "hue")]
    for place in range(len(operations)):
        here = draws["order"][:, place]
        result = x
        for number, (operation, strength) in enumerate(zip(operations, strengths, strict=True)):
            result = torch.where(_each(draws["jitter"] & (here == number)), operation(x, strength), result)
        x = result
    return _in_layout_of(given, torch.where(_each(draws["grayscale"]), grayscale(x), x))


@functools.cache
def _compiled() -> Callable[[Tensor, Mapping[str, Tensor]], Tensor]:
    """Return the function `colours`, compiled for the GPU."""
    return torch.compile(colours, dynamic=False)


def brightness(x: Tensor, delta: Tensor) -> Tensor:
    """Add `delta` to every channel and clip the result to [0, 1]."""
    return (x + _each(delta)).clamp_(0, 1)


def contrast(x: Tensor, factor: Tensor) -> Tensor:
    """Multiply each channel's distance from its mean over the image by `factor`, and clip the result to [0, 1]."""
    mean = x.mean(dim=(2, 3), keepdim=True)
    return torch.lerp(mean, x, _each(factor).expand_as(x)).clamp_(0, 1)


def saturation(x: Tensor, factor: Tensor) -> Tensor:
    """Multiply the saturation S of the HSV colour space by `factor` and clip it to [0, 1].

    S is (V - min) / V, where V and min are the largest and the smallest channel of a pixel. To change S, but neither V
    nor the hue, the distance of every channel from V is multiplied by the same factor.
    """
    value, least = _extremes(x)
    limit = value / (value - least).clamp_(min=torch.finfo(x.dtype).tiny)  # the factor that raises the saturation to 1
    scale = torch.minimum(_each(factor).clamp(min=0), limit.unsqueeze(1))
    value = value.unsqueeze(1)
    return torch.addcmul(value, value - x, scale, value=-1).clamp_(0, 1)


def hue(x: Tensor, delta: Tensor) -> Tensor:
    """Rotate the hue of the HSV colour space by `delta`, a fraction of the full circle.

    After the rotation, a channel is V - (V - min) * clip(2 - 6 d, 0, 1), where V and min are the largest and the
    smallest channel of the pixel, and d is the distance on the hue circle from the hue to the channel's complementary
    colour. On the hue circle, the complementary colours are at 1/2 (cyan, for red), 5/6 (magenta, for green) and 1/6
    (yellow, for blue).
    """
    red, green, blue = x.unbind(1)
    value, least = _extremes(x)
    span = value - least
    sixths = torch.where(
        red == value,
        green - blue,
        torch.where(green == value, (blue - red).add_(span, alpha=2), (red - green).add_(span, alpha=4)),
    )
    turn = sixths.div_(6 * span.clamp(min=torch.finfo(x.dtype).tiny))
    opposite = _channels((1 / 2, 5 / 6, 1 / 6), x)
    distance = turn.unsqueeze(1) + (_each(delta) - opposite)
    distance -= distance.round()
    weight = distance.abs_().mul_(-6).add_(2).clamp_(0, 1)
    return torch.addcmul(value.unsqueeze(1), span.unsqueeze(1), weight, value=-1).clamp_(0, 1)


def grayscale(x: Tensor) -> Tensor:
    """Replace all three channels by the pixel's brightness, a weighted mean of red, green and blue."""
    return (x * _channels(LUMA, x)).sum(1, keepdim=True).repeat(1, 3, 1, 1)


def blur(x: Tensor, sigma: Tensor, taps: int) -> Tensor:
    """Apply a Gaussian blur with `taps` weights along each axis; pixels outside the image count as zero."""
    batch, channels, height, width = x.shape
    distance = torch.arange(taps, dtype=x.dtype, device=x.device) - taps // 2
    kernel = torch.exp(-(distance**2) / (2 * sigma.to(x)[:, None] ** 2))
    kernel = (kernel / kernel.sum(1, keepdim=True)).repeat_interleave(channels, 0)
    planes = x.reshape(1, batch * channels, height, width)
    planes = F.conv2d(planes, kernel[:, None, :, None], padding=(taps // 2, 0), groups=batch * channels)
    planes = F.conv2d(planes, kernel[:, None, None, :], padding=(0, taps // 2), groups=batch * channels)
    return _in_layout_of(x, planes.view(batch, channels, height, width))


def solarize(x: Tensor) -> Tensor:
    """Invert all values of at least 0.5."""
    return torch.where(x < 0.5, x, 1 - x)


def normalize(x: Tensor, mean: tuple[float, float, float], std: tuple[float, float, float]) -> Tensor:
    """Subtract the mean and divide by the standard deviation of each channel."""
    return (x - _channels(mean, x)) / _channels(std, x)


def _channels(values: tuple[float, float, float], x: Tensor) -> Tensor:
    """Return one number per channel as a tensor of a shape that broadcasts over the images `x`."""
    # a tensor that is created while torch.compile traces this function becomes a constant of the kernel
    if torch.compiler.is_compiling():
        return torch.tensor(values, dtype=x.dtype, device=x.device).view(1, 3, 1, 1)
    return _copied(values, x.dtype, x.device)


@functools.cache
def _copied(values: tuple[float, float, float], dtype: torch.dtype, device: torch.device) -> Tensor:
    """Copy one number per channel to a device. The copy is cached, so the CPU waits for the device only once."""
    return torch.tensor(values, dtype=dtype, device=device).view(1, 3, 1, 1)


def _extremes(x: Tensor) -> tuple[Tensor, Tensor]:
    """Return the largest and the smallest of the three channels of every pixel.

    Comparing two channels at a time is several times faster than amax and amin over three channels.
    """
    red, green, blue = x.unbind(1)
    return torch.maximum(torch.maximum(red, green), blue), torch.minimum(torch.minimum(red, green), blue)


def _in_layout_of(x: Tensor, result: Tensor) -> Tensor:
    """Return `result` in the memory layout of the images `x`, so that channels-last images stay channels-last."""
    channels_last = x.is_contiguous(memory_format=torch.channels_last)
    return result.contiguous(memory_format=torch.channels_last if channels_last else torch.contiguous_format)


def _each(parameter: Tensor) -> Tensor:
    """Reshape one number per image so that it broadcasts over the image's pixels."""
    return parameter.view(-1, 1, 1, 1)


def _where(rows: Tensor, x: Tensor, operation: Callable[[Tensor], Tensor]) -> Tensor:
    """Apply `operation` only to the images whose indices are in `rows`; this may modify `x` in place."""
    if len(rows) in (0, len(x)):
        return operation(x) if len(rows) else x
    return x.index_copy_(0, rows, operation(x.index_select(0, rows)))
