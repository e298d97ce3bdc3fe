"""Count the operations and the memory of any encoder, and of the networks of the dense tasks, at any image size.

Networks are built on torch's meta device, which computes only the shapes of tensors. An encoder is named by its
`EncoderSpec.cost_name`.
"""

from __future__ import annotations

import json
import math
from contextlib import suppress

import torch
from torch import Tensor, nn

from harness.core.errors import ConfigError, UserError, first_line
from harness.core.from_dict import from_dict
from harness.core.text import escape_controls
from harness.evaluation.depth import decoder_filters
from harness.execution.encoders import build_encoder
from harness.models import pass_cost
from harness.models.encoder import Encoder
from harness.models.faster_rcnn import ROI_POOL_SIDE, FasterRCNN
from harness.models.interop.backbones import build_backbone, check_arguments
from harness.models.interop.resnets import build_imported_encoder
from harness.models.norm import find_training_obstacle
from harness.models.pixel_networks import FCN, DepthNetwork
from harness.models.resnet import ResNet
from harness.specs.costs import DenseNetworkCost, EncoderCost
from harness.specs.encoders import Backbone
from harness.specs.run_key import to_json_value
from harness.tracking.records import RunsFolder, read_spec

VOC_CLASSES = 20  # without the background; other numbers of classes hardly change the cost
SETTINGS_START = ' {"'  # in the name of a backbone that is followed by its settings in JSON


def count_encoder(runs: RunsFolder, name: str, size: int) -> EncoderCost:
    """Return the cost of an encoder for square images of `size` pixels; raise ConfigError if it cannot take them.

    An encoder that reads the values of its tensors cannot run on the meta device, and is counted on the CPU.
    """
    with suppress(Exception):  # foreign code may fail in any way; a true fault is raised again on the CPU
        return _count_on_device(runs, name, size, "meta")
    try:
        return _count_on_device(runs, name, size, "cpu")
    except UserError:
        raise
    except Exception as error:
        reason = escape_controls(first_line(error))
        shown = name.partition(SETTINGS_START)[0]
        problem = f"the encoder {shown} cannot be computed for images of {size} px ({reason})"
        remedy = (
            "choose another size with `--set evaluate.data.image_size=N`, or data.image_size for a pretraining, "
            "or data.views.further.NAME.size for its small views"
        )
        raise ConfigError(problem, remedy) from error


def _count_on_device(runs: RunsFolder, name: str, size: int, device: str) -> EncoderCost:
    with torch.device(device), torch.random.fork_rng(devices=[]):
        encoder = _build_named_encoder(runs, name, size)
        image_shape = (3, size, size)
        kept = pass_cost.count_activation_bytes(encoder, image_shape, device=device)
        recomputed = kept
        if isinstance(encoder, ResNet):
            recomputed = pass_cost.count_checkpointed_bytes(encoder, image_shape)
        return EncoderCost(
            parameters=_count_parameters(encoder),
            features=encoder.features,
            depth=pass_cost.count_depth(encoder),
            recomputed=round(recomputed / kept, 3) if kept else 1.0,
            multiply_adds={size: pass_cost.count_multiply_adds(encoder, (1, *image_shape), device)},
            kept_bytes={size: kept},
            map_bytes={size: pass_cost.count_largest_map_bytes(encoder, image_shape, device)},
            obstacle=find_training_obstacle(encoder),
        )


def count_dense_network(runs: RunsFolder, name: str, task: str, height: int, width: int) -> DenseNetworkCost:
    """Return the cost of the network for `segmentation`, `depth` or `detection` that contains a ResNet."""
    size = f"{height}x{width}"
    region = 0
    with torch.device("meta"):
        encoder = _build_named_encoder(runs, name, height)
        assert isinstance(encoder, ResNet), "tables refuse dense tasks for encoders without feature maps"
        network: nn.Module
        if task == "segmentation":
            network = FCN(encoder, 1 + VOC_CLASSES)
        elif task == "depth":
            network = DepthNetwork(encoder, decoder_filters(encoder))
        else:
            detector = FasterRCNN(encoder, VOC_CLASSES)
            network = _WholeImagePass(detector)
            # the detector pads its images to a multiple of the stride
            height = math.ceil(height / encoder.stride) * encoder.stride
            width = math.ceil(width / encoder.stride) * encoder.stride
            channels = encoder.get_parameter(f"{encoder.stages[-1]}.0.conv1.weight").shape[1]
            region = pass_cost.count_multiply_adds(_RegionPass(detector), (1, channels, ROI_POOL_SIDE, ROI_POOL_SIDE))
    forward = pass_cost.count_multiply_adds(network, (1, 3, height, width))
    return DenseNetworkCost(parameters=_count_parameters(network), multiply_adds={size: forward}, region=region)


def _build_named_encoder(runs: RunsFolder, name: str, size: int) -> Encoder:
    """Build a ResNet from its name and width, a backbone from the JSON in its name, or an import from its key."""
    if SETTINGS_START in name:
        settings = json.loads(name[name.index(SETTINGS_START) :])
        if imported := settings.get("imported"):
            _check_import_exists(runs, imported, name)
            settings["imported"] = to_json_value(read_spec(runs, imported))
        backbone = from_dict(Backbone, settings)
        network = build_backbone(backbone, runs)
        check_arguments(backbone, network, runs, size)
        return network
    if "@" in name:
        key = name.rpartition("@")[2]
        _check_import_exists(runs, key, name)
        return build_encoder(runs, key)
    encoder, _, width = name.rpartition("_x")
    return build_imported_encoder(encoder, int(width))


def _check_import_exists(runs: RunsFolder, key: str, name: str) -> None:
    if not runs.run_folder(key).is_dir():
        raise ConfigError(f"the imported encoder {name} is not in {runs.path}", "import it again with `harness import`")


def _count_parameters(network: nn.Module) -> int:
    return sum(parameter.numel() for parameter in network.parameters())


class _WholeImagePass(nn.Module):
    """The part of a detector that processes the whole image, before any region."""

    def __init__(self, detector: FasterRCNN) -> None:
        super().__init__()
        self.detector = detector

    def forward(self, x: Tensor) -> object:
        encoder = self.detector.encoder
        return self.detector.proposals.head([encoder.maps(x, encoder.stages[:-1])])


class _RegionPass(_WholeImagePass):
    """The part of a detector that processes the features of one region."""

    def forward(self, x: Tensor) -> object:
        return self.detector.regions.box_predictor(self.detector.regions.box_head(x))
