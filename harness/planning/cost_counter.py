"""Count the FLOPs and memory of any encoder or dense prediction network, at any image size.

Networks are built on torch's meta device, which computes only the shapes of tensors.
"""

from contextlib import suppress

import torch

from harness.core.errors import ConfigError, UserError, first_line
from harness.core.text import escape_controls
from harness.evaluation.running import import_runner
from harness.models import pass_cost
from harness.models.encoder import Encoder
from harness.models.interop.backbones import build_backbone, check_arguments
from harness.models.interop.resnets import build_imported_encoder
from harness.models.norm import find_training_obstacle
from harness.models.resnet import ResNet
from harness.specs.base import EncoderSpec
from harness.specs.costs import DenseNetworkCost, EncoderCost
from harness.specs.encoders import find_backbone
from harness.tracking.records import RunsFolder


def count_encoder(store: RunsFolder, spec: EncoderSpec, size: int) -> EncoderCost:
    """Return the cost of an encoder for square images of `size` pixels; raise ConfigError if it cannot take them.

    An encoder that reads the values of its tensors cannot run on the meta device, and is counted on the CPU.
    """
    with suppress(Exception):  # third-party code may fail in any way; a real error is raised again on the CPU
        return _count_on_device(store, spec, size, "meta")
    try:
        return _count_on_device(store, spec, size, "cpu")
    except UserError:
        raise
    except Exception as error:
        reason = escape_controls(first_line(error))
        problem = f"the encoder {spec.architecture[0]} fails on images of {size} px ({reason})"
        remedy = (
            "choose another size with `--set evaluate.data.image_size=N`, or data.image_size for pretraining, "
            "or data.views.further.NAME.size for multi-crop views"
        )
        raise ConfigError(problem, remedy) from error


def _count_on_device(store: RunsFolder, spec: EncoderSpec, size: int, device: str) -> EncoderCost:
    with torch.device(device), torch.random.fork_rng(devices=[]):
        encoder = _build_encoder(store, spec, size)
        image_shape = (3, size, size)
        kept = pass_cost.count_activation_bytes(encoder, image_shape, device=device)
        recomputed = kept
        if isinstance(encoder, ResNet):
            recomputed = pass_cost.count_checkpointed_bytes(encoder, image_shape)
        parameters = pass_cost.count_parameters(encoder)
        obstacle = find_training_obstacle(encoder)
        if parameters and not kept:
            obstacle = "its forward pass computes no gradients, as under torch.no_grad"
        return EncoderCost(
            parameters=parameters,
            features=encoder.features,
            depth=pass_cost.count_depth(encoder),
            recomputed=round(recomputed / kept, 3) if kept else 1.0,
            multiply_adds={size: pass_cost.count_multiply_adds(encoder, (1, *image_shape), device)},
            kept_bytes={size: kept},
            map_bytes={size: pass_cost.count_largest_map_bytes(encoder, image_shape, device)},
            obstacle=obstacle,
        )


def count_dense_network(spec: EncoderSpec, task: str, height: int, width: int) -> DenseNetworkCost:
    """Return the cost of the network that a kind of evaluation builds around a ResNet."""
    runner = import_runner(task)
    with torch.device("meta"):
        cost: DenseNetworkCost = runner.count_network(_build_resnet(spec), height, width)
    return cost


def _build_encoder(store: RunsFolder, spec: EncoderSpec, size: int) -> Encoder:
    backbone = find_backbone(spec)
    if backbone is None or spec.has_feature_maps:
        return _build_resnet(spec)
    network = build_backbone(backbone, store)
    if backbone.timm_name or backbone.arguments:
        check_arguments(backbone, network, store, size)
    return network


def _build_resnet(spec: EncoderSpec) -> ResNet:
    """Build a ResNet with batch norm and torch's padding; the counts depend only on its name and width."""
    name, width, _ = spec.architecture
    return build_imported_encoder(name, width)
