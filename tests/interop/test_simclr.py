"""Check imported SimCLR encoders against TensorFlow's outputs and the names in the released checkpoints."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy

import numpy as np
import pytest
import torch
from torch import Tensor
from torchvision.transforms.v2 import functional as F

from harness.interop.conventions import DEEPMIND_CONVENTIONS, SIMCLR_CONVENTIONS, TORCH_CONVENTIONS, EncoderConventions
from harness.interop.infer_architecture import ArchitectureMismatchError, build_imported_encoder, match_resnet
from harness.interop.simclr import read_simclr_encoder, rename_to_torchvision
from harness.interop.tensorflow_checkpoint import TensorFlowCheckpoint, TensorFlowCheckpointError
from harness.models.resnet import ResNet
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from tests.support import GOLDEN_FOLDER

CHECKPOINTS = GOLDEN_FOLDER / "checkpoints"
TINY = "bottleneck-2-2x2-1x4-2x8-1x16"


def tiny(conventions: EncoderConventions) -> ResNet:
    """Return the encoder of the checkpoint simclr_tiny; `conventions` says how it pads and scales images."""
    encoder, width, state = match_resnet(read_simclr_encoder(TensorFlowCheckpoint(CHECKPOINTS / "simclr_tiny.ckpt-3")))
    assert (encoder, width) == (TINY, 1)
    net = build_imported_encoder(encoder, width, conventions).eval()
    net.load_state_dict(state)
    return net


def normalised(images: Tensor) -> Tensor:
    made: Tensor = F.normalize(images, IMAGENET_MEAN, IMAGENET_STD)
    return made


def test_a_checkpoint_gives_tensorflows_outputs() -> None:
    """Check that the imported encoder gives TensorFlow's output for the same images to 1e-4.

    The checkpoint and simclr_tiny_io.npz were made by TensorFlow 2.15 with tf.compat.v1.layers, for 48x48 images and
    random parameters of the batch norms. The order of layers, the padding and the range of pixels are those of SimCLR's
    resnet.py and data_util.py.
    """
    truth = np.load(CHECKPOINTS / "simclr_tiny_io.npz")
    images = normalised(torch.from_numpy(truth["inputs_nhwc_uint8"]).permute(0, 3, 1, 2) / 255)
    want = torch.from_numpy(truth["embedding"])
    with torch.no_grad():
        torch.testing.assert_close(tiny(SIMCLR_CONVENTIONS)(images), want, rtol=1e-4, atol=1e-4)
        for other in (
            TORCH_CONVENTIONS,
            DEEPMIND_CONVENTIONS,
            EncoderConventions("torch", "unit"),
            EncoderConventions("same", "unit"),
        ):
            assert (tiny(other)(images) - want).abs().max() > 0.1, f"{other} gives the same output"


def test_heads_and_momentum_variables_are_ignored() -> None:
    """Check that only the encoder is read from a SimCLR checkpoint, and not the heads or momentum variables."""
    checkpoint = TensorFlowCheckpoint(CHECKPOINTS / "simclr_tiny.ckpt-3")
    others = [name for name in checkpoint.entries if "head_" in name or name.endswith("Momentum")]
    assert len(others) > 10
    assert set(read_simclr_encoder(checkpoint)) == set(build_imported_encoder(TINY, 1).state_dict())


def names_and_shapes(depths: tuple[int, ...], width: int) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield names and shapes of a checkpoint's encoder in the order in which SimCLR's resnet.py creates them.

    The stem comes first, followed by the shortcut and the 1x1, 3x3 and 1x1 convolutions of each block.
    """
    made = [(7, 3, 64 * width)]
    inputs = 64 * width
    for i, depth in enumerate(depths):
        channels = 64 * 2**i * width
        for j in range(depth):
            made += [(1, inputs, 4 * channels)] if j == 0 else []
            made += [(1, inputs, channels), (3, channels, channels), (1, channels, 4 * channels)]
            inputs = 4 * channels
    for i, (side, ins, outs) in enumerate(made):
        number = f"_{i}" if i else ""
        yield f"base_model/conv2d{number}/kernel", (side, side, ins, outs)
        for name in ("beta", "gamma", "moving_mean", "moving_variance"):
            yield f"base_model/batch_normalization{number}/{name}", (outs,)


def zeros(depths: tuple[int, ...] = (3, 4, 6, 3), width: int = 1) -> dict[str, np.ndarray]:
    return {name: np.broadcast_to(np.float32(0), shape) for name, shape in names_and_shapes(depths, width)}


@pytest.mark.parametrize(
    ("encoder", "width", "depths"),
    [("resnet50", 1, (3, 4, 6, 3)), ("resnet50", 2, (3, 4, 6, 3)), ("resnet101", 1, (3, 4, 23, 3))],
)
def test_the_released_sizes_are_recognised(encoder: str, width: int, depths: tuple[int, ...]) -> None:
    """Check that all variables of released checkpoints are mapped to tensors, and that depth and width are inferred."""
    arrays = zeros(depths, width)
    tensors = rename_to_torchvision(arrays)
    assert len(tensors) == len(arrays)
    assert match_resnet(tensors)[:2] == (encoder, width)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"conv2d/kernel": None}, r"base_model/conv2d/kernel is missing"),
        ({"conv2d_17/kernel": None}, r"base_model/conv2d_17/kernel is missing"),
        ({"batch_normalization_52/moving_variance": None}, r"batch_normalization_52/moving_variance is missing"),
        ({"batch_normalization_53/gamma": (64,)}, r"batch_normalization_53/gamma belongs to none of its 53 convol"),
        ({"conv2d_3/bias": (64,)}, r"conv2d_3/bias belongs to none"),
        ({"conv2d_3/kernel": (64, 64)}, r"base_model/conv2d_3/kernel has shape \(64, 64\); a kernel is"),
        ({"conv2d_3/kernel": (5, 5, 64, 64)}, r"base_model/conv2d_3/kernel has shape \(5, 5, 64, 64\); a kernel is"),
        ({"conv2d_3/kernel": (1, 1, 64, 64)}, r"its kernel sizes are 7 1 1 1 1 1 3.*no selective kernels"),
    ],
)
def test_missing_and_unexpected_variables_are_named(changes: dict[str, tuple[int, ...] | None], message: str) -> None:
    """Check that the error for a missing or unexpected variable contains the variable's name in the file."""
    arrays = zeros()
    for name, shape in changes.items():
        arrays.pop(f"base_model/{name}", None)
        if shape is not None:
            arrays[f"base_model/{name}"] = np.zeros(shape, np.float32)
    with pytest.raises(ValueError, match=message):
        rename_to_torchvision(arrays)


def test_a_layer_of_the_wrong_width_is_named() -> None:
    """Check that the error for a layer of the wrong width names the layer, its shape and the required shape."""
    arrays = zeros() | {"base_model/conv2d_3/kernel": np.zeros((3, 3, 64, 32), np.float32)}
    with pytest.raises(
        ArchitectureMismatchError, match=r"layer1\.0\.conv2\.weight: found 32x64x3x3 .*width 1 needs 64x64x3x3"
    ):
        match_resnet(rename_to_torchvision(arrays))


def test_an_unrelated_checkpoint() -> None:
    """Check that an unrelated checkpoint gives a one-sentence error."""
    checkpoint = TensorFlowCheckpoint(CHECKPOINTS / "sharded.ckpt")
    with pytest.raises(
        TensorFlowCheckpointError, match=r"sharded\.ckpt\.index holds no ResNet of SimCLR's: base_model/conv2d/k"
    ):
        read_simclr_encoder(checkpoint)


@pytest.mark.parametrize("padding", ["torch", "same", "same_pool"])
def test_images_are_padded_with_black(padding: str) -> None:
    """Check that images in the unit range are padded with black, not with the mean colour."""
    plain, unit = (tiny(EncoderConventions(padding, inputs)) for inputs in ("normalised", "unit"))  # type: ignore[arg-type]
    images = torch.rand(2, 3, 40, 40, dtype=torch.float64)
    with torch.no_grad():
        want = plain.double()(images)
        torch.testing.assert_close(unit.double()(normalised(images)), want, rtol=1e-9, atol=1e-9)
        torch.testing.assert_close(deepcopy(unit)(normalised(images)), want, rtol=1e-9, atol=1e-9)
    assert set(unit.state_dict()) == set(plain.state_dict())


def test_only_the_max_pool_has_same_padding() -> None:
    """Check that SimCLR's convolutions are padded as in torch, and only its max-pool as in TensorFlow."""
    net = build_imported_encoder(TINY, 1, SIMCLR_CONVENTIONS)
    assert net.conv1.padding == (3, 3)
    x = torch.rand(1, 2, 8, 8)
    assert torch.equal(net.pool(x)[0, 0, -1, -1], x[0, 0, 6:, 6:].max())
    assert torch.equal(net.pool(x)[0, 0, 0, 0], x[0, 0, :3, :3].max())
