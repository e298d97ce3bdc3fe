"""Augment a batch of crops as DeepMind's released code or torchvision does, with parameters that were drawn beforehand.

Crops are uint8 tensors in NHWC layout, and views are normalised float tensors in NCHW layout. Each operation is a pure
function on float NCHW tensors with values in [0, 1] and takes at most one parameter per image. The functions work with
any float type on any device. On GPUs, torch.compile combines the colour operations into a few kernels. On CPUs, if
numba is installed, augment_numba.py replaces the functions of this file, and tests check that the results agree.

The two styles differ in brightness, contrast, saturation and the padding of the blur. They share hue, grayscale and
solarization.
"""

import functools
from collections.abc import Callable, Mapping

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from harness.core.compile_cache import use_private_compile_cache
from harness.core.devices import can_compile_kernels, copy_arrays_to_device
from harness.data.augmentation.filters import LUMA_WEIGHTS, blur_kernel_width
from harness.data.augmentation.random_params import ViewParams

# names of the fields of `ViewParams` that the function `jitter_and_grayscale` reads
COLOUR_PARAMS = ("jitter", "brightness", "contrast", "saturation", "hue", "order", "grayscale")


def make_views(
    crops: Tensor,
    params: ViewParams,
    mean: tuple[float, float, float],
    std: tuple[float, float, float],
    threads: int = 1,
) -> Tensor:
    """Augment every crop with its own random parameters from `params`, and return the normalised images.

    The operations are applied in the order RandAugment, colour jitter, grayscale, blur, solarize, normalisation.
    `threads` is the number of CPU threads, and has no effect on GPUs.
    """
    if crops.device.type == "cpu" and (compiled := _numba_make_views()):
        return torch.from_numpy(compiled(_apply_randaugment(crops, params).numpy(), params, mean, std, threads))
    return make_views_torch(crops, params, mean, std)


def make_views_torch(
    crops: Tensor,
    params: ViewParams,
    mean: tuple[float, float, float],
    std: tuple[float, float, float],
    dtype: torch.dtype = torch.float32,
) -> Tensor:
    """Compute the same as `make_views` with torch operations only.

    `make_views_torch` is used on GPUs, and on CPUs where numba is not installed. Tests compare the float32 results of
    torch and numba with the result of `make_views_torch` in float64.
    """
    taps = blur_kernel_width(crops.shape[1])
    torchvision = params.style.is_torchvision
    blurred = np.flatnonzero(params.blur) if taps > 1 else np.zeros(0, np.int64)
    # if no image in the batch changes its colours, `jitter_and_grayscale` is not called, which avoids compiling it
    coloured = bool(params.jitter.any() or params.grayscale.any())
    arrays = {name: getattr(params, name) for name in COLOUR_PARAMS} if coloured else {}
    arrays |= {"blurred": blurred, "sigma": params.sigma[blurred], "solarized": np.flatnonzero(params.solarize)}
    with torch.no_grad(), torch.autocast(crops.device.type, enabled=False):
        on_device = copy_arrays_to_device(arrays, crops.device)
        x = _apply_randaugment(crops, params).permute(0, 3, 1, 2).to(dtype).div_(255)
        if coloured:
            change_colours = _compile_colours() if can_compile_kernels(x.device) else jitter_and_grayscale
            x = change_colours(x, {name: on_device[name] for name in COLOUR_PARAMS}, torchvision)
        blur = functools.partial(gaussian_blur, sigma=on_device["sigma"], taps=taps, reflects=torchvision)
        x = _apply_to_rows(on_device["blurred"], x, blur)
        x = _apply_to_rows(on_device["solarized"], x, solarize)
        return normalize(x.clamp_(0, 1), mean, std)


@functools.cache
def _numba_make_views() -> Callable[..., np.ndarray] | None:
    """Return the version of `make_views` that numba compiles; None if numba is not installed."""
    try:
        from harness.data.augmentation import augment_numba  # noqa: PLC0415 - imports numba, which GPUs do not need
    except ImportError:
        return None
    return augment_numba.make_views


def _apply_randaugment(crops: Tensor, params: ViewParams) -> Tensor:
    if not params.operations.size:
        return crops
    from harness.data.augmentation.randaugment import randaugment  # noqa: PLC0415 - few runs need torchvision

    return randaugment(crops, params)


def jitter_and_grayscale(x: Tensor, params: Mapping[str, Tensor], torchvision: bool = False) -> Tensor:
    """Apply colour jitter and grayscale; `params` holds a tensor for each name in COLOUR_PARAMS.

    Every operation is computed for every image, and its result is kept only for the images that need it. Because the
    code has no branches, a compiler can fuse it into four passes over the images.
    """
    original = x
    operations: tuple[Callable[[Tensor, Tensor], Tensor], ...]
    if torchvision:
        operations = (blend_with_black, blend_with_mean_grey, blend_with_grey, adjust_hue)
    else:
        operations = (adjust_brightness, adjust_contrast, adjust_saturation, adjust_hue)
    strengths = [params[name].to(x.dtype) for name in ("brightness", "contrast", "saturation", "hue")]
    for place in range(len(operations)):
        operation_numbers = params["order"][:, place]
        result = x
        for number, (operation, strength) in enumerate(zip(operations, strengths, strict=True)):
            is_chosen = params["jitter"] & (operation_numbers == number)
            result = torch.where(_per_image(is_chosen), operation(x, strength), result)
        x = result
    return _in_layout_of(original, torch.where(_per_image(params["grayscale"]), to_grayscale(x), x))


@functools.cache
def _compile_colours() -> Callable[[Tensor, Mapping[str, Tensor], bool], Tensor]:
    use_private_compile_cache()
    return torch.compile(jitter_and_grayscale, dynamic=False)


def adjust_brightness(x: Tensor, delta: Tensor) -> Tensor:
    """Add `delta` to every channel and clip the result to [0, 1]."""
    return (x + _per_image(delta)).clamp_(0, 1)


def adjust_contrast(x: Tensor, factor: Tensor) -> Tensor:
    """Multiply each channel's distance from its mean over the image by `factor`, and clip the result to [0, 1]."""
    mean = x.mean(dim=(2, 3), keepdim=True)
    return torch.lerp(mean, x, _per_image(factor).expand_as(x)).clamp_(0, 1)


def adjust_saturation(x: Tensor, factor: Tensor) -> Tensor:
    """Multiply the saturation S of the HSV colour space by `factor` and clip it to [0, 1].

    S is (V - min) / V, where V and min are the largest and the smallest channel of a pixel. To change S, but neither V
    nor the hue, the distance of every channel from V is multiplied by the same factor.
    """
    value, least = _max_and_min(x)
    limit = value / (value - least).clamp_(min=torch.finfo(x.dtype).tiny)  # the factor that raises the saturation to 1
    scale = torch.minimum(_per_image(factor).clamp(min=0), limit.unsqueeze(1))
    value = value.unsqueeze(1)
    return torch.addcmul(value, value - x, scale, value=-1).clamp_(0, 1)


def blend_with_black(x: Tensor, factor: Tensor) -> Tensor:
    """Change the brightness as torchvision does: multiply by `factor`, and clip the result to [0, 1]."""
    return (x * _per_image(factor)).clamp_(0, 1)


def blend_with_mean_grey(x: Tensor, factor: Tensor) -> Tensor:
    """Change the contrast as torchvision does: scale the distance from the mean of the grayscale image, and clip."""
    mean = _luma(x).mean(dim=(2, 3), keepdim=True)
    return torch.addcmul(mean, x - mean, _per_image(factor)).clamp_(0, 1)


def blend_with_grey(x: Tensor, factor: Tensor) -> Tensor:
    """Change the saturation as torchvision does: scale each pixel's distance from its grayscale value, and clip."""
    grey = _luma(x)
    return torch.addcmul(grey, x - grey, _per_image(factor)).clamp_(0, 1)


def adjust_hue(x: Tensor, delta: Tensor) -> Tensor:
    """Rotate the hue of the HSV colour space by `delta`, a fraction of the full circle.

    After the rotation, a channel is V - (V - min) * clip(2 - 6 d, 0, 1), where V and min are the largest and the
    smallest channel of the pixel, and d is the distance on the hue circle from the hue to the channel's complementary
    colour. On the hue circle, the complementary colours are at 1/2 (cyan, for red), 5/6 (magenta, for green) and 1/6
    (yellow, for blue).
    """
    red, green, blue = x.unbind(1)
    value, least = _max_and_min(x)
    span = value - least
    sixths = torch.where(
        red == value,
        green - blue,
        torch.where(green == value, (blue - red).add_(span, alpha=2), (red - green).add_(span, alpha=4)),
    )
    turn = sixths.div_(6 * span.clamp(min=torch.finfo(x.dtype).tiny))
    opposite = _per_channel((1 / 2, 5 / 6, 1 / 6), x)
    distance = turn.unsqueeze(1) + (_per_image(delta) - opposite)
    distance -= distance.round()
    weight = distance.abs_().mul_(-6).add_(2).clamp_(0, 1)
    return torch.addcmul(value.unsqueeze(1), span.unsqueeze(1), weight, value=-1).clamp_(0, 1)


def to_grayscale(x: Tensor) -> Tensor:
    """Replace all three channels by the pixel's brightness, a weighted mean of red, green and blue."""
    return _luma(x).repeat(1, 3, 1, 1)


def _luma(x: Tensor) -> Tensor:
    return (x * _per_channel(LUMA_WEIGHTS, x)).sum(1, keepdim=True)


def gaussian_blur(x: Tensor, sigma: Tensor, taps: int, reflects: bool = False) -> Tensor:
    """Apply a Gaussian blur with `taps` weights along each axis.

    Pixels outside the image count as zero. With `reflects`, they mirror the pixels inside, as in torchvision.
    """
    batch, channels, height, width = x.shape
    distance = torch.arange(taps, dtype=x.dtype, device=x.device) - taps // 2
    kernel = torch.exp(-(distance**2) / (2 * sigma.to(x)[:, None] ** 2))
    kernel = (kernel / kernel.sum(1, keepdim=True)).repeat_interleave(channels, 0)
    planes = x.reshape(1, batch * channels, height, width)
    zeros = taps // 2
    if reflects:
        planes = F.pad(planes, 4 * [taps // 2], mode="reflect")
        zeros = 0
    planes = F.conv2d(planes, kernel[:, None, :, None], padding=(zeros, 0), groups=batch * channels)
    planes = F.conv2d(planes, kernel[:, None, None, :], padding=(0, zeros), groups=batch * channels)
    return _in_layout_of(x, planes.view(batch, channels, height, width))


def solarize(x: Tensor) -> Tensor:
    """Invert all values of at least 0.5."""
    return torch.where(x < 0.5, x, 1 - x)


def normalize(x: Tensor, mean: tuple[float, float, float], std: tuple[float, float, float]) -> Tensor:
    """Subtract the mean and divide by the standard deviation of each channel."""
    return (x - _per_channel(mean, x)) / _per_channel(std, x)


def _per_channel(values: tuple[float, float, float], x: Tensor) -> Tensor:
    """Return one number per channel as a tensor of a shape that broadcasts over the images `x`."""
    # a tensor that is created while torch.compile traces this function becomes a constant of the kernel
    if torch.compiler.is_compiling():
        return torch.tensor(values, dtype=x.dtype, device=x.device).view(1, 3, 1, 1)
    return _cached_per_channel(values, x.dtype, x.device)


@functools.cache
def _cached_per_channel(values: tuple[float, float, float], dtype: torch.dtype, device: torch.device) -> Tensor:
    """Copy one number per channel to a device. The copy is cached, so the CPU waits for the device only once."""
    return torch.tensor(values, dtype=dtype, device=device).view(1, 3, 1, 1)


def _max_and_min(x: Tensor) -> tuple[Tensor, Tensor]:
    """Return the largest and the smallest of the three channels of every pixel.

    Comparing two channels at a time is several times faster than amax and amin over three channels.
    """
    red, green, blue = x.unbind(1)
    return torch.maximum(torch.maximum(red, green), blue), torch.minimum(torch.minimum(red, green), blue)


def _in_layout_of(x: Tensor, result: Tensor) -> Tensor:
    """Return `result` in the memory layout of the images `x`, so that channels-last images stay channels-last."""
    channels_last = x.is_contiguous(memory_format=torch.channels_last)
    return result.contiguous(memory_format=torch.channels_last if channels_last else torch.contiguous_format)


def _per_image(parameter: Tensor) -> Tensor:
    """Reshape one number per image so that it broadcasts over the image's pixels."""
    return parameter.view(-1, 1, 1, 1)


def _apply_to_rows(rows: Tensor, x: Tensor, operation: Callable[[Tensor], Tensor]) -> Tensor:
    """Apply `operation` only to the images whose indices are in `rows`; this may modify `x` in place."""
    if len(rows) == 0:
        return x
    if len(rows) == len(x):
        return operation(x)
    return x.index_copy_(0, rows, operation(x.index_select(0, rows)))
