"""Merge the batch norms of a frozen ResNet into its convolutions, so that a pass reads and writes less memory."""

from __future__ import annotations

from collections.abc import Iterator

import torch
from torch import Tensor, nn

from harness.models.norm import BatchNorm, StandardisedConv2d, copy_network
from harness.models.resnet import ResNet


@torch.no_grad()
def fold_norms(encoder: ResNet) -> ResNet:
    """Return a copy that computes what the encoder computes in eval mode, apart from rounding, and cannot be trained.

    In eval mode, norm(conv(x)) = s * conv(x) + bias - s * mean, with s = weight / sqrt(variance + eps). This is one
    convolution with scaled weights and a bias. Group norm depends on the image and has to stay, but the weights in
    front of it are standardised once, and not in every pass.
    """
    folded = copy_network(encoder)
    for owner, convolution_name, norm_name in list(_find_normalised_convolutions(folded)):
        convolution, norm = owner.get_submodule(convolution_name), owner.get_submodule(norm_name)
        if isinstance(convolution, StandardisedConv2d):
            convolution.fix_weights()
        elif isinstance(convolution, nn.Conv2d) and isinstance(norm, BatchNorm):
            scale: Tensor = norm.weight.double() * torch.rsqrt(norm.running_var.double() + norm.eps)
            bias = norm.get_parameter("bias").double() - scale * norm.running_mean
            convolution.weight.copy_(convolution.weight * scale[:, None, None, None])
            convolution.bias = nn.Parameter(bias.to(convolution.weight.dtype))
            owner.add_module(norm_name, nn.Identity())
    return folded.eval().requires_grad_(False)


def _find_normalised_convolutions(encoder: ResNet) -> Iterator[tuple[nn.Module, str, str]]:
    """Yield the module that owns each convolution, with the names of the convolution and of the norm after it."""
    for owner in encoder.modules():
        children = dict(owner.named_children())
        # the stem and the blocks number their layers, and a shortcut is a sequence of the two
        for convolution, norm in (("conv1", "bn1"), ("conv2", "bn2"), ("conv3", "bn3"), ("0", "1")):
            if isinstance(children.get(convolution), nn.Conv2d):
                yield owner, convolution, norm
