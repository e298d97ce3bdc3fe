"""Compute what it costs to pass images through a network: multiply-adds, and memory for activations."""

import copy
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn
from torch.autograd.graph import saved_tensors_hooks
from torch.nn import functional as F
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.overrides import TorchFunctionMode
from torch.utils.flop_counter import FlopCounterMode

from harness.models.resnet import ResNet
from harness.specs.costs import DenseNetworkCost


def count_multiply_adds(module: nn.Module, input_shape: tuple[int, ...], device: str = "meta") -> int:
    """Return the multiply-adds of all convolutions, matrix products and attention in a forward pass in evaluation mode.

    torch's meta device computes only the shapes of tensors, so it is fast for any size of image. `input_shape` includes
    the batch size.
    """
    shadow = copy.deepcopy(module).to(device).eval().requires_grad_(False)
    # torch's counter does not know the kernel of attention for CPUs, but sees the products of which attention consists
    with torch.no_grad(), sdpa_kernel(SDPBackend.MATH), FlopCounterMode(display=False) as counter:
        shadow(torch.zeros(input_shape, device=device))
    return int(counter.get_total_flops()) // 2


def count_parameters(module: nn.Module) -> int:
    return sum(parameter.numel() for parameter in module.parameters())


def count_dense_network(network: nn.Module, height: int, width: int) -> DenseNetworkCost:
    """Return the cost of a network that predicts something for every pixel."""
    forward = count_multiply_adds(network, (1, 3, height, width))
    return DenseNetworkCost(parameters=count_parameters(network), multiply_adds={f"{height}x{width}": forward})


def count_depth(module: nn.Module) -> int:
    """Return the number of convolutions and linear layers outside of shortcuts, plus one for a classifier."""
    depth = 1
    for name, layer in module.named_modules():
        if isinstance(layer, nn.Conv2d | nn.Linear) and "downsample" not in name.split("."):
            depth += 1
    return depth


def count_largest_map_bytes(module: nn.Module, image_shape: tuple[int, ...], device: str = "meta") -> int:
    """Return the bytes of the largest tensor that a layer returns for one image, in float32."""
    shadow = copy.deepcopy(module).to(device).eval()
    sizes = [0]

    def note(_layer: nn.Module, _inputs: object, output: object) -> None:
        if isinstance(output, Tensor):
            sizes.append(4 * output.numel())

    for layer in shadow.modules():
        layer.register_forward_hook(note)
    with torch.no_grad():
        shadow(torch.zeros((1, *image_shape), device=device))
    return max(sizes)


def count_checkpointed_bytes(encoder: ResNet, image_shape: tuple[int, ...]) -> int:
    """Return the peak memory for the activations of an image, in bytes, if the backward pass recomputes each block.

    The result is the size of the inputs of all blocks, plus the largest memory that is needed inside a block. Only the
    shapes of tensors are computed, on torch's meta device.
    """
    shadow = copy.deepcopy(encoder).to("meta").eval()
    inputs = 0
    insides = [count_activation_bytes(shadow, image_shape, lambda network, images: network.maps(images, []))]
    with torch.no_grad():
        x = shadow.maps(torch.empty((1, *image_shape), device="meta"), [])
        for stage in shadow.stages:
            for block in shadow.get_submodule(stage).children():
                inputs += 4 * x.numel()
                insides.append(count_activation_bytes(block, tuple(x.shape[1:])))
                x = block(x)
    return inputs + max(insides)


class _KeptByAttention(torch.autograd.Function):
    """Keeps for the backward pass what a GPU's kernel for attention keeps: its inputs and its output."""

    @staticmethod
    def forward(ctx: Any, query: Tensor, key: Tensor, value: Tensor) -> Tensor:
        # the kernel stores the heads of a token side by side, so that joining the heads needs no copy
        output = query.new_zeros(*query.shape[:-3], query.shape[-2], query.shape[-3], value.shape[-1]).transpose(-2, -3)
        ctx.save_for_backward(query, key, value, output)
        return output


class _FusedAttention(TorchFunctionMode):
    """Leaves out the matrix of all pairs of tokens, which attention keeps on the meta device but not on a GPU."""

    def __torch_function__(self, function: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if function is F.scaled_dot_product_attention and len(args) >= 3 and args[0].ndim > 2:
            return _KeptByAttention.apply(*args[:3])
        return function(*args, **(kwargs or {}))


def _run_whole(network: Any, images: Tensor) -> object:
    return network(images)


def count_activation_bytes(
    module: nn.Module,
    image_shape: tuple[int, ...],
    forward: Callable[[Any, Tensor], object] = _run_whole,
    device: str = "meta",
) -> int:
    """Return the memory in bytes that training keeps for each image until the backward pass, in float32.

    The memory of parameters is not included. The result is the memory for three images minus the memory for two, which
    leaves out tensors whose size does not depend on the number of images. Batch norm needs at least two.
    """
    shadow = copy.deepcopy(module).to(device).train()
    for parameter in shadow.parameters():  # fine-tuning also trains frozen ones
        parameter.requires_grad_(parameter.is_floating_point())
    for_two = _count_saved_bytes(shadow, forward, torch.zeros((2, *image_shape), device=device))
    for_three = _count_saved_bytes(shadow, forward, torch.zeros((3, *image_shape), device=device))
    return for_three - for_two


def _count_saved_bytes(module: nn.Module, forward: Callable[[Any, Tensor], object], images: Tensor) -> int:
    """Return the bytes that a forward pass saves for the backward pass, apart from parameters and buffers."""
    storages: dict[int, torch.UntypedStorage] = {}

    def note(tensor: Tensor) -> Tensor:
        storage = tensor.untyped_storage()
        storages[storage._cdata] = storage  # keep a reference to the memory, so that its address is not used again
        return tensor

    parameters = {tensor.untyped_storage()._cdata for tensor in (*module.parameters(), *module.buffers())}
    with torch.enable_grad(), _FusedAttention(), saved_tensors_hooks(note, lambda tensor: tensor):
        forward(module, images)
    return sum(storage.nbytes() for address, storage in storages.items() if address not in parameters)
