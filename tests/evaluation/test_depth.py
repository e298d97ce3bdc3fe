"""Test depth estimation: updates against plain torch, learning, resumed runs, and several ranks."""

from __future__ import annotations

import copy
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor
from torch.optim.lr_scheduler import CosineAnnealingLR

from harness.config.expand import expand_table
from harness.config.names import profile_names
from harness.data.loading.dense import DenseLoader, DepthBatch, DepthTestTransform
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import decode_depth
from harness.evaluation.depth import DepthTraining, decoder_filters
from harness.evaluation.seal import Seal
from harness.models.norm import update_running_stats
from harness.models.pixel_networks import UP_PROJECTION_FILTERS
from harness.models.resnet import ResNet
from harness.specs.base import DenseData
from harness.specs.datasets import DATASETS
from harness.specs.depth import DepthSpec
from harness.training import loop
from harness.training.distributed import Ranks
from tests.support.runs.recorded_run import run_and_record
from tests.support.runs.task_checks import assert_resumes_exactly, assert_same_on_two_ranks, results_after_two_updates

CPU = torch.device("cpu")
STAND_IN = "nyu-depth-stand-in"


@pytest.fixture(scope="module")
def nyu(data: Path) -> Dataset:
    """Return the generated stand-in for NYU Depth: 30 training and 10 test frames, in which near pixels are bright."""
    prepare_dataset(STAND_IN, data, lambda _: None)
    return open_dataset(STAND_IN, data)


@pytest.fixture
def spec() -> DepthSpec:
    """Return an evaluation with the paper's colour changes, but with small frames and batches."""
    return DepthSpec(
        kind="depth",
        evaluation="depth",
        evaluation_version=1,
        subject="0" * 16,
        data=DenseData(
            dataset=STAND_IN, train="train+valid", select="valid", test="test", **DATASETS[STAND_IN].spec_fields()
        ),
        frame=(36, 48),
        crop=(34, 46),
        flip=0.5,
        grayscale=0.3,
        brightness=0.1255,
        saturation=(0.5, 1.5),
        hue=0.2,
        learning_rate=0.02,
        steps=6,
        batch=8,
        momentum=0.9,
        weight_decay=5e-4,
        seed=0,
    )


def begun(spec: DepthSpec, nyu: Dataset) -> DepthTraining:
    """Return a new training that starts from a fixed random encoder."""
    torch.manual_seed(5)
    return DepthTraining(spec, ResNet("resnet_tiny"), nyu, Ranks.join(spec.batch, spec.batch, threads=2))


@pytest.fixture
def task(spec: DepthSpec, nyu: Dataset) -> Iterator[DepthTraining]:
    made = begun(spec, nyu)
    yield made
    made.close()


def plain_loss(predicted: Tensor, depth: Tensor) -> Tensor:
    """Return the reverse Huber loss over the pixels with a depth."""
    known = depth > 0
    x = (predicted[known] - depth[known]).abs()
    c = x.detach().max() / 5
    return torch.where(x <= c, x, (x**2 + c**2) / (2 * c)).mean()


@pytest.mark.usefixtures("float64")
def test_first_updates_equal_plain_torch(nyu: Dataset, spec: DepthSpec) -> None:
    """Check the first updates against plain torch: constant learning rate, momentum, weight decay on weights only.

    Pixels without a measured depth do not count in the loss.
    """
    task = begun(replace(spec, weight_decay=1e-2), nyu)
    network = copy.deepcopy(task.network)
    weights, others = ([p for p in network.parameters() if (p.ndim > 1) is more] for more in (True, False))
    groups = [{"params": weights, "weight_decay": 1e-2}, {"params": others, "weight_decay": 0.0}]
    optimizer = torch.optim.SGD(groups, lr=spec.learning_rate, momentum=0.9, nesterov=True)
    for step, batch in zip(range(3), task.feed(0), strict=False):
        batch.depths[0, :9] = 0
        optimizer.zero_grad()
        loss = plain_loss(network(batch.normalized_images(nyu.mean, nyu.std, torch.float64)), batch.depths.double())
        loss.backward()
        optimizer.step()
        update_running_stats([network])
        task.update(step, batch)
        numbers = task.last_metrics()
        assert numbers["loss"] == pytest.approx(float(loss.detach()), rel=1e-12)
        assert numbers["learning_rate"] == spec.learning_rate
    task.close()
    ours = task.network.state_dict()
    for name, value in network.state_dict().items():
        torch.testing.assert_close(ours[name], value, rtol=1e-9, atol=1e-12, msg=lambda text, name=name: name + text)


def declared(profile: str) -> DepthSpec:
    """Return the depth estimation of Table 4b at a profile."""
    evaluation = expand_table("4b", profile, cell="byol").replicates[0].evaluation
    assert isinstance(evaluation, DepthSpec)
    return evaluation


@pytest.mark.variants
@pytest.mark.parametrize("profile", profile_names())
def test_every_profile_warms_up_and_decays(profile: str, task: DepthTraining) -> None:
    """Check that the learning rate rises from 0 for a twentieth of the updates, and then follows torch's cosine."""
    task.spec = declared(profile)
    peak, steps, warmup = task.spec.learning_rate, task.spec.steps, task.spec.steps // 20
    optimizer = torch.optim.SGD([torch.zeros(1)], lr=peak)
    cosine, expected = CosineAnnealingLR(optimizer, steps - warmup), list(np.linspace(0, peak, warmup, endpoint=False))
    for _ in range(steps - warmup):
        expected += cosine.get_last_lr()
        optimizer.step()
        cosine.step()
    np.testing.assert_allclose([task.learning_rate(step) for step in range(steps)], expected, rtol=1e-6)


@pytest.mark.slow
def test_the_last_updates_hardly_change_the_score(nyu: Dataset, spec: DepthSpec) -> None:
    """Check that the score at `laptop` does not depend on exactly when the training ends.

    The scores after the last ten updates must differ by less than BYOL and SimCLR do in the paper: 1.3 points.
    """
    validation = replace(spec.data, train="train", test="valid")
    small = replace(declared("laptop"), data=validation, frame=spec.frame, crop=spec.crop, batch=4, seed=10)
    task, scores = begun(small, nyu), []
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
        if step >= task.total - 10:
            scores.append(task._score_test_split()["pct_1.25"])
    task.close()
    assert max(scores) - min(scores) < 1.3
    assert min(scores) > 90, "a network that learns nothing has a steady score too"


def errors(said: list[np.ndarray], truth: list[np.ndarray]) -> dict[str, float]:
    """Return the paper's five metrics of depth estimation, computed over all pixels."""
    p, d = (np.concatenate([one.ravel() for one in each]).astype(np.float64) for each in (said, truth))
    ratio = np.maximum(d / p, p / d)
    within = {
        name: 100 * (ratio < 1.25**n).mean() for n, name in enumerate(("pct_1.25", "pct_1.25_2", "pct_1.25_3"), 1)
    }
    return {**within, "rms": np.sqrt(((d - p) ** 2).mean()), "rel": (np.abs(d - p) / d).mean()}


def centres(nyu: Dataset, spec: DepthSpec, split: str) -> list[np.ndarray]:
    """Return the depths of a split, cropped like the images that a network gets."""
    scenes = DenseLoader(nyu, split, 1)
    (found,) = scenes.batches(np.arange(len(scenes)), 100, DepthTestTransform(spec.frame, spec.crop))
    scenes.close()
    return [one.depth.numpy() for one in found]


@pytest.mark.soak
def test_it_learns(nyu: Dataset, spec: DepthSpec, tmp_path: Path) -> None:
    """Check that 100 updates give much smaller errors than predicting the mean depth everywhere.

    Compared with predicting the mean, the errors `rms` and `rel` must be a third lower, and only a quarter as many
    pixels may be wrong by a factor above 1.25. In the generated frames, depth follows brightness, so this test reduces
    the colour augmentation.
    """
    task = begun(replace(spec, steps=100, brightness=0.02, saturation=(0.8, 1.2)), nyu)
    run_and_record(task, tmp_path)
    found = task.score(Seal(tmp_path)).results
    task.close()
    truth = centres(nyu, spec, "test")
    mean = np.mean(np.concatenate([one.ravel() for one in centres(nyu, spec, "train+valid")]))
    constant = errors([np.full_like(one, mean) for one in truth], truth)
    assert 100 - found["depth.pct_1.25"] < 0.25 * (100 - constant["pct_1.25"])
    assert found["depth.rms"] < 0.67 * constant["rms"]
    assert found["depth.rel"] < 0.67 * constant["rel"]


def test_the_score_of_the_test_split(nyu: Dataset, task: DepthTraining, tmp_path: Path) -> None:
    """Check the five metrics on the centres of the test images; batch norms must use their running statistics.

    Although there is only one network to choose from, the choice is recorded before the test split is opened.
    """
    run_and_record(task, tmp_path)
    scores = task.score(Seal(tmp_path))
    file, network = Beton(nyu.beton_path("test")), task.network.eval()
    scenes = DenseLoader(nyu, "test", 1)
    said, truth = [], []
    (frames,) = scenes.batches(np.arange(10), 10, DepthTestTransform(task.spec.frame, task.spec.crop))
    for frame, position in zip(frames, nyu.positions("test"), strict=True):
        x = frame.pixels.permute(2, 0, 1)[None] / 255
        x = (x - torch.tensor(nyu.mean).view(3, 1, 1)) / torch.tensor(nyu.std).view(3, 1, 1)
        with torch.no_grad():
            said.append(network(x)[0].numpy())
        whole = torch.from_numpy(decode_depth(file.target(int(position))))
        resized = torch.nn.functional.interpolate(whole[None, None], task.spec.frame, mode="nearest-exact")
        truth.append(resized[0, 0, 1:35, 1:47].numpy())
    scenes.close()
    wanted = {f"depth.{name}": value for name, value in errors(said, truth).items()}
    assert scores.results == pytest.approx(wanted, rel=1e-4)
    assert network.training is False
    recorded = json.loads((tmp_path / "selection.json").read_text())
    assert recorded == scores.selection
    assert recorded["candidates"] == ["as printed"]


def test_training_uses_only_its_split(nyu: Dataset, spec: DepthSpec) -> None:
    """Check that training uses all frames of its split and no others."""
    for split, frames in (("train", 24), ("train+valid", 30)):
        task = begun(replace(spec, data=replace(spec.data, train=split), steps=8), nyu)
        seen = {int(number) for batch in task.feed(0) for number in batch.numbers}
        assert seen == set(nyu.image_numbers(split).tolist())
        assert len(seen) == frames
        task.close()


@pytest.mark.slow
def test_a_resumed_training_gives_the_same_results(spec: DepthSpec, nyu: Dataset, tmp_path: Path) -> None:
    """Check that a training resumed after any update ends bitwise equal to an undisturbed training."""
    assert_resumes_exactly(lambda: begun(spec, nyu), on_the_test, tmp_path, (1, 4))


def on_the_test(task: DepthTraining, folder: Path) -> dict[str, float]:
    """Return the errors on the test split."""
    return task.score(Seal(folder)).results


def test_a_nan_loss_ends_the_training(task: DepthTraining) -> None:
    """Check that the training ends when it is about to report a loss that is not finite."""
    feed = task.feed(0)
    task.update(0, next(feed))
    task.last_metrics()
    task.network.prediction.weight.data.fill_(torch.nan)
    task.update(1, next(feed))
    with pytest.raises(loop.Diverged, match="not finite at update 2"):
        task.last_metrics()


def test_the_width_of_the_decoder() -> None:
    """Check the decoder's widths: 512, 256, 128 and 64 for ResNet-50, and in proportion for other encoders."""
    with torch.device("meta"):
        assert decoder_filters(ResNet("resnet50")) == UP_PROJECTION_FILTERS == (512, 256, 128, 64)
        assert decoder_filters(ResNet("resnet50", 2)) == (1024, 512, 256, 128)
        assert decoder_filters(ResNet("resnet_tiny")) == (16, 8, 4, 2)


def shared(spec: DepthSpec, nyu: Dataset, folder: Path) -> dict[str, Any]:
    """Return the state after two updates on this rank, and the test scores."""

    def gaps(batch: DepthBatch) -> None:
        batch.depths[batch.numbers % 3 == 0] = 0  # the two ranks get different numbers of measured depths

    return results_after_two_updates(begun(spec, nyu), lambda task: on_the_test(task, folder), gaps)


@pytest.mark.slow
@pytest.mark.usefixtures("float64")
def test_two_ranks_make_the_same_updates_as_one(nyu: Dataset, spec: DepthSpec, tmp_path: Path) -> None:
    """Check that two ranks give the same updates and test scores as one rank."""
    assert_same_on_two_ranks(shared, tmp_path, spec, nyu)
