"""Faster R-CNN (Ren et al. 2015) of the type R50-C4, as in BYOL's Appendix D.5, built from parts of torchvision."""

from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torchvision.models.detection.anchor_utils import AnchorGenerator
from torchvision.models.detection.faster_rcnn import FastRCNNPredictor
from torchvision.models.detection.image_list import ImageList
from torchvision.models.detection.roi_heads import RoIHeads
from torchvision.models.detection.rpn import RegionProposalNetwork, RPNHead
from torchvision.models.detection.transform import resize_boxes
from torchvision.ops import roi_align

from harness.models.norm import find_batch_norms
from harness.models.resnet import ResNet

# side lengths in pixels of the square boxes ("anchors") from which the search for objects starts
ANCHOR_SIDES = (32, 64, 128, 256, 512)
# the ratios between the height and the width of an anchor
ANCHOR_RATIOS = (0.5, 1.0, 2.0)
# number of rows and columns of features that describe a region; the encoder's last stage halves both numbers
ROI_POOL_SIDE = 14
# number of regions per image on which the classification of regions is trained
REGIONS_PER_IMAGE = 512
# largest number of detections in an image
MAX_DETECTIONS = 100


class Detections(NamedTuple):
    """The objects detected in an image, beginning with the highest score.

    Attributes:
        boxes: Left, top, right and bottom in pixels of the image, (n, 4); a box does not include its right and bottom
            edge.
        scores: How certain the detector is of the class of each box, from 0 to 1, (n,).
        classes: The class of each box, counted from 0, (n,).

    """

    boxes: Tensor
    scores: Tensor
    classes: Tensor


class FasterRCNN(nn.Module):
    """Proposes regions that may show an object, from the encoder's second-last stage, and classifies each region.

    The last stage of the encoder processes 14 x 14 positions of each region. The averaged output of the last stage
    gives the class of the region and a correction of its box. A batch has few images, so the encoder's batch norms
    keep the running statistics of pretraining even in training. The scales and offsets of the encoder's batch norms are
    trained.

    Args:
        encoder: The encoder, which is not copied, so its weights change in training.
        classes: Number of classes, without the background.
        frozen: Whether the encoder's weights stay unchanged, except in its last stage.
        anchors: Side lengths of the square anchors in pixels, which should be in proportion to the size of the images.
        sampled: Number of regions per image with which the last stage is trained.

    """

    def __init__(
        self,
        encoder: ResNet,
        classes: int,
        *,
        frozen: bool = False,
        anchors: Sequence[int] = ANCHOR_SIDES,
        sampled: int = REGIONS_PER_IMAGE,
    ) -> None:
        super().__init__()
        self.encoder = encoder
        *self._trunk, self._last = encoder.stages
        channels = encoder.get_parameter(f"{self._last}.0.conv1.weight").shape[1]
        if frozen:
            encoder.requires_grad_(False)
            encoder.get_submodule(self._last).requires_grad_(True)
        grid = AnchorGenerator((tuple(anchors),), (ANCHOR_RATIOS,))
        self.proposals = RegionProposalNetwork(
            grid,
            RPNHead(channels, len(anchors) * len(ANCHOR_RATIOS)),
            fg_iou_thresh=0.7,
            bg_iou_thresh=0.3,
            batch_size_per_image=256,
            positive_fraction=0.5,
            # numbers of proposals before and after non-maximum suppression, as in Detectron2's R50-C4
            pre_nms_top_n={"training": 12_000, "testing": 6_000},
            post_nms_top_n={"training": 2_000, "testing": 1_000},
            nms_thresh=0.7,
        )
        self.regions = RoIHeads(
            self._pool,
            self._box_head,
            FastRCNNPredictor(encoder.features, 1 + classes),  # class 0 stands for the background
            fg_iou_thresh=0.5,
            bg_iou_thresh=0.5,
            batch_size_per_image=sampled,
            positive_fraction=0.25,
            bbox_reg_weights=None,  # None selects torchvision's default weights for box corrections: 10, 10, 5 and 5
            score_thresh=0.05,
            nms_thresh=0.5,
            detections_per_img=MAX_DETECTIONS,
        )

    def train(self, mode: bool = True) -> FasterRCNN:
        """Set the mode of all modules except the encoder's batch norms, which stay in evaluation mode."""
        super().train(mode)
        for norm in find_batch_norms(self.encoder):
            norm.eval()
        return self

    def losses(self, image: Tensor, longest: int, boxes: Tensor, classes: Tensor) -> dict[str, Tensor]:
        """Return the four losses whose sum is minimised: for the classes and boxes of the proposals and of the regions.

        The anchors and regions for training are chosen with torch's global random numbers.

        Args:
            image: An image (3, H, W).
            longest: Length in pixels to which the longest edge of the image is resized.
            boxes: Boxes (n, 4), in pixels of the original image.
            classes: Classes (n,), counted from 0.

        """
        assert self.training, "losses can be computed in train mode only"
        batch, maps = self._encode(image, longest)
        resized_boxes = resize_boxes(boxes.float(), image.shape[-2:], batch.image_sizes[0])
        targets = [{"boxes": resized_boxes, "labels": 1 + classes.long()}]
        proposals, proposal_losses = self.proposals(batch, maps, targets)
        _, region_losses = self.regions(maps, proposals, batch.image_sizes, targets)
        return proposal_losses | region_losses

    @torch.no_grad()
    def detections(self, image: Tensor, longest: int) -> Detections:
        """Detect objects in an image (3, H, W), after resizing its longest edge to `longest` pixels.

        The boxes are in pixels of the image before resizing.
        """
        assert not self.training, "detections can be computed in evaluation mode only"
        batch, maps = self._encode(image, longest)
        proposals, _ = self.proposals(batch, maps)
        (detected,), _ = self.regions(maps, proposals, batch.image_sizes)
        boxes = resize_boxes(detected["boxes"], batch.image_sizes[0], image.shape[-2:])
        return Detections(boxes, detected["scores"], detected["labels"] - 1)

    def _encode(self, image: Tensor, longest: int) -> tuple[ImageList, dict[str, Tensor]]:
        """Return a batch of the resized and padded image, and the output of the encoder's second-last stage."""
        resized = _resize_image(image, longest)
        height, width = resized.shape[-2:]
        stride = self.encoder.stride
        padded = F.pad(resized, (0, -width % stride, 0, -height % stride))  # to multiples of the stride
        batch = ImageList(torch.stack([padded]), [(height, width)])
        return batch, {"0": self.encoder.maps(batch.tensors, self._trunk)}

    def _pool(self, maps: dict[str, Tensor], proposals: list[Tensor], _sizes: list[tuple[int, int]]) -> Tensor:
        """Return the features of each region.

        torchvision's own module for pooling regions is not used, because it computes a wrong stride for small images.
        """
        return roi_align(maps["0"], proposals, ROI_POOL_SIDE, spatial_scale=2 / self.encoder.stride)

    def _box_head(self, regions: Tensor) -> Tensor:
        """Return the average output of the encoder's last stage for each region: (regions, features)."""
        y: Tensor = self.encoder.get_submodule(self._last)(regions)
        return y.mean((2, 3))


def _resize_image(image: Tensor, longest: int) -> Tensor:
    """Resize an image bilinearly so that its longest edge has `longest` pixels, and keep its aspect ratio."""
    height, width = image.shape[-2:]
    edge = max(height, width)
    size = (max(1, round(height * longest / edge)), max(1, round(width * longest / edge)))
    return F.interpolate(image[None], size, mode="bilinear", align_corners=False)[0]
