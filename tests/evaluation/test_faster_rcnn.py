"""Check Faster R-CNN on our encoders: weights, trained parts, coordinates of boxes, and that the detector learns."""

import pytest
import torch
from torch import Tensor, nn
from torchvision.models.detection import fasterrcnn_resnet50_fpn
from torchvision.ops import box_iou

from harness.evaluation.detection.faster_rcnn import FasterRCNN
from harness.models.resnet import ResNet

SIZES = (8, 16, 32)  # anchors for images of 64 pixels


def tiny(**options: bool) -> FasterRCNN:
    """Return a detector with three classes for images of 64 pixels."""
    return FasterRCNN(ResNet("resnet_tiny"), 3, anchors=SIZES, sampled=32, **options)


def sample() -> tuple[list[Tensor], list[Tensor], list[Tensor]]:
    """Return two images of different shapes, one with two objects and one with none.

    Colours change across each object, so that a part of an object does not look like the whole object.
    """
    boxes = torch.tensor([[6, 10, 30, 42], [34, 4, 58, 20]])
    image = torch.zeros(3, 48, 64)
    for sign, (left, top, right, bottom) in zip((-2, 2), boxes.tolist(), strict=True):
        across = torch.linspace(-2, 2, right - left)
        down = torch.linspace(-2, 2, bottom - top)
        image[0, top:bottom, left:right] = across
        image[1, top:bottom, left:right] = down[:, None]
        image[2, top:bottom, left:right] = sign
    return [image, torch.zeros(3, 40, 32)], [boxes, boxes[:0]], [torch.tensor([2, 0]), torch.zeros(0).long()]


def test_the_architecture_is_r50_c4() -> None:
    """Check the architecture R50-C4: stride 16, 15 anchors per position, regions of 14 x 14, 2048 features."""
    with torch.device("meta"):
        net = FasterRCNN(ResNet("resnet50"), 20)
        assert net.encoder.maps(torch.empty(1, 3, 480, 640), net.encoder.stages[:-1]).shape == (1, 1024, 30, 40)
        assert net._box_head(torch.empty(7, 1024, 14, 14)).shape == (7, 2048)
    assert net.proposals.anchor_generator.num_anchors_per_location() == [15]
    assert net.regions.box_predictor.cls_score.weight.shape == (21, 2048)
    proposals = 9 * 1024 * 1024 + 1024 + 5 * 15 * (1024 + 1)
    predictor = 5 * 21 * (2048 + 1)
    total = sum(p.numel() for p in net.parameters())
    assert total == 23_508_032 + proposals + predictor == 33_238_260


def test_other_settings_are_torchvisions() -> None:
    """Check that the detector has torchvision's default settings, but as many proposals as Detectron2."""
    with torch.device("meta"):
        ours = FasterRCNN(ResNet("resnet50"), 90)
        theirs = fasterrcnn_resnet50_fpn(weights=None, weights_backbone=None)
    for mine, reference in ((ours.proposals, theirs.rpn), (ours.regions, theirs.roi_heads)):
        for part in ("proposal_matcher", "fg_bg_sampler", "box_coder"):
            assert vars(getattr(mine, part)) == vars(getattr(reference, part))
        assert mine.nms_thresh == reference.nms_thresh
    for name in ("score_thresh", "detections_per_img"):
        assert getattr(ours.regions, name) == getattr(theirs.roi_heads, name)
    assert ours.proposals._post_nms_top_n == {"training": 2_000, "testing": 1_000}


@pytest.mark.parametrize("frozen", [False, True])
def test_which_parts_are_trained(frozen: bool) -> None:
    """Check that all layers are trained, or only the last stage and the new layers if the representation is frozen."""
    torch.manual_seed(0)
    net = tiny(frozen=frozen).train()
    images, boxes, classes = sample()
    losses = net.losses(images[0], 64, boxes[0], classes[0])
    assert sorted(losses) == ["loss_box_reg", "loss_classifier", "loss_objectness", "loss_rpn_box_reg"]
    sum(losses.values(), torch.zeros(())).backward()
    moved = {name for name, p in net.named_parameters() if p.grad is not None and p.grad.abs().sum() > 0}
    before = {
        name
        for name, _ in net.named_parameters()
        if name.startswith("encoder.") and not name.startswith("encoder.layer3")
    }
    assert {name for name, _ in net.named_parameters()} - moved == (before if frozen else set())
    assert len(before) == 18


def test_boxes_are_scaled_with_their_images(monkeypatch: pytest.MonkeyPatch) -> None:
    net = tiny().train()
    images, boxes, classes = sample()
    seen = {}

    def heads(maps: dict[str, Tensor], _proposals: object, sizes: object, targets: object = None) -> object:
        seen.update(maps=maps["0"].shape, sizes=sizes, targets=targets)
        box = torch.tensor([[12.0, 21.0, 60.0, 87.5]])
        return [{"boxes": box, "scores": torch.ones(1), "labels": torch.ones(1).long()}], {}

    monkeypatch.setattr(net.regions, "forward", heads)
    net.losses(images[0], 128, boxes[0], classes[0])
    assert seen["sizes"] == [(96, 128)]
    assert seen["maps"] == (1, 32, 96 // 4, 128 // 4)
    torch.testing.assert_close(seen["targets"][0]["boxes"], 2.0 * boxes[0])
    assert seen["targets"][0]["labels"].tolist() == [3, 1]
    net.losses(images[1], 50, boxes[1], classes[1])
    assert seen["sizes"] == [(50, 40)]
    assert seen["maps"] == (1, 32, 56 // 4, 40 // 4)  # padded to a multiple of the stride, 8
    assert seen["targets"][0]["boxes"].shape == (0, 4)
    found = [net.eval().detections(images[0], 128), net.detections(images[1], 50)]
    torch.testing.assert_close(found[0].boxes, torch.tensor([[6.0, 10.5, 30.0, 43.75]]))
    torch.testing.assert_close(found[1].boxes, torch.tensor([[12.0, 21.0, 60.0, 87.5]]) * 0.8)
    assert found[0].classes.tolist() == [0]


def test_an_image_without_objects_has_finite_losses() -> None:
    images, boxes, classes = sample()
    losses = tiny().train().losses(images[1], 48, boxes[1], classes[1])
    assert all(loss.isfinite() for loss in losses.values())


def test_regions_are_pooled_from_the_right_positions() -> None:
    net = tiny()
    x, y = torch.meshgrid(4.0 * torch.arange(16), 4.0 * torch.arange(12), indexing="xy")
    maps = {"0": torch.stack([x, y])[None]}
    regions = torch.tensor([[8.0, 4.0, 40.0, 36.0], [17.0, 9.0, 21.0, 30.0]])
    pooled = net._pool(maps, [regions], [(40, 50)])
    assert pooled.shape == (2, 2, 14, 14)
    torch.testing.assert_close(pooled.mean((2, 3)), (regions[:, :2] + regions[:, 2:]) / 2)


@pytest.mark.soak
def test_the_detector_learns_two_objects() -> None:
    torch.manual_seed(0)
    net = FasterRCNN(ResNet("resnet_tiny"), 3, anchors=(24,), sampled=64).train()
    images, boxes, classes = sample()
    optimizer = torch.optim.SGD(net.parameters(), 0.02, momentum=0.9)
    for _ in range(60):
        optimizer.zero_grad()
        sum(net.losses(images[0], 64, boxes[0], classes[0]).values(), torch.zeros(())).backward()
        nn.utils.clip_grad_norm_(net.parameters(), 5)
        optimizer.step()
    found = net.eval().detections(images[0], 64)
    none = net.detections(images[1], 40)
    assert not (none.scores > 0.5).any()
    assert set(found.classes[found.scores > 0.5].tolist()) == {0, 2}
    for label, box in zip(classes[0], boxes[0], strict=True):
        best = found.boxes[found.classes == label][:1]
        assert box_iou(best, box[None].float()).item() > 0.3
