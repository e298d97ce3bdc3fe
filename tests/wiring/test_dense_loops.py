"""Compare whole training runs for segmentation, depth and detection with plain loops.

These evaluations have no setting for float64; their networks get it as torch's default. On a CPU, their precision
`tf32` only sets torch's switch, which the pretraining before them has cleared.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
import torch
from sklearn.metrics import jaccard_score
from torch import Tensor
from torch.nn import functional as F

from harness.data.loading.dense import draw_uniforms
from harness.data.storage.targets import VOID, decode_boxes, decode_depth
from harness.evaluation.depth.frames import jitter_colours, resize_and_crop
from harness.evaluation.depth.network import DepthNetwork
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.detection.compute import DetectionTally
from harness.evaluation.detection.faster_rcnn import MAX_DETECTIONS, FasterRCNN
from harness.evaluation.detection.spec import DetectionSpec
from harness.evaluation.segmentation.crops import MaskCrop, SegmentationTestTransform, SegmentationTrainTransform
from harness.evaluation.segmentation.network import FCN
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.models.norm import update_running_stats
from harness.models.resnet import ResNet
from harness.specs.kinds import parse_spec
from tests.support.tiers import soak_except
from tests.wiring.plain_parts import (
    Example,
    PlainOptimizer,
    clip_gradient,
    cut_batches,
    follow_cosine,
    normalize_pixels,
    read_split,
)
from tests.wiring.small_runs import MEAN, STD, SmallRuns, describe_data

pytestmark = pytest.mark.usefixtures("float64")
CPU = torch.device("cpu")


@pytest.fixture
def small(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SmallRuns:
    return SmallRuns(tmp_path, monkeypatch)


@pytest.fixture
def pretrained(small: SmallRuns, float64: None) -> tuple[str, ResNet]:
    small.prepare_flowers()
    return small.pretrain_encoder()


@pytest.fixture(autouse=True)
def _restore_tf32() -> Iterator[None]:
    """Undo what a run sets for the whole process."""
    before = torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32
    yield
    torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32 = before


def drop_rate(rate: float, drops: tuple[float, ...], step: int, steps: int) -> float:
    for drop in drops:
        if step / steps >= drop:
            rate /= 10
    return rate


def test_a_segmentation_equals_a_plain_loop(small: SmallRuns, pretrained: tuple[str, ResNet]) -> None:
    key, encoder = pretrained
    scenes = small.prepare_dataset("voc2012-synthetic", train_images=10, valid_images=5, test_images=5)
    settings = {
        "kind": "segmentation",
        "evaluation_version": 1,
        "subject": key,
        "data": describe_data("voc2012-synthetic"),
        "crop": 25,
        "scales": [0.3, 0.6],  # some images become smaller than the crop
        "flip_prob": 0.35,
        "learning_rate": 0.07,
        "drops": [0.4, 0.8],
        "steps": 6,
        "batch_size": 3,
        "momentum": 0.7,
        "weight_decay": 0.02,
        "seed": 13,
        "precision": "tf32",
    }
    spec = parse_spec(settings, SegmentationSpec)
    record = small.execute(settings)

    torch.manual_seed(spec.seed)
    network = FCN(encoder, scenes.classes)
    optimizer = PlainOptimizer("sgd", spec.momentum)
    cut_at_random = SegmentationTrainTransform(size=spec.crop, scales=spec.scales, flip=spec.flip_prob, seed=spec.seed)
    train = read_split(scenes, spec.data.train)
    losses = []
    for step, batch in enumerate(cut_batches(train, seed=spec.seed, size=spec.batch_size, updates=spec.steps)):
        crops = [cut_at_random(epoch, example.number, example.pixels, example.target) for epoch, example in batch]
        images, masks = stack_crops(crops)
        loss = F.cross_entropy(network(images), masks, ignore_index=VOID)
        loss.backward()
        losses.append(loss.item())
        rate = drop_rate(spec.learning_rate, spec.drops, step, spec.steps)
        optimizer.move_network(network, step, rate, spec.weight_decay)
        update_running_stats([network])

    cut_centre = SegmentationTestTransform(spec.crop)
    crops = [cut_centre(0, example.number, example.pixels, example.target) for example in read_split(scenes, "valid")]
    images, masks = stack_crops(crops)
    predicted = network.eval()(images).argmax(1)
    miou = 100 * jaccard_score(masks[masks != VOID], predicted[masks != VOID], average="macro")

    assert small.read_curve(record, "segmentation.loss") == pytest.approx(losses, rel=1e-8)
    assert record.results == pytest.approx({"segmentation.valid.miou": miou})
    assert torch.backends.cuda.matmul.allow_tf32


def stack_crops(crops: list[MaskCrop]) -> tuple[Tensor, Tensor]:
    """Return the normalised images, which have the mean colour where they do not fill their crop, and the masks."""
    images = []
    for crop in crops:
        top, bottom, left, right = crop.inside
        side = len(crop.mask)
        inside = normalize_pixels(crop.pixels[None, top:bottom, left:right])
        images.append(F.pad(inside, (left, side - right, top, side - bottom)))
    return torch.cat(images), torch.stack([crop.mask for crop in crops]).long()


@pytest.mark.slow
def test_a_depth_estimation_equals_a_plain_loop(small: SmallRuns, pretrained: tuple[str, ResNet]) -> None:
    key, encoder = pretrained
    rooms = small.prepare_dataset("nyu-depth-synthetic", train_images=11, valid_images=3, test_images=5)
    settings = {
        "kind": "depth",
        "evaluation": "depth",
        "evaluation_version": 1,
        "subject": key,
        "data": describe_data("nyu-depth-synthetic"),
        "frame": [21, 30],
        "crop": [16, 24],
        "flip_prob": 0.6,
        "grayscale_prob": 0.25,
        "brightness": 0.15,
        "saturation": [0.4, 1.7],
        "hue": 0.1,
        "learning_rate": 0.09,
        "warmup_fraction": 0.3,
        "decay": "cosine",
        "steps": 7,
        "batch_size": 3,
        "momentum": 0.55,
        "weight_decay": 0.04,
        "seed": 17,
        "precision": "tf32",
    }
    spec = parse_spec(settings, DepthSpec)
    record = small.execute(settings)

    torch.manual_seed(spec.seed)
    network = DepthNetwork(encoder, filters=(16, 8, 4, 2))  # the paper's, for 64 features instead of 2048
    optimizer = PlainOptimizer("sgd", spec.momentum)
    train = read_split(rooms, spec.data.train)
    warmup = round(spec.warmup_fraction * spec.steps)
    losses = []
    for step, batch in enumerate(cut_batches(train, seed=spec.seed, size=spec.batch_size, updates=spec.steps)):
        images, depths = zip(*[augment_frame(spec, epoch, example) for epoch, example in batch], strict=True)
        errors = (network(torch.cat(images)) - torch.stack(depths)).abs()
        threshold = errors.max().item() / 5
        loss = torch.where(errors <= threshold, errors, (errors**2 + threshold**2) / (2 * threshold)).mean()
        loss.backward()
        losses.append(loss.item())
        factor = step / warmup if step < warmup else follow_cosine(step - warmup, spec.steps - warmup)
        optimizer.move_network(network, step, spec.learning_rate * factor, spec.weight_decay)
        update_running_stats([network])

    pixels, depths = zip(*[cut_frame(spec, example) for example in read_split(rooms, "test")], strict=True)
    depths = torch.stack(depths)
    errors = (network.eval()(normalize_pixels(torch.stack(pixels))) - depths).abs()

    assert small.read_curve(record, "depth.loss") == pytest.approx(losses, rel=1e-8)
    assert record.results["depth.rms"] == pytest.approx(errors.square().mean().sqrt().item(), rel=1e-8)
    assert record.results["depth.rel"] == pytest.approx((errors / depths).mean().item(), rel=1e-8)
    assert torch.backends.cuda.matmul.allow_tf32


def cut_frame(spec: DepthSpec, example: Example) -> tuple[Tensor, Tensor]:
    return resize_and_crop(example.pixels, decode_depth(example.target), frame=spec.frame, crop=spec.crop)


def augment_frame(spec: DepthSpec, epoch: int, example: Example) -> tuple[Tensor, Tensor]:
    """Return the normalised training image (1, 3, H, W) and its depths."""
    flip, grey, brightness, saturation, hue = draw_uniforms(spec.seed, epoch, example.number, 5)
    pixels, depths = cut_frame(spec, example)
    if flip < spec.flip_prob:
        pixels = pixels.flip(1)
        depths = depths.flip(1)
    least, most = spec.saturation
    colours = [
        float(grey < spec.grayscale_prob),
        (2 * brightness - 1) * spec.brightness,
        least + saturation * (most - least),
        (2 * hue - 1) * spec.hue,
    ]
    image = jitter_colours(pixels.permute(2, 0, 1)[None].double() / 255, torch.tensor([colours]))
    return (image - torch.tensor(MEAN)[:, None, None]) / torch.tensor(STD)[:, None, None], depths


@pytest.mark.slow
@pytest.mark.parametrize("frozen", soak_except([True, False], True))
def test_a_detection_equals_a_plain_loop(frozen: bool, small: SmallRuns, pretrained: tuple[str, ResNet]) -> None:
    key, encoder = pretrained
    scenes = small.prepare_dataset("voc2007-boxes-synthetic", train_images=5, valid_images=5, test_images=5)
    settings = {
        "kind": "detection",
        "evaluation": "detection",
        "evaluation_version": 1,
        "subject": key,
        "data": describe_data("voc2007-boxes-synthetic"),
        "edges": [26, 41],
        "test_edge": 23,
        "anchors": [9, 14],
        "frozen": frozen,
        "samples": 7,
        "learning_rate": 0.03,
        "warmup_steps": 2,
        "drops": [0.55, 0.75],
        "max_gradient_norm": 1.5,
        "steps": 5,
        "batch_size": 2,
        "momentum": 0.6,
        "weight_decay": 0.05,
        "seed": 19,
        "precision": "tf32",
    }
    spec = parse_spec(settings, DetectionSpec)
    record = small.execute(settings)

    torch.manual_seed(spec.seed)
    network = FasterRCNN(encoder, scenes.classes, frozen=spec.frozen, anchors=spec.anchors, sampled=spec.samples)
    network.train()
    optimizer = PlainOptimizer("sgd", spec.momentum)
    train = read_split(scenes, spec.data.train)
    losses = []
    clipped = []
    for step, batch in enumerate(cut_batches(train, seed=spec.seed, size=spec.batch_size, updates=spec.steps)):
        loss = sum(compute_detection_loss(spec, network, epoch, example) for epoch, example in batch) / spec.batch_size
        loss.backward()
        losses.append(loss.item())
        clipped.append(clip_gradient(network.parameters(), spec.max_gradient_norm))
        rate = drop_rate(spec.learning_rate, spec.drops, step, spec.steps) * min(step / spec.warmup_steps, 1)
        optimizer.move_network(network, step, rate, spec.weight_decay)
    assert any(clipped), "the limit of the gradient must have an effect"

    test = read_split(scenes, "test")
    tally = DetectionTally(len(test), MAX_DETECTIONS, scenes.classes, CPU)
    for row, example in enumerate(test):
        found = network.eval().detections(normalize_pixels(example.pixels[None])[0], spec.test_edge)
        tally.add(row, found.boxes, found.scores, found.classes, torch.from_numpy(decode_boxes(example.target)))

    # torchvision computes with boxes in float32
    assert small.read_curve(record, "detection.loss") == pytest.approx(losses, rel=1e-6)
    assert record.results["detection.ap50"] == pytest.approx(tally.results()["ap50"])
    assert record.results["detection.ap50"] > 0
    assert torch.backends.cuda.matmul.allow_tf32


def compute_detection_loss(spec: DetectionSpec, network: FasterRCNN, epoch: int, example: Example) -> Tensor:
    edge, samples = draw_uniforms(spec.seed, epoch, example.number, 2)
    lengths = range(spec.edges[0], spec.edges[1] + 1)
    objects = torch.from_numpy(decode_boxes(example.target))
    torch.manual_seed(int(samples * 2**53))  # torchvision samples anchors and regions with torch's generator
    (image,) = normalize_pixels(example.pixels[None])
    losses = network.losses(image, lengths[int(edge * len(lengths))], objects[:, :4], objects[:, 4])
    return sum(losses.values())
