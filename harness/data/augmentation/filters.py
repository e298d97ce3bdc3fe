"""Define the filters that the operations in torch and their compiled versions share."""

from harness.specs.style import PAPER_STYLE, ViewStyle

# whether a filter for resizing is bicubic (otherwise it is bilinear), and whether it antialiases
ResizeFilter = tuple[bool, bool]

LUMA_WEIGHTS = (0.2989, 0.587, 0.114)
BICUBIC_A = -0.5
# The resizing kernel is tabulated at this many positions between two pixels, as in TensorFlow, which the paper used.
BICUBIC_TABLE_STEPS = 1024


def choose_resize_filter(style: ViewStyle) -> ResizeFilter | None:
    """Return the filter with which a style resizes crops; None for the paper's resizing, which has its own code."""
    if style == PAPER_STYLE:
        return None
    return style.interpolation == "bicubic", style.is_torchvision


def blur_kernel_width(size: int) -> int:
    """Return the width of the blur kernel in pixels: about a tenth of the image size, and 23 for 224 pixels."""
    return 2 * int(size / 20) + 1
