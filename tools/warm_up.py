"""Compile what every worker needs on its first use: the byte code of torch, and numba's kernels for the views.

`make` starts this beside its first command, whose driver leaves a core idle while it prepares the data and starts Ray.
Otherwise each worker would compile the same, and only after that. No result depends on it.
"""

import numpy as np
import torch

from harness.data.augmentation.augment import make_views
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.random_params import centre_crop_params

SIZE = 16


def compile_ahead() -> None:
    torch.optim.SGD([torch.zeros(1)])  # the first optimizer imports as many files as torch itself
    sides = np.array([SIZE])
    params = centre_crop_params(sides, sides)
    crops = crop_and_resize(torch.zeros((1, SIZE, SIZE, 3), dtype=torch.uint8), params, SIZE)
    make_views(crops, params, mean=(0.0, 0.0, 0.0), std=(1.0, 1.0, 1.0))


if __name__ == "__main__":
    compile_ahead()
