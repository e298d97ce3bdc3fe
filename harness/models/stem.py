"""Faster forms of the first convolution and the max-pool of a ResNet, for compiled networks.

Both consist of many small operations, which only the compiler combines into a few kernels.
"""

import math
from itertools import product
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional as F


def convolve_patches(images: Tensor, weight: Tensor) -> Tensor:
    """Compute a 7x7 convolution of images (B, 3, H, W) with a stride of 2 and a padding of 3.

    Tensor cores need more than three channels. Padded to 8x8, the convolution equals a 4x4 convolution with a stride
    of 1 of patches of 2x2 pixels, which have 16 channels if each pixel gets a fourth.
    """
    height, width = images.shape[2:]
    padded_images = F.pad(images.permute(0, 2, 3, 1), (0, 1, 4, 2 + width % 2, 4, 2 + height % 2))
    padded_weight = F.pad(weight.permute(0, 2, 3, 1), (0, 1, 1, 0, 1, 0))
    return F.conv2d(_cut_into_patches(padded_images), _cut_into_patches(padded_weight))


def _cut_into_patches(x: Tensor) -> Tensor:
    """Turn (B, H, W, C) into (B, 4 C, H / 2, W / 2), with the channels last in memory."""
    count, height, width, channels = x.shape
    patches = x.reshape(count, height // 2, 2, width // 2, 2, channels).transpose(2, 3)
    return patches.reshape(count, height // 2, width // 2, 4 * channels).permute(0, 3, 1, 2)


class MaxPool(nn.MaxPool2d):
    """A max-pool whose backward pass the compiler combines with those of the ReLU and the norm before it."""

    def forward(self, x: Tensor) -> Tensor:
        """Pool maps (B, C, H, W)."""
        is_usual = (self.kernel_size, self.stride, self.padding) == (3, 2, 1)
        has_even_sides = x.shape[2] % 2 == x.shape[3] % 2 == 0
        is_faster = torch.compiler.is_compiling() and is_usual and has_even_sides
        y: Tensor = _PoolEvenSides.apply(x) if is_faster else super().forward(x)
        return y


class _PoolEvenSides(torch.autograd.Function):
    """A 3x3 max-pool with a stride of 2 and a padding of 1, for maps with even sides.

    It remembers the position of each window's first maximum in one byte, as 4 * row + column.
    """

    @staticmethod
    def forward(ctx: Any, x: Tensor) -> Tensor:
        height, width = x.shape[2:]
        padded = F.pad(x.permute(0, 2, 3, 1), (0, 0, 1, 0, 1, 0), value=-math.inf)
        maximum = padded[:, :height:2, :width:2]
        position = torch.zeros_like(maximum, dtype=torch.int8)
        for row, column in list(product(range(3), repeat=2))[1:]:
            candidate = padded[:, row : height + row : 2, column : width + column : 2]
            position = torch.where(candidate > maximum, 4 * row + column, position)
            maximum = torch.maximum(maximum, candidate)
        ctx.save_for_backward(position)
        return maximum.permute(0, 3, 1, 2)

    @staticmethod
    def backward(ctx: Any, dy: Tensor) -> Tensor:
        """Compute the gradient in patches of 2x2 pixels, with the shape (B, H / 2, 2, W / 2, 2, C).

        A patch is the lower right corner of its own window, and overlaps the windows below it and to its right.
        """
        (position,) = ctx.saved_tensors
        count, height, width, channels = position.shape
        position = F.pad(position, (0, 0, 0, 1, 0, 1))[:, :, None, :, None]
        dy = F.pad(dy.permute(0, 2, 3, 1), (0, 0, 0, 1, 0, 1))[:, :, None, :, None]
        corner = torch.arange(1, 3, dtype=torch.int8, device=dy.device)
        in_own_window = 4 * corner[:, None, None, None] + corner[:, None]
        dx = dy.new_zeros(())
        for down, right in product(range(2), repeat=2):
            window = slice(None), slice(down, height + down), slice(None), slice(right, width + right)
            in_window = in_own_window - 4 * 2 * down - 2 * right
            dx = dx + torch.where(position[window] == in_window, dy[window], 0)
        return dx.reshape(count, 2 * height, 2 * width, channels).permute(0, 3, 1, 2)
