"""Compute what it costs to pass images through a network: multiply-adds, and memory for activations."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn
from torch.autograd.graph import saved_tensors_hooks

from harness.models.resnet import ResNet


def count_multiply_adds(module: nn.Module, input_shape: tuple[int, ...]) -> int:
    """Return the multiply-adds of all convolutions and linear layers in one forward pass in evaluation mode.

    The forward pass runs on torch's meta device, which computes only the shapes of tensors, so it is fast for any size
    of image. `input_shape` includes the batch size.
    """
    shadow = copy.deepcopy(module).to("meta").eval()
    total = 0

    def count(layer: nn.Module, inputs: tuple[Tensor, ...], output: Tensor) -> None:
        nonlocal total
        # A convolution needs, for each output value, one multiply-add for each weight of the output channel. A
        # transposed convolution needs, for each input value, one multiply-add for each weight of the input channel.
        values = inputs[0] if isinstance(layer, nn.ConvTranspose2d) else output
        total += values.numel() * layer.get_parameter("weight")[0].numel()

    for layer in shadow.modules():
        if isinstance(layer, nn.Conv2d | nn.ConvTranspose2d | nn.Linear):
            layer.register_forward_hook(count)
    with torch.no_grad():
        shadow(torch.empty(input_shape, device="meta"))
    return total


def count_recomputation_bytes(encoder: ResNet, image_shape: tuple[int, ...]) -> int:
    """Return the peak memory for the activations of an image, in bytes, if the backward pass recomputes each block.

    The result is the size of the inputs of all blocks, plus the largest memory that is needed inside a block. Only the
    shapes of tensors are computed, on torch's meta device.
    """
    shadow, inputs = copy.deepcopy(encoder).to("meta").eval(), 0
    insides = [count_activation_bytes(shadow, image_shape, lambda network, images: network.maps(images, []))]
    with torch.no_grad():
        x = shadow.maps(torch.empty((1, *image_shape), device="meta"), [])
        for stage in shadow.stages:
            for block in shadow.get_submodule(stage).children():
                inputs += 4 * x.numel()
                insides.append(count_activation_bytes(block, tuple(x.shape[1:])))
                x = block(x)
    return inputs + max(insides)


def _whole(network: Any, images: Tensor) -> object:
    return network(images)


def count_activation_bytes(
    module: nn.Module, image_shape: tuple[int, ...], forward: Callable[[Any, Tensor], object] = _whole
) -> int:
    """Return the memory in bytes that training keeps for each image until the backward pass, in float32.

    The memory of parameters is not included. The result is the memory for three images minus the memory for two, which
    leaves out tensors whose size does not depend on the number of images.
    """
    shadow = copy.deepcopy(module).to("meta").train()
    parameters = {tensor.untyped_storage()._cdata for tensor in (*shadow.parameters(), *shadow.buffers())}
    totals = []
    for images in (2, 3):  # batch norm needs at least two images
        storages: dict[int, torch.UntypedStorage] = {}

        def note(tensor: Tensor, storages: dict[int, torch.UntypedStorage] = storages) -> Tensor:
            storage = tensor.untyped_storage()
            storages[storage._cdata] = storage  # keep a reference to the memory, so that its address is not used again
            return tensor

        with torch.enable_grad(), saved_tensors_hooks(note, lambda tensor: tensor):
            forward(shadow, torch.empty((images, *image_shape), device="meta"))
        totals.append(sum(storage.nbytes() for at, storage in storages.items() if at not in parameters))
    return totals[1] - totals[0]
