"""Test the training of detection: updates against plain torch, random draws, scores, resumed runs, several ranks."""

import copy
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.config.expansion.expand import expand_table
from harness.data.loading.loader import decode_image
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import decode_boxes
from harness.evaluation.detection.compute import (
    LOSS_NAMES,
    DetectionExample,
    DetectionTally,
    DetectionTraining,
    longest_edge,
)
from harness.evaluation.detection.faster_rcnn import Detections
from harness.evaluation.detection.spec import DetectionSpec
from harness.evaluation.seal import Seal
from harness.evaluation.trivial_baseline import flag_trivial_scores
from harness.models.initialisation import scale_weights
from harness.models.norm import set_momentum, update_running_stats
from harness.models.resnet import ResNet
from harness.specs.base import DenseData
from harness.specs.datasets import dataset_facts
from harness.training import loop
from harness.training.distributed import Ranks
from tests.support.messages import raises_naming
from tests.support.runs.task_checks import assert_resumes_exactly, assert_same_on_two_ranks, results_after_two_updates
from tests.support.simulated_ranks import score_on_ranks
from tests.support.tiers import soak_except

CPU = torch.device("cpu")
NAME = "voc2007-boxes-synthetic"


@pytest.fixture(scope="module")
def scenes(data: Path) -> Dataset:
    """Return the synthetic version of VOC 2007 with boxes: 150 training and 50 test images."""
    prepare_dataset(NAME, data, lambda _: None)
    return open_dataset(NAME, data)


@pytest.fixture
def spec() -> DetectionSpec:
    """Return a training with four updates on two small images each, the last at a tenth of the learning rate."""
    facts = DenseData(
        dataset=NAME, train="train+valid", select="valid", test="test", **dataset_facts(NAME).spec_fields()
    )
    return DetectionSpec(
        kind="detection",
        evaluation="detection",
        evaluation_version=1,
        subject="encoder",
        data=facts,
        edges=(24, 40),
        test_edge=32,
        anchors=(8, 16),
        samples=32,
        frozen=False,
        learning_rate=0.01,
        warmup_steps=2,
        drops=(0.75,),
        steps=4,
        batch_size=2,
        momentum=0.9,
        weight_decay=1e-2,
        seed=3,
    )


def begun(spec: DetectionSpec, scenes: Dataset) -> DetectionTraining:
    """Return a new training that starts from a fixed random encoder."""
    torch.manual_seed(5)
    return DetectionTraining(spec, ResNet("resnet_tiny"), scenes, Ranks.join(spec.batch_size, 1))


@pytest.fixture
def task(spec: DetectionSpec, scenes: Dataset) -> Iterator[DetectionTraining]:
    made = begun(spec, scenes)
    yield made
    made.close()


def normalised(pixels: Tensor, scenes: Dataset) -> Tensor:
    """Return a uint8 image of shape (H, W, 3) as normalised input for a network."""
    colour = (pixels.double() / 255 - torch.tensor(scenes.mean)) / torch.tensor(scenes.std)
    return colour.permute(2, 0, 1)


@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize("limit", [None, 0.1])
def test_updates_equal_plain_torch(spec: DetectionSpec, scenes: Dataset, limit: float | None) -> None:
    """Check updates against plain torch: mean loss over images, Nesterov momentum, and weight decay on weights only.

    The learning rate is warmed up and dropped, but not scaled with the batch size. A limit applies to the length of
    the mean gradient of all parameters, before weight decay is added.
    """
    task = begun(replace(spec, max_gradient_norm=limit), scenes)
    network = copy.deepcopy(task.network)
    weights = [p for p in network.parameters() if p.ndim > 1]
    others = [p for p in network.parameters() if p.ndim <= 1]
    groups = [{"params": weights, "weight_decay": 1e-2}, {"params": others, "weight_decay": 0.0}]
    optimizer = torch.optim.SGD(groups, lr=0.0, momentum=0.9, nesterov=True)
    for step, (batch, rate) in enumerate(zip(task.feed(0), (0.0, 0.005, 0.01, 0.001), strict=True)):
        total = torch.zeros(())
        for example in batch:
            boxes, classes = example.objects[:, :4], example.objects[:, 4]
            torch.manual_seed(example.seed)
            losses = network.losses(normalised(example.pixels, scenes), example.edge, boxes, classes)
            total = total + sum(losses.values()) / 2
        optimizer.zero_grad()
        total.backward()
        if limit is not None:
            assert torch.nn.utils.clip_grad_norm_(network.parameters(), limit) > limit
        for group in optimizer.param_groups:
            group["lr"] = rate
        optimizer.step()
        task.update(step, batch)
        numbers = task.last_metrics()
        assert numbers["loss"] == pytest.approx(float(total.detach()), rel=1e-7)
        assert numbers["loss"] == pytest.approx(sum(numbers[name] for name in LOSS_NAMES), rel=1e-7)
        assert numbers["learning_rate"] == pytest.approx(rate)
    assert step == 3
    task.close()
    ours = task.network.state_dict()
    for name, value in network.state_dict().items():
        torch.testing.assert_close(ours[name], value, rtol=1e-6, atol=1e-8, msg=lambda text, name=name: name + text)


@pytest.mark.slow
@pytest.mark.parametrize("seed", soak_except(range(5), 0))
def test_the_laptop_profile_survives_large_activations(scenes: Dataset, seed: int) -> None:
    """Check that the loss falls although the encoder's stored statistics are too small for the images.

    This is the case at `laptop`, where encoders are pretrained on digits and then see coloured scenes.
    """
    declared = expand_table("4a", "laptop", 1, "byol_detection").cell_seeds[0].evaluation
    assert isinstance(declared, DetectionSpec)
    torch.manual_seed(5)
    encoder = ResNet("resnet_tiny")
    scale_weights(encoder, 2.5)
    small = replace(declared, batch_size=1, edges=(32, 48), seed=seed)
    task = DetectionTraining(small, encoder, scenes, Ranks.join(1, 1))
    losses = []
    for step, batch in zip(range(20), task.feed(0), strict=False):
        task.update(step, batch)
        losses.append(task.last_metrics()["loss"])
    task.close()
    assert max(losses[-4:]) < max(losses[:4])


def test_all_sizes_are_equally_likely() -> None:
    drawn = [longest_edge((i + 0.5) / 5450, (480, 1024)) for i in range(5450)]
    assert np.bincount(drawn)[480:].tolist() == [10] * 545


def seen(spec: DetectionSpec, scenes: Dataset) -> list[DetectionExample]:
    """Return every image with its objects, as a training gets them."""
    task = begun(spec, scenes)
    examples = [example for batch in task.feed(0) for example in batch]
    task.close()
    return examples


def test_images_are_only_resized(spec: DetectionSpec, scenes: Dataset) -> None:
    """Check that resizing is the only augmentation: each image appears once an epoch, with all its pixels and objects.

    The size to which an image is scaled changes from epoch to epoch.
    """
    examples = seen(replace(spec, steps=150), scenes)
    numbers = [example.number for example in examples]
    assert sorted(numbers[:150]) == sorted(numbers[150:]) == sorted(scenes.image_numbers("train+valid").tolist())
    file = Beton(scenes.beton_path("train"))
    difficult = 0
    for example in examples[:20]:
        at = int(np.searchsorted(file.indices, example.number))
        assert torch.equal(example.pixels, decode_image(file, at))
        assert np.array_equal(example.objects.numpy(), decode_boxes(file.target(at)))
        difficult += int(example.objects[:, 5].sum())
    assert difficult
    edges = np.array([example.edge for example in examples])
    assert set(edges.tolist()) == set(range(24, 41))
    assert edges.mean() == pytest.approx(32, abs=1)
    first = {e.number: (e.edge, e.seed) for e in examples[:150]}
    second = {e.number: (e.edge, e.seed) for e in examples[150:]}
    assert len({*first.values(), *second.values()}) == 300, "two examples have the same random draws"


def test_the_draws_do_not_depend_on_the_batch_size(spec: DetectionSpec, scenes: Dataset) -> None:
    def draws_of(one: DetectionSpec) -> dict[int, tuple[int, int]]:
        return {e.number: (e.edge, e.seed) for e in seen(one, scenes)}

    drawn = draws_of(spec)
    other = draws_of(replace(spec, batch_size=8, steps=1))
    reseeded = draws_of(replace(spec, seed=4, steps=75))
    assert drawn == other
    assert all(reseeded[number][1] != pair[1] for number, pair in drawn.items())


@pytest.mark.slow
def test_a_resumed_training_gives_the_same_results(spec: DetectionSpec, scenes: Dataset, tmp_path: Path) -> None:
    """Check that a training resumed after any update ends bitwise equal to an undisturbed training."""
    assert_resumes_exactly(lambda: begun(spec, scenes), lambda *_: None, tmp_path, (1, 3))


def test_a_frozen_encoder_trains_only_its_last_stage(spec: DetectionSpec, scenes: Dataset) -> None:
    """Check that a frozen encoder does not change, except for its last stage, which serves as the detection head."""
    task = begun(replace(spec, frozen=True), scenes)
    before = copy.deepcopy(task.network.state_dict())
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
    task.close()
    stayed = {name for name, value in task.network.state_dict().items() if torch.equal(value, before[name])}
    statistics = {name for name in before if "running" in name}
    trunk = {name for name in before if name.startswith("encoder.") and not name.startswith("encoder.layer3")}
    assert stayed == trunk | statistics


def test_a_nan_loss_ends_the_training(task: DetectionTraining) -> None:
    feed = task.feed(0)
    task.update(0, next(feed))
    task.last_metrics()
    task.network.encoder.conv1.weight.data.fill_(torch.nan)
    task.update(1, next(feed))
    with raises_naming(loop.Diverged, 2) as end:
        task.last_metrics()
    assert (end.type, end.value.step) == (loop.Diverged, 2)


def truths(scenes: Dataset) -> list[tuple[tuple[int, ...], Tensor]]:
    """Return the shape (3, height, width) and the objects of each test image."""
    file = Beton(scenes.beton_path("test"))
    return [
        ((3, int(file.heights[at]), int(file.widths[at])), torch.from_numpy(decode_boxes(file.target(at))))
        for at in scenes.positions("test").tolist()
    ]


def test_perfect_predictions_score_100(
    task: DetectionTraining, scenes: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that perfect predictions get an AP50 of 100 %, and that the network is told to resize images to 32 px."""
    left = iter(truths(scenes))

    def said(image: Tensor, longest: int) -> Detections:
        size, objects = next(left)
        assert (longest, not task.network.training) == (32, True)
        assert image.shape == size
        return Detections(objects[:, :4].float(), torch.ones(len(objects)), objects[:, 4].long())

    monkeypatch.setattr(task.network, "detections", said)
    scores = task.score(Seal(tmp_path))
    assert scores.results == {"detection.ap50": pytest.approx(100)}
    assert scores.selection["candidates"] == [scores.selection["chosen"]]
    assert next(left, None) is None


def test_every_rank_reports_the_ap50_of_all_images(
    task: DetectionTraining, scenes: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An untrained network scores 0 on any part of the images, so a detector that is sometimes right replaces it."""

    def detect_centre(image: Tensor, _longest: int) -> Detections:
        _, height, width = image.shape
        box = torch.tensor([0.2 * width, 0.2 * height, 0.8 * width, 0.8 * height])
        return Detections(
            box.expand(scenes.classes, 4), image.mean().expand(scenes.classes), torch.arange(scenes.classes)
        )

    def score(ranks: Ranks) -> float:
        task.ranks = ranks
        return task.score(Seal(tmp_path)).results["detection.ap50"]

    monkeypatch.setattr(task.network, "detections", detect_centre)
    alone = score(task.ranks)
    assert 0 < alone < 100
    assert score_on_ranks(3, score) == [alone] * 3


def constant(scenes: Dataset, tally: DetectionTally) -> float:
    """Return the AP50 if the same box is predicted for every class in every test image.

    This box is the mean of all training boxes, relative to the size of the image.
    """
    file = Beton(scenes.beton_path("train"))
    share = []
    for at in range(len(file)):
        objects = decode_boxes(file.target(at))[:, :4]
        height = file.heights[at]
        width = file.widths[at]
        share.append(objects / np.array([width, height, width, height]))
    mean = torch.from_numpy(np.concatenate(share).mean(0))
    for row, ((_, height, width), objects) in enumerate(truths(scenes)):
        boxes = (mean * torch.tensor([width, height, width, height])).expand(scenes.classes, 4)
        tally.add(row, boxes, torch.ones(scenes.classes), torch.arange(scenes.classes), objects)
    return tally.results()["ap50"]


def test_a_score_of_the_mean_box_is_flagged(spec: DetectionSpec, scenes: Dataset) -> None:
    """Check that a detector is flagged unless it beats the mean box, which finds some objects without any image."""
    mean_box = constant(scenes, DetectionTally(50, 5, scenes.classes, CPU))
    assert mean_box > 1
    assert flag_trivial_scores({"detection.ap50": mean_box}, spec, scenes, 1) == {"trivial.detection.ap50": True}
    assert flag_trivial_scores({"detection.ap50": mean_box + 0.1}, spec, scenes, 1) == {}


def calibrated(scenes: Dataset) -> ResNet:
    """Return a random encoder whose batch norms have the statistics of some images, as after a pretraining."""
    torch.manual_seed(0)
    encoder = ResNet("resnet_tiny")
    file = Beton(scenes.beton_path("train"))
    views = torch.stack([normalised(decode_image(file, at)[:60, :60], scenes).float() for at in range(32)])
    set_momentum(encoder, 1.0)
    encoder.train()(views)
    update_running_stats([encoder])
    return encoder


@pytest.mark.soak
def test_a_short_training_beats_the_trivial_baseline(spec: DetectionSpec, scenes: Dataset, tmp_path: Path) -> None:
    """Check that a short training finds many more objects than predicting the mean box everywhere."""
    more = replace(spec, edges=(32, 48), test_edge=40, anchors=(12, 24), learning_rate=0.02, drops=(0.9,))
    # with three seeds, AP50 was 15 to 20 after 300 updates, but only 4 to 9 after 150
    more = replace(more, warmup_steps=20, steps=300, batch_size=4, weight_decay=1e-4)
    task = DetectionTraining(more, calibrated(scenes), scenes, Ranks.join(4, 1))
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
    found = task.score(Seal(tmp_path)).results["detection.ap50"]
    task.close()
    mean_box = constant(scenes, DetectionTally(50, 5, scenes.classes, CPU))
    assert mean_box < 3
    assert found > mean_box + 5


def shared(spec: DetectionSpec, scenes: Dataset, _folder: Path) -> dict[str, Any]:
    """Return the state after two updates on this rank, and the test scores."""
    task = begun(spec, scenes)
    task.network.regions.score_thresh = 0.0  # keep all detections, because an untrained network gives low scores
    task.network.proposals._post_nms_top_n["testing"] = 20  # few proposals, to keep the test fast
    found = results_after_two_updates(task, DetectionTraining._score_test_split)
    assert found["numbers"]["ap50"] > 0
    return found


@pytest.mark.slow
@pytest.mark.usefixtures("float64")
def test_two_ranks_make_the_same_updates_as_one(spec: DetectionSpec, scenes: Dataset, tmp_path: Path) -> None:
    assert_same_on_two_ranks(shared, tmp_path, replace(spec, batch_size=4, warmup_steps=0), scenes, exact=1e-6)
