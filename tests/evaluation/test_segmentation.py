"""Test segmentation: updates and loss against plain torch, scores against scikit-learn, resumption, several ranks."""

import copy
import math
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from hypothesis import given, settings
from hypothesis import strategies as st
from sklearn.metrics import jaccard_score
from torch import Tensor

from harness.core.errors import DataError
from harness.data.loading.dense import DenseLoader
from harness.data.loading.loader import decode_image
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import VOID, decode_mask
from harness.evaluation.segmentation.compute import IouTally, SegmentationTraining, pixel_cross_entropy
from harness.evaluation.segmentation.crops import MaskBatch, SegmentationTestTransform
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.models.norm import update_running_stats
from harness.models.resnet import ResNet
from harness.specs.base import DenseData
from harness.specs.datasets import dataset_facts
from harness.training import invariants
from harness.training.distributed import Ranks
from tests.support.messages import raises_naming
from tests.support.runs.recorded_run import run_and_record
from tests.support.runs.task_checks import assert_resumes_exactly, assert_same_on_two_ranks, results_after_two_updates
from tests.support.simulated_ranks import score_on_ranks

CPU = torch.device("cpu")
NAME = "voc2012-synthetic"
SPEC = SegmentationSpec(
    kind="segmentation",
    evaluation_version=1,
    subject="random",
    data=DenseData(dataset=NAME, train="train", select="valid", test="test", **dataset_facts(NAME).spec_fields()),
    crop=33,
    scales=(0.5, 2.0),
    flip_prob=0.5,
    learning_rate=0.1,
    drops=(0.5, 0.75),
    steps=8,
    batch_size=4,
    momentum=0.9,
    weight_decay=1e-4,
    seed=3,
)


@pytest.fixture(scope="module")
def voc2012(tmp_path_factory: pytest.TempPathFactory) -> Dataset:
    directory = tmp_path_factory.mktemp("voc2012")
    prepare_dataset(NAME, directory, lambda _: None)
    return open_dataset(NAME, directory)


def begun(dataset: Dataset, **changes: Any) -> SegmentationTraining:
    """Return a new training that starts from a fixed random encoder."""
    torch.manual_seed(5)
    spec = replace(SPEC, **changes)
    return SegmentationTraining(spec, ResNet("resnet_tiny"), dataset, Ranks.join(spec.batch_size, spec.batch_size))


@pytest.fixture
def task(voc2012: Dataset) -> Iterator[SegmentationTraining]:
    made = begun(voc2012)
    yield made
    made.close()


@pytest.mark.usefixtures("float64")
def test_first_updates_equal_plain_torch(voc2012: Dataset) -> None:
    """Check the first updates against plain torch: momentum, weight decay on weights only, no loss at void pixels.

    The learning rate falls to a tenth at each drop and is not scaled with the batch size.
    """
    task = begun(voc2012, weight_decay=1e-2, drops=(0.25, 0.5))
    network = copy.deepcopy(task.network)
    weights = [p for p in network.parameters() if p.ndim > 1]
    others = [p for p in network.parameters() if p.ndim <= 1]
    groups = [{"params": weights, "weight_decay": 1e-2}, {"params": others, "weight_decay": 0.0}]
    optimizer = torch.optim.SGD(groups, lr=0.0, momentum=0.9, nesterov=True)
    for (step, batch), rate in zip(enumerate(task.feed(0)), (0.1, 0.1, 0.01, 0.01, 0.001), strict=False):
        images = batch.normalized_images(voc2012.mean, voc2012.std, torch.float64)
        optimizer.zero_grad()
        said = network(images)
        loss = F.cross_entropy(said, batch.masks.long(), ignore_index=VOID)
        loss.backward()
        for group in optimizer.param_groups:
            group["lr"] = rate
        optimizer.step()
        update_running_stats([network])
        task.update(step, batch)
        numbers = task.last_metrics()
        assert numbers["loss"] == pytest.approx(float(loss.detach()), rel=1e-12)
        assert numbers["learning_rate"] == pytest.approx(rate, rel=1e-12)
        classed = batch.masks != VOID
        right = (said.argmax(1)[classed] == batch.masks[classed]).double().mean()
        assert numbers["train_pixels"] == pytest.approx(100 * float(right))
    task.close()
    ours = task.network.state_dict()
    for name, value in network.state_dict().items():
        torch.testing.assert_close(ours[name], value, rtol=1e-9, atol=1e-12, msg=lambda text, name=name: name + text)


def test_the_validation_score(task: SegmentationTraining, voc2012: Dataset, tmp_path: Path) -> None:
    """Check the validation mean IoU over central crops against scikit-learn; scoring must not change the network."""
    run_and_record(task, tmp_path)
    before = copy.deepcopy(task.network.state_dict())
    results = task.results()
    assert task.network.training
    assert all(torch.equal(value, before[name]) for name, value in task.network.state_dict().items())
    file = Beton(voc2012.beton_path("valid"))
    said = []
    true = []
    task.network.eval()
    for position in voc2012.positions("valid").tolist():
        pixels = decode_image(file, position)
        mask = decode_mask(file.target(position))
        crop = SegmentationTestTransform(SPEC.crop)(0, 0, pixels, file.target(position))
        with torch.no_grad():
            logits = task.network(
                MaskBatch.stack([crop], CPU).normalized_images(voc2012.mean, voc2012.std, torch.float32)
            )
        top, left = ((side - SPEC.crop) // 2 for side in mask.shape)
        own = mask[top : top + SPEC.crop, left : left + SPEC.crop]
        said.append(logits[0].argmax(0).numpy()[own != VOID])
        true.append(own[own != VOID])
    classes = np.unique(np.concatenate([*said, *true]))
    expected = jaccard_score(np.concatenate(true), np.concatenate(said), labels=classes, average=None)
    assert results == {"segmentation.valid.miou": pytest.approx(100 * expected.mean(), rel=1e-6)}
    assert set(task.scores("test")) == {"miou"}


def test_every_rank_reports_the_miou_of_all_images(task: SegmentationTraining) -> None:
    def score(ranks: Ranks) -> dict[str, float]:
        task.ranks = ranks
        return task.scores("valid")

    alone = score(task.ranks)
    assert score_on_ranks(3, score) == [pytest.approx(alone)] * 3


@pytest.mark.soak
def test_a_short_training_beats_the_trivial_baseline(voc2012: Dataset) -> None:
    """Check that a trained network scores at least 15 points more than predicting background everywhere."""
    learning = begun(voc2012, scales=(0.8, 1.25), steps=60, batch_size=8, crop=41, learning_rate=0.05, drops=(0.7, 0.9))
    losses = []
    for step, batch in enumerate(learning.feed(0)):
        learning.update(step, batch)
        losses.append(learning.last_metrics()["loss"])
    learning.close()
    assert np.mean(losses[-20:]) < 0.9 * np.mean(losses[:20])
    shown = np.zeros(voc2012.classes)
    scenes = DenseLoader(voc2012, "test", 1)
    for batch in scenes.batches(np.arange(len(scenes)), 10, SegmentationTestTransform(41)):
        shown += np.bincount(torch.stack([crop.mask for crop in batch]).flatten(), minlength=256)[: len(shown)]
    scenes.close()
    constant = 100 * shown[0] / shown.sum() / len(shown)
    assert learning.scores("test")["miou"] > constant + 15


@pytest.mark.soak
def test_a_resumed_training_gives_the_same_results(voc2012: Dataset, tmp_path: Path) -> None:
    """Check that a training resumed after any update ends bitwise equal to an undisturbed training."""
    assert_resumes_exactly(lambda: begun(voc2012), lambda task, _: task.results(), tmp_path, (1, 6))


def test_the_seed_changes_the_evaluation_but_not_the_encoder(voc2012: Dataset) -> None:
    """Check that the seed changes the head and the order of images, but not the encoder, as Table 4a needs."""
    first = begun(voc2012)
    other = begun(voc2012, seed=4)
    assert torch.equal(first.network.encoder.conv1.weight, other.network.encoder.conv1.weight)
    assert not torch.equal(first.network.classifier.weight, other.network.classifier.weight)
    assert not torch.equal(next(first.feed(0)).numbers, next(other.feed(0)).numbers)
    first.close()
    other.close()


def test_an_update_with_other_images_is_refused(task: SegmentationTraining) -> None:
    feed = task.feed(0)
    task.update(0, next(feed))
    task.last_metrics()
    next(feed)
    task.update(1, next(feed))
    with raises_naming(invariants.InvariantError, 2, SPEC.batch_size):
        task.last_metrics()


def shared(voc2012: Dataset, _folder: Path) -> dict[str, Any]:
    """Return the state after two updates on this rank."""
    return results_after_two_updates(begun(voc2012), SegmentationTraining.results)


@pytest.mark.soak
@pytest.mark.usefixtures("float64")
def test_two_ranks_make_the_same_updates_as_one(voc2012: Dataset, tmp_path: Path) -> None:
    assert_same_on_two_ranks(shared, tmp_path, voc2012)


def draw() -> tuple[Tensor, Tensor]:
    """Return logits and a mask of four classes with some void pixels."""
    generator = torch.Generator().manual_seed(0)
    logits = torch.randn(4, 4, 3, 5, dtype=torch.float64, generator=generator)
    mask = torch.randint(0, 4, (4, 3, 5), generator=generator)
    mask[torch.rand(4, 3, 5, generator=generator) < 0.3] = VOID
    mask[0, 0, :] = VOID
    return logits, mask.to(torch.uint8)


def alone(x: Tensor) -> Tensor:
    """Return `x` unchanged, as a gather over a single rank does."""
    return x


def test_the_loss_is_the_mean_over_pixels_with_a_class() -> None:
    logits, mask = draw()
    values = []
    for image, y, x in (mask != VOID).nonzero().tolist():
        exponentials = [math.exp(v) for v in logits[image, :, y, x].tolist()]
        values.append(-math.log(exponentials[int(mask[image, y, x])] / sum(exponentials)))
    loss = pixel_cross_entropy(logits, mask, gather=alone)
    assert loss.item() == pytest.approx(sum(values) / len(values), rel=1e-12)
    assert loss.item() == pytest.approx(F.cross_entropy(logits, mask.long(), ignore_index=VOID).item(), rel=1e-12)


def test_each_pixel_has_the_same_weight_on_several_ranks() -> None:
    logits, mask = draw()
    logits.requires_grad_()
    counts = torch.stack([(part != VOID).sum() for part in mask.split(2)])
    assert counts[0] != counts[1]
    whole = pixel_cross_entropy(logits, mask, gather=alone)
    (expected,) = torch.autograd.grad(whole, logits)
    parts = [
        pixel_cross_entropy(part, labels, gather=lambda x: counts.to(x.dtype))
        for part, labels in zip(logits.split(2), mask.split(2), strict=True)
    ]
    loss = torch.stack(parts).mean()
    torch.testing.assert_close(loss, whole)
    torch.testing.assert_close(torch.autograd.grad(loss, logits)[0], expected)


def test_void_pixels_get_no_gradient() -> None:
    logits, mask = draw()
    logits.requires_grad_()
    pixel_cross_entropy(logits, mask, gather=alone).backward()
    assert logits.grad is not None
    seen = logits.grad.abs().sum(1) > 0
    assert torch.equal(seen, mask != VOID)
    nothing = pixel_cross_entropy(logits, torch.full_like(mask, VOID), gather=alone)
    assert nothing.item() == 0


def one_hot(said: Tensor, classes: int) -> Tensor:
    """Return logits of shape (B, classes, H, W) whose maximum is at the given class of each pixel."""
    return torch.nn.functional.one_hot(said, classes).movedim(-1, 1).float()


def scored(logits: Tensor, masks: Tensor) -> float:
    """Return the mean IoU after all images have been added in a single call."""
    tally = IouTally(logits.shape[1], CPU)
    tally.add(logits, masks)
    return tally.results()["miou"]


@settings(max_examples=50, deadline=None)
@given(st.integers(0, 10_000), st.integers(1, 6), st.integers(1, 6))
def test_mean_iou_equals_sets_of_pixels(seed: int, classes: int, shown: int) -> None:
    """Check the mean IoU; void pixels do not count, nor do classes that are neither present nor predicted."""
    generator = np.random.default_rng(seed)
    said = generator.integers(0, min(shown, classes), (3, 4, 5))
    masks = generator.integers(0, classes, (3, 4, 5))
    masks[generator.random((3, 4, 5)) < 0.3] = VOID
    masks[0, 0, 0] = 0
    counted = masks != VOID
    shares = []
    for label in range(classes):
        truth = {tuple(at) for at in np.argwhere((masks == label) & counted)}
        found = {tuple(at) for at in np.argwhere((said == label) & counted)}
        if truth | found:
            shares.append(len(truth & found) / len(truth | found))
    got = scored(one_hot(torch.from_numpy(said), classes), torch.from_numpy(masks).to(torch.uint8))
    assert got == pytest.approx(100 * np.mean(shares))
    present = sorted(set(masks[counted]) | set(said[counted]))
    assert got == pytest.approx(100 * jaccard_score(masks[counted], said[counted], labels=present, average="macro"))


@pytest.mark.parametrize("value", [torch.nan, torch.inf])
def test_logits_that_are_not_finite_score_0(value: float) -> None:
    masks = torch.zeros(1, 2, 2, dtype=torch.uint8)
    for place in range(3):
        logits = one_hot(masks.long(), 3)
        logits[:, place] = value
        assert scored(logits, masks) == 0
    logits = one_hot(masks.long(), 3)
    logits[0, 1, 0, 0] = value
    assert scored(logits, masks) == pytest.approx(75)


def test_masks_without_a_class_are_an_error() -> None:
    """Check that masks with only void pixels are an error, since there is nothing to average."""
    assert scored(torch.zeros(1, 3, 2, 2), torch.zeros(1, 2, 2, dtype=torch.uint8)) == 100
    with pytest.raises(DataError):
        scored(torch.zeros(1, 3, 2, 2), torch.full((1, 2, 2), VOID, dtype=torch.uint8))
