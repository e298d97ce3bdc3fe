"""Define the filters that the operations in torch and their compiled versions share."""

from __future__ import annotations

LUMA_WEIGHTS = (0.2989, 0.587, 0.114)
BICUBIC_A = -0.5
# The resizing kernel is tabulated at this many positions between two pixels, as in TensorFlow, which the paper used.
BICUBIC_TABLE_STEPS = 1024


def blur_kernel_width(size: int) -> int:
    """Return the width of the blur kernel in pixels: about a tenth of the image size, and 23 for 224 pixels."""
    return 2 * int(size / 20) + 1
