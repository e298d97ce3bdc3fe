"""Compare the compiled forms of a ResNet's first convolution and max-pool with torch's functions."""

from collections.abc import Callable
from functools import partial
from unittest import mock

import pytest
import torch
from torch import Tensor
from torch.nn import functional as F

from harness.models.interop.resnets import DEEPMIND_CONVENTIONS, SIMCLR_CONVENTIONS, EncoderConventions
from harness.models.resnet import ResNet
from harness.models.stem import MaxPool, convolve_patches

SIDES = [(16, 16), (12, 20), (15, 16), (16, 9), (2, 2), (1, 1)]
as_compiled = partial(mock.patch, "torch.compiler.is_compiling", return_value=True)


def draw(*shape: int) -> Tensor:
    return torch.randn(shape, dtype=torch.float64, generator=torch.Generator().manual_seed(0))


def compute_with_gradients(function: Callable[..., Tensor], *inputs: Tensor) -> list[Tensor]:
    leaves = [tensor.clone().requires_grad_() for tensor in inputs]
    output = function(*leaves)
    return [output, *torch.autograd.grad(output, leaves, draw(*output.shape))]


@pytest.mark.parametrize("sides", SIDES)
def test_the_convolution_of_patches_equals_torchs(sides: tuple[int, int]) -> None:
    inputs = draw(2, 3, *sides), draw(5, 3, 7, 7)
    expected = compute_with_gradients(partial(F.conv2d, stride=2, padding=3), *inputs)
    torch.testing.assert_close(compute_with_gradients(convolve_patches, *inputs), expected, rtol=0, atol=1e-12)


@pytest.mark.parametrize("sides", SIDES)
@pytest.mark.parametrize("has_ties", [False, True])
def test_the_compiled_max_pool_equals_torchs(sides: tuple[int, int], has_ties: bool) -> None:
    maps = draw(2, 4, *sides).round() if has_ties else draw(2, 4, *sides)
    expected = compute_with_gradients(torch.nn.MaxPool2d(3, 2, 1), maps)
    with as_compiled():
        found = compute_with_gradients(MaxPool(3, 2, 1), maps)
    torch.testing.assert_close(found, expected, rtol=0, atol=1e-12)


@pytest.mark.parametrize(
    "conventions", [EncoderConventions(), DEEPMIND_CONVENTIONS, SIMCLR_CONVENTIONS, EncoderConventions("wide_stem")]
)
def test_a_compiled_stem_keeps_the_padding_of_an_imported_encoder(conventions: EncoderConventions) -> None:
    encoder = ResNet("resnet18").double().eval()
    conventions.apply_to(encoder)
    images = draw(2, 3, 16, 16)
    expected = encoder.maps(images, stages=[])
    with as_compiled():
        found = encoder.maps(images, stages=[])
    torch.testing.assert_close(found, expected, rtol=0, atol=1e-12)
