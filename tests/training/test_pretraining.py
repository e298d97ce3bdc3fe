"""Check a supervised pretraining against plain torch, and that calibrated batch norms keep an encoder's features."""

import copy
import math
from collections.abc import Iterator
from pathlib import Path

import pytest
import timm
import torch
import torch.nn.functional as F
from safetensors.torch import load_file
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.evaluation.classification import Scorer
from harness.models.heads import build_classifier, build_resnet
from harness.models.norm import BATCH_STATISTICS, adopt_batch_norms, find_batch_norms, update_running_stats
from harness.models.resnet import ResNet
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining, calibrate_norms, load_calibration_views
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec, supervised_spec
from tests.support.runs.task_checks import bitwise_equal


@pytest.fixture
def task(digits: Dataset) -> Iterator[Pretraining]:
    """Return a supervised training with updates of 64 images, whose halves have separate batch-norm statistics."""
    made = Pretraining(supervised_spec(update=64, statistics=32, epochs=2), digits, Ranks.join(64, 32))
    yield made
    made.close()


@pytest.mark.usefixtures("float64")
def test_supervised_updates_equal_plain_torch(task: Pretraining, digits: Dataset) -> None:
    torch.manual_seed(task.spec.seed)
    network = build_classifier(task.spec.model, build_resnet(task.spec.model), digits.classes).double()
    decayed = [p for p in network.parameters() if p.ndim > 1]
    spared = [p for p in network.parameters() if p.ndim <= 1]
    groups = [{"params": decayed, "weight_decay": 1e-2}, {"params": spared, "weight_decay": 0.0}]
    optimizer = torch.optim.SGD(groups, lr=0.0, momentum=0.9, nesterov=True)
    for step, batch in zip(range(4), task.feed(0), strict=False):
        optimizer.zero_grad()
        losses = []
        for (view,), labels in zip(batch.microbatches, batch.labels.split(32), strict=True):
            losses.append(F.cross_entropy(network(view), labels, label_smoothing=0.1))
        (sum(losses) / 2).backward()
        for group in optimizer.param_groups:
            group["lr"] = 64 / 256 * (1 + math.cos(math.pi * step / (2 * 1297 // 64))) / 2
        optimizer.step()
        update_running_stats([network])
        task.update(step, batch)
        assert task.last_metrics()["loss"] == pytest.approx(sum(loss.item() for loss in losses) / 2, rel=1e-12)
    ours = task.state.method.network.state_dict()
    for name, value in network.state_dict().items():
        torch.testing.assert_close(ours[name], value, rtol=1e-10, atol=1e-12, msg=lambda text, name=name: name + text)


def test_only_the_encoder_is_saved(task: Pretraining, tmp_path: Path) -> None:
    task.save_encoder(tmp_path / "encoder.safetensors")
    saved = load_file(tmp_path / "encoder.safetensors")
    encoder = task.state.method.network.encoder.state_dict()
    assert saved.keys() == encoder.keys()
    assert all(torch.equal(saved[name], encoder[name]) for name in saved)


def test_scores_use_running_statistics(task: Pretraining, digits: Dataset) -> None:
    """Check that a network is scored with its running statistics, which the test images leave as they are."""
    feed = task.feed(0)
    for step in range(2):
        task.update(step, next(feed))
    network = task.state.method.network
    scorer = Scorer(digits, task.spec.data.image_size, task.ranks)
    scores = scorer.score_network(network, "test")
    assert not any(norm.seen_count.any() for norm in find_batch_norms(network))
    network.eval()
    assert [scores] == scorer.scores("test", 1, lambda views: torch.cat([network(one) for one in views.split(8)])[None])


def test_train_top1_is_the_accuracy_of_the_update_and_results_average_five_reports(task: Pretraining) -> None:
    reports = []
    for step, batch in zip(range(7), task.feed(0), strict=False):
        before = [task.state.method.network(view).argmax(1) for (view,) in batch.microbatches]
        for norm in find_batch_norms(task.state.method.network):
            for name in BATCH_STATISTICS:
                getattr(norm, name).zero_()
        task.update(step, batch)
        reports.append(task.last_metrics())
        rightly = (torch.cat(before) == batch.labels).double().mean()
        assert reports[-1]["train_top1"] == pytest.approx(100 * float(rightly))
    expected = {}
    for name in ("loss", "train_top1"):
        mean = sum(one[name] for one in reports[-5:]) / 5
        expected[f"pretrain.{name}"] = pytest.approx(mean)
    assert task.results() == expected
    assert task.collapse_flags() == {}


def calibrate_copy(theirs: nn.Module, views: Tensor) -> nn.Module:
    """Give torch's network statistics that do not suit the views; return a copy with the tensors of a calibration."""
    for tensor in theirs.state_dict().values():
        if tensor.ndim == 1:
            tensor.add_(torch.rand_like(tensor))
    ours = copy.deepcopy(theirs)
    calibrated = copy.deepcopy(theirs)
    adopt_batch_norms(ours)
    calibrate_norms(ours, views)
    assert ours.training
    calibrated.load_state_dict(ours.state_dict())
    return calibrated


@pytest.mark.parametrize("name", ["test_resnet", "test_efficientnet"])
@torch.no_grad()
@pytest.mark.usefixtures("float64")
def test_training_mode_gives_the_features_of_the_given_weights(name: str) -> None:
    """Check with the batch norms of torch and timm, of which the latter include their activation."""
    torch.manual_seed(0)
    given = timm.create_model(name, num_classes=0)
    views, others = torch.randn(2, 4, 3, 32, 32)
    calibrated = calibrate_copy(given, views)
    features = given.eval()(views)
    torch.testing.assert_close(calibrated.eval()(others), given(others))
    torch.testing.assert_close(calibrated.train()(views), features)
    assert not torch.allclose(given.train()(views), features, rtol=0.1)


@pytest.mark.usefixtures("float64")
def test_a_constant_channel_and_a_norm_without_parameters_keep_their_output() -> None:
    given = nn.Sequential(nn.BatchNorm1d(3), nn.BatchNorm1d(3, affine=False))
    views, others = torch.randn(2, 8, 3)
    views[:, 0] = 0
    torch.testing.assert_close(calibrate_copy(given, views).eval()(others), given.eval()(others))


def calibrate_on_rank(rank: int, data: Path) -> dict[str, Tensor]:
    torch.manual_seed(0)
    torch.set_default_dtype(torch.float64)
    encoder = ResNet("resnet_tiny")
    spec = pretrain_spec(BYOL)
    views = load_calibration_views(spec, open_dataset("digits", data), Ranks.join(8, 8))
    calibrate_norms(encoder, views + 1e-6 * rank)  # as if the second device rounded differently
    return dict(encoder.state_dict())


@pytest.mark.slow
@pytest.mark.usefixtures("float64")
def test_two_processes_start_with_the_weights_of_one(data: Path) -> None:
    first, second = run_on_two_ranks(calibrate_on_rank, data)
    assert bitwise_equal(first, second)
    torch.testing.assert_close(first, calibrate_on_rank(0, data))
