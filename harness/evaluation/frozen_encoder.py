"""Compute features with a frozen encoder as fast as its device allows."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

import torch
from torch import Tensor, nn

from harness.core.devices import is_accelerator
from harness.models.encoder import Encoder
from harness.models.norm import BatchNorm, StandardisedConv2d, copy_network
from harness.models.resnet import ResNet
from harness.specs.base import Precision
from harness.training.compilation import compile_blocks
from harness.training.precision import forward_in_precision, keep_freed_memory

# The pixels that each thread of a CPU gets in one pass through a ResNet. With more, the activations no longer fit into
# the cache; with fewer, the time goes into reading the weights.
PASS_PIXELS = 4 * 224 * 224
# The pixels for each thread in a batch, which takes only seconds, because progress is reported after it. Other encoders
# get so many in one pass: the matrix products of a ViT are slower with fewer.
BATCH_PIXELS = 16 * 224 * 224
LARGEST_BATCH = 256


class FrozenEncoder(Encoder):
    """An encoder that computes in a given precision without gradients, and on a CPU divides batches into passes."""

    def __init__(self, network: Encoder, precision: Precision) -> None:
        super().__init__()
        self.network = network
        self.features = network.features
        self._precision = precision
        self.eval()

    @torch.no_grad()
    def forward(self, x: Tensor) -> Tensor:
        """Return the features of any number of images on the encoder's device, in the dtype of the images."""
        with float32_inference() if self._precision == "float32" else nullcontext():
            if is_accelerator(x.device):
                return forward_in_precision(self.network, x, self._precision)
            passes = x.split(_images_per_pass(self.network, x.shape[2] * x.shape[3]))
            return torch.cat([forward_in_precision(self.network, part, self._precision) for part in passes])


def prepare_for_inference(
    encoder: Encoder,
    device: torch.device,
    precision: Precision = "float32",
    compiles: bool = False,
) -> FrozenEncoder:
    """Move an encoder to the device in eval mode, and return its fastest form there; its weights do not change.

    Args:
        encoder: The encoder. One that this function has returned is returned as it is.
        device: The device on which the images will be.
        precision: The precision in which the features are computed.
        compiles: Whether to compile the encoder.

    """
    if isinstance(encoder, FrozenEncoder):
        return encoder
    network = encoder.to(device).eval()
    if not is_accelerator(device):
        keep_freed_memory()
        if isinstance(network, ResNet):  # on a GPU, the compiler merges the norms with their neighbours
            network = fold_norms(network)
    if compiles:
        compile_blocks(network)
    return FrozenEncoder(network, precision)


def _images_per_pass(network: Encoder, pixels: int) -> int:
    """Return how many images with this number of pixels a CPU passes through a network together."""
    return _images_with(PASS_PIXELS if isinstance(network, ResNet) else BATCH_PIXELS, pixels)


def _images_with(thread_pixels: int, image_pixels: int) -> int:
    return max(1, thread_pixels * torch.get_num_threads() // image_pixels)


def images_per_batch(size: int, device: torch.device) -> int:
    """Return how many images of this height and width to read together for a network that is not being trained."""
    if is_accelerator(device):
        return LARGEST_BATCH
    return min(LARGEST_BATCH, _images_with(BATCH_PIXELS, size * size))


@contextmanager
def float32_inference() -> Iterator[None]:
    """Inside a `with` block, compute in full single precision and deterministically, also on a GPU.

    The precision matters: if the regularisation is as weak as 1e-6, classifiers also use components of the features
    that are smaller than the rounding errors of bfloat16.
    """
    with torch.no_grad(), torch.backends.cudnn.flags(enabled=True, deterministic=True, allow_tf32=False):
        yield


@torch.no_grad()
def fold_norms(encoder: ResNet) -> ResNet:
    """Return a copy that computes what the encoder computes in eval mode, apart from rounding, and cannot be trained.

    In eval mode, norm(conv(x)) = s * conv(x) + bias - s * mean, with s = weight / sqrt(variance + eps). This is one
    convolution with scaled weights and a bias. Group norm depends on the image and has to stay, but the weights in
    front of it are standardised once, and not in every pass.
    """
    folded = copy_network(encoder)
    for owner, convolution_name, norm_name in list(_find_normalised_convolutions(folded)):
        convolution = owner.get_submodule(convolution_name)
        norm = owner.get_submodule(norm_name)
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
