"""The inputs on which our training step is compared with solo-learn's, and the summary of weights that is recorded.

A ResNet-18 is too large to store. So both sides generate the same inputs, and the record has a few numbers for each
tensor. numpy's RandomState gives the same numbers in every version.
"""

import math
from collections.abc import Mapping

import numpy as np
import torch
from torch import Tensor

from tests.support import GOLDEN_FOLDER

RECORD_FILE = GOLDEN_FOLDER / "solo_learn_steps.npz"
BATCH_SIZE, IMAGE_SIZE = 8, 6
EPOCHS, WARMUP_EPOCHS, STEPS_PER_EPOCH = 2, 1, 3
SAMPLED_VALUES = 16


def draw_views(step: int) -> tuple[Tensor, Tensor]:
    """Return noise in place of both views of a batch."""
    noise = np.random.RandomState(step).uniform(-2, 2, (2, BATCH_SIZE, 3, IMAGE_SIZE, IMAGE_SIZE))
    view1, view2 = torch.from_numpy(noise)
    return view1, view2


@torch.no_grad()
def overwrite_weights(parameters: Mapping[str, Tensor]) -> None:
    """Give parameters random values that depend only on their names and shapes; the target differs from the online."""
    generator = np.random.RandomState(0)
    for name in sorted(parameters):
        parameter = parameters[name]
        noise = torch.from_numpy(generator.uniform(-1, 1, parameter.shape))
        if parameter.ndim > 1:
            parameter.copy_(noise / math.sqrt(parameter[0].numel()))
        elif name.endswith("weight"):  # the scale of a batch norm
            parameter.copy_(1 + 0.1 * noise)
        else:
            parameter.copy_(0.1 * noise)


def summarise_weights(parameters: Mapping[str, Tensor]) -> np.ndarray:
    """Return a row for each parameter, in the order of their names: its norm, its sum, and evenly spaced values."""
    rows = []
    for name in sorted(parameters):
        values = parameters[name].detach().flatten().numpy()
        places = np.linspace(0, len(values) - 1, SAMPLED_VALUES).astype(int)
        rows.append([np.linalg.norm(values), values.sum(), *values[places]])
    return np.array(rows)
