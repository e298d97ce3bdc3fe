"""Test depth estimation: updates against plain torch, loss and metrics against their formulas, resumption, ranks."""

import copy
import json
import math
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from torch import Tensor
from torch.optim.lr_scheduler import CosineAnnealingLR

from harness.config.expansion.expand import expand_table
from harness.config.find_files import profile_names
from harness.core.errors import DataError
from harness.data.loading.dense import DenseLoader
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import decode_depth
from harness.evaluation.depth.compute import DepthTally, DepthTraining, decoder_filters, reverse_huber_loss
from harness.evaluation.depth.frames import DepthBatch, DepthTestTransform
from harness.evaluation.depth.network import UP_PROJECTION_FILTERS
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.seal import Seal
from harness.models.norm import update_running_stats
from harness.models.resnet import ResNet
from harness.specs.base import DenseData
from harness.specs.datasets import dataset_facts
from harness.training.distributed import Ranks
from tests.support.runs.recorded_run import run_and_record
from tests.support.runs.task_checks import assert_resumes_exactly, assert_same_on_two_ranks, results_after_two_updates
from tests.support.simulated_ranks import score_on_ranks
from tests.support.tiers import soak_except

CPU = torch.device("cpu")
SYNTHETIC = "nyu-depth-synthetic"


@pytest.fixture(scope="module")
def nyu(data: Path) -> Dataset:
    """Return the synthetic version of NYU Depth: 30 training and 10 test frames, in which near pixels are bright."""
    prepare_dataset(SYNTHETIC, data, lambda _: None)
    return open_dataset(SYNTHETIC, data)


@pytest.fixture
def spec() -> DepthSpec:
    """Return an evaluation with the paper's colour changes, but with small frames and batches."""
    return DepthSpec(
        kind="depth",
        evaluation="depth",
        evaluation_version=1,
        subject="0" * 16,
        data=DenseData(
            dataset=SYNTHETIC,
            train="train+valid",
            select="valid",
            test="test",
            **dataset_facts(SYNTHETIC).spec_fields(),
        ),
        frame=(36, 48),
        crop=(34, 46),
        flip_prob=0.5,
        grayscale_prob=0.3,
        brightness=0.1255,
        saturation=(0.5, 1.5),
        hue=0.2,
        learning_rate=0.02,
        steps=6,
        batch_size=8,
        momentum=0.9,
        weight_decay=5e-4,
        seed=0,
    )


def begun(spec: DepthSpec, nyu: Dataset) -> DepthTraining:
    """Return a new training that starts from a fixed random encoder."""
    torch.manual_seed(5)
    return DepthTraining(spec, ResNet("resnet_tiny"), nyu, Ranks.join(spec.batch_size, spec.batch_size, threads=2))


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
    task = begun(replace(spec, weight_decay=1e-2, batch_size=2), nyu)
    network = copy.deepcopy(task.network)
    weights = [p for p in network.parameters() if p.ndim > 1]
    others = [p for p in network.parameters() if p.ndim <= 1]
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
    evaluation = expand_table("4b", profile, cell_id="byol").cell_seeds[0].evaluation
    assert isinstance(evaluation, DepthSpec)
    return evaluation


@pytest.mark.parametrize("profile", soak_except(profile_names(), "laptop", "imagenet"))
def test_every_profile_warms_up_and_decays(profile: str, task: DepthTraining) -> None:
    """Check that the learning rate rises from 0 for a twentieth of the updates, and then follows torch's cosine."""
    task.spec = declared(profile)
    peak, steps, warmup = task.spec.learning_rate, task.spec.steps, task.spec.steps // 20
    optimizer = torch.optim.SGD([torch.zeros(1)], lr=peak)
    cosine = CosineAnnealingLR(optimizer, steps - warmup)
    expected = list(np.linspace(0, peak, warmup, endpoint=False))
    for _ in range(steps - warmup):
        expected += cosine.get_last_lr()
        optimizer.step()
        cosine.step()
    np.testing.assert_allclose([task.learning_rate(step) for step in range(steps)], expected, rtol=1e-6)


@pytest.mark.soak
def test_the_last_updates_hardly_change_the_score(nyu: Dataset, spec: DepthSpec) -> None:
    """Check that the score at `laptop` does not depend on exactly when the training ends.

    The scores after the last ten updates must differ by less than BYOL and SimCLR do in the paper: 1.3 points.
    """
    validation = replace(spec.data, train="train", test="valid")
    small = replace(declared("laptop"), data=validation, frame=spec.frame, crop=spec.crop, batch_size=4, seed=10)
    task = begun(small, nyu)
    scores = []
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
        if step >= task.total - 10:
            scores.append(task._score_test_split()["pct_1.25"])
    task.close()
    assert max(scores) - min(scores) < 1.3
    assert min(scores) > 90, "a network that learns nothing has a steady score too"


def errors(said: list[np.ndarray], truth: list[np.ndarray]) -> dict[str, float]:
    """Return the paper's five metrics of depth estimation, computed over all pixels."""
    p = np.concatenate([one.ravel() for one in said]).astype(np.float64)
    d = np.concatenate([one.ravel() for one in truth]).astype(np.float64)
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
def test_a_short_training_beats_the_trivial_baseline(nyu: Dataset, spec: DepthSpec, tmp_path: Path) -> None:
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
    file = Beton(nyu.beton_path("test"))
    network = task.network.eval()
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
    assert recorded["candidates"] == [recorded["chosen"]]


def test_every_rank_reports_the_errors_of_all_frames(task: DepthTraining, tmp_path: Path) -> None:
    def score(ranks: Ranks) -> dict[str, float]:
        task.ranks = ranks
        return on_the_test(task, tmp_path)

    alone = score(task.ranks)
    assert score_on_ranks(3, score) == [pytest.approx(alone)] * 3


@pytest.mark.soak
def test_a_resumed_training_gives_the_same_results(spec: DepthSpec, nyu: Dataset, tmp_path: Path) -> None:
    """Check that a training resumed after any update ends bitwise equal to an undisturbed training."""
    assert_resumes_exactly(lambda: begun(spec, nyu), on_the_test, tmp_path, (1, 4))


def on_the_test(task: DepthTraining, folder: Path) -> dict[str, float]:
    """Return the errors on the test split."""
    return task.score(Seal(folder)).results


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


@pytest.mark.soak
@pytest.mark.usefixtures("float64")
def test_two_ranks_make_the_same_updates_as_one(nyu: Dataset, spec: DepthSpec, tmp_path: Path) -> None:
    assert_same_on_two_ranks(shared, tmp_path, spec, nyu)


def alone(x: Tensor) -> Tensor:
    """Return `x` unchanged, as a gather over a single rank does."""
    return x


def draw(seed: int = 0) -> tuple[Tensor, Tensor]:
    """Return predictions and depths of four images; pixels without depth are 0, as in NYU, or NaN."""
    generator = torch.Generator().manual_seed(seed)
    depth = 10 * torch.rand(4, 5, 3, dtype=torch.float64, generator=generator)
    predicted = depth + torch.randn(4, 5, 3, dtype=torch.float64, generator=generator)
    gaps = torch.rand(4, 5, 3, generator=generator)
    depth[gaps < 0.2] = 0
    depth[gaps > 0.9] = torch.nan
    predicted[gaps < 0.2] = 100  # these pixels have no depth; if they counted, they would have the largest error
    return predicted, depth


def written_out_loss(predicted: list[float], depth: list[float]) -> float:
    """Return Laina et al.'s equation (2) with c = max |x| / 5, averaged over the pixels with a depth."""
    errors = [abs(p - d) for p, d in zip(predicted, depth, strict=True) if math.isfinite(d) and d > 0]
    c = max(errors) / 5
    return sum(x if x <= c else (x * x + c * c) / (2 * c) for x in errors) / len(errors)


@settings(max_examples=25, deadline=None)
@given(st.integers(0, 10_000))
def test_the_loss_equals_the_paper(seed: int) -> None:
    predicted, depth = draw(seed)
    loss = reverse_huber_loss(predicted, depth, gather=alone)
    expected = written_out_loss(predicted.flatten().tolist(), depth.flatten().tolist())
    assert loss.item() == pytest.approx(expected, rel=1e-12)


def test_the_gradient_equals_the_formula() -> None:
    """Check the gradient: sign(x) for errors |x| <= c and x / c for larger errors, divided by the number of pixels."""
    predicted, depth = draw()
    predicted.requires_grad_()
    reverse_huber_loss(predicted, depth, gather=alone).backward()
    known = torch.isfinite(depth) & (depth > 0)
    x = (predicted.detach() - depth)[known]
    c = x.abs().max() / 5
    expected = torch.where(x.abs() <= c, x.sign(), x / c) / known.sum()
    assert predicted.grad is not None
    torch.testing.assert_close(predicted.grad[known], expected)
    assert not predicted.grad[~known].any()


def test_the_largest_error_is_taken_over_all_ranks() -> None:
    predicted, depth = draw()
    predicted.requires_grad_()
    whole = reverse_huber_loss(predicted, depth, gather=alone)
    (expected,) = torch.autograd.grad(whole, predicted)
    known = torch.isfinite(depth) & (depth > 0)
    error = (predicted.detach() - depth).where(known, 0).abs()
    gathered = [torch.stack([part.max() for part in error.split(2)]), torch.stack([k.sum() for k in known.split(2)])]
    assert gathered[0][0] != gathered[0][1]
    assert gathered[1][0] != gathered[1][1]
    losses = []
    for part, truth in zip(predicted.split(2), depth.split(2), strict=True):
        answers = iter(gathered)
        losses.append(reverse_huber_loss(part, truth, gather=lambda x, answers=answers: next(answers).to(x.dtype)))
    loss = torch.stack(losses).mean()
    torch.testing.assert_close(loss, whole)
    torch.testing.assert_close(torch.autograd.grad(loss, predicted)[0], expected)


@pytest.mark.parametrize("truth", [2.0, 0.0, torch.nan])
def test_without_errors_or_depths_the_loss_is_0(truth: float) -> None:
    predicted = torch.full((2, 3, 3), 2.0, requires_grad=True)
    loss = reverse_huber_loss(predicted, torch.full((2, 3, 3), truth), gather=alone)
    loss.backward()
    assert loss.item() == 0
    assert predicted.grad is not None
    assert not predicted.grad.any()


def scored(predicted: Tensor, depth: Tensor) -> dict[str, float]:
    """Return the depth metrics of predictions that are all added in a single call."""
    tally = DepthTally(CPU)
    tally.add(predicted, depth)
    return tally.results()


@settings(max_examples=50, deadline=None)
@given(st.integers(0, 10_000))
def test_metrics_equal_their_definitions(seed: int) -> None:
    """Check that the metrics are averaged over all pixels with a depth, not over images."""
    generator = np.random.default_rng(seed)
    depth = generator.uniform(0.5, 10, (2, 6, 5))
    predicted = depth * np.exp(generator.normal(0, 0.4, depth.shape))
    depth[1, :4] = 0
    depth[0, 0, 0] = np.nan
    pairs = [(p, d) for p, d in zip(predicted.flat, depth.flat, strict=True) if math.isfinite(d) and d > 0]
    assert len(pairs) == 29 + 10
    ratios = [max(d / p, p / d) for p, d in pairs]
    expected = {
        "pct_1.25": 100 * sum(r < 1.25 for r in ratios) / len(pairs),
        "pct_1.25_2": 100 * sum(r < 1.25**2 for r in ratios) / len(pairs),
        "pct_1.25_3": 100 * sum(r < 1.25**3 for r in ratios) / len(pairs),
        "rms": math.sqrt(sum((p - d) ** 2 for p, d in pairs) / len(pairs)),
        "rel": sum(abs(p - d) / d for p, d in pairs) / len(pairs),
    }
    parts = DepthTally(CPU)
    for image in (1, 0):
        parts.add(torch.from_numpy(predicted[image]), torch.from_numpy(depth[image]))
    for got in (scored(torch.from_numpy(predicted), torch.from_numpy(depth)), parts.results()):
        assert got == pytest.approx(expected, rel=1e-12)


def test_a_ratio_at_a_threshold_is_not_within_it() -> None:
    """Check an example with ratios of 1, 1.25, 2 and 1.5; a ratio of exactly 1.25 does not count as below 1.25."""
    got = scored(torch.tensor([3.0, 5.0, 2.0, 2.0]), torch.tensor([3.0, 4.0, 4.0, 3.0]))
    shares = {"pct_1.25": 25.0, "pct_1.25_2": 75.0, "pct_1.25_3": 75.0}
    assert got == pytest.approx({**shares, "rms": math.sqrt(6 / 4), "rel": (0 + 1 / 4 + 1 / 2 + 1 / 3) / 4})


def test_negative_predictions_are_within_no_threshold() -> None:
    """Check that predictions of 0 or less never count as accurate, even if their ratios are below 1.25."""
    got = scored(torch.tensor([-2.0, 0.0, 2.0]), torch.full((3,), 2.0))
    assert got["pct_1.25_3"] == pytest.approx(100 / 3)
    assert got["rel"] == pytest.approx((2 + 1 + 0) / 3)


@pytest.mark.parametrize("value", [torch.nan, torch.inf, -torch.inf])
def test_predictions_that_are_not_finite_have_infinite_errors(value: float) -> None:
    got = scored(torch.tensor([value, 2.0]), torch.tensor([1.0, 2.0]))
    assert got == {"pct_1.25": 50, "pct_1.25_2": 50, "pct_1.25_3": 50, "rms": math.inf, "rel": math.inf}


def test_pixels_without_a_depth_are_ignored() -> None:
    depth = torch.tensor([1.0, 0.0, torch.nan, -1.0])
    assert scored(torch.tensor([1.0, 5.0, torch.nan, 5.0]), depth) == scored(torch.ones(1), torch.ones(1))
    with pytest.raises(DataError):  # the same pixels, without the only one that has a depth
        scored(torch.tensor([5.0, torch.nan, 5.0]), depth[1:])
