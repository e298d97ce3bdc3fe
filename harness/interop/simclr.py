"""Read the encoders released with SimCLR's first version: ResNet-50 of widths 1, 2 and 4, as TensorFlow checkpoints."""

from __future__ import annotations

import re
from collections.abc import Mapping

import numpy as np
import torch
from torch import Tensor

from harness.interop.tensorflow_checkpoint import TensorFlowCheckpoint, TensorFlowCheckpointError

# This pattern matches the names of the encoder's tensors, but not those of the projection layers or the optimizer.
_ENCODER = re.compile(r"base_model/(conv2d|batch_normalization)(_\d+)?/\w+")
_NORM = {"gamma": "weight", "beta": "bias", "moving_mean": "running_mean", "moving_variance": "running_var"}
# the kernel sizes of all convolutions of a ResNet with bottleneck blocks, in order of creation
_KERNELS = re.compile(r"7(1131(131)*)+")


def read_simclr_encoder(checkpoint: TensorFlowCheckpoint) -> dict[str, Tensor]:
    """Return the encoder of a checkpoint, without the layers that follow it."""
    try:
        return rename_to_torchvision({n: checkpoint.tensor(n) for n in checkpoint.entries if _ENCODER.fullmatch(n)})
    except ValueError as error:
        raise TensorFlowCheckpointError(f"{checkpoint.index} holds no ResNet of SimCLR's: {error}") from None


def rename_to_torchvision(arrays: Mapping[str, np.ndarray]) -> dict[str, Tensor]:
    """Return an encoder's tensors, with torchvision's names.

    TensorFlow numbers the convolutions in the order in which they were created, and the batch norms in the same way.
    """
    layers = _layer_names(_kernel_sizes(arrays))
    tensors: dict[str, Tensor] = {}
    rest = set(arrays)
    for i, (conv, norm) in enumerate(layers):
        number = f"_{i}" if i else ""
        theirs = {f"base_model/conv2d{number}/kernel": f"{conv}.weight"}
        theirs |= {f"base_model/batch_normalization{number}/{k}": f"{norm}.{name}" for k, name in _NORM.items()}
        for name, ours in theirs.items():
            if name not in arrays:
                raise ValueError(f"{name} is missing")
            tensors[ours] = torch.from_numpy(arrays[name].astype(np.float32))
            rest.discard(name)
        # convert the order of dimensions from height, width, input, output to output, input, height, width
        tensors[f"{conv}.weight"] = tensors[f"{conv}.weight"].permute(3, 2, 0, 1)
    if rest:
        raise ValueError(f"{min(rest)} belongs to none of its {len(layers)} convolutions")
    return tensors


def _kernel_sizes(arrays: Mapping[str, np.ndarray]) -> str:
    """Return the kernel sizes of all convolutions as a text with one digit for each."""
    sides = ""
    for i in range(max(1, sum(name.endswith("/kernel") for name in arrays))):
        name = f"base_model/conv2d_{i}/kernel" if i else "base_model/conv2d/kernel"
        if name not in arrays:
            raise ValueError(f"{name} is missing")
        shape = arrays[name].shape
        if len(shape) != 4 or shape[0] not in (1, 3, 7):
            raise ValueError(f"{name} has shape {shape}; a kernel is N x N x inputs x outputs, with N = 1, 3 or 7")
        sides += str(shape[0])
    return sides


def _layer_names(sides: str) -> list[tuple[str, str]]:
    """Return torchvision's names for each convolution and its batch norm, in the order in which they were created.

    If a block has a convolution in its shortcut, this convolution was created first.
    """
    if _KERNELS.fullmatch(sides) is None:
        wanted = "a 7 and then 1 1 3 1 or 1 3 1 for each block (no selective kernels)"
        raise ValueError(f"its kernel sizes are {' '.join(sides)}, not {wanted}")
    layers = [("conv1", "bn1")]
    stage = block = 0
    for kernels in re.findall("1131|131", sides[1:]):
        stage, block = (stage + 1, 0) if kernels == "1131" else (stage, block + 1)
        prefix = f"layer{stage}.{block}"
        if block == 0:
            layers.append((f"{prefix}.downsample.0", f"{prefix}.downsample.1"))
        layers += [(f"{prefix}.conv{i}", f"{prefix}.bn{i}") for i in (1, 2, 3)]
    return layers
