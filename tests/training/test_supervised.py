"""Check supervised pretraining: its first updates against plain torch, and the files it leaves."""

from __future__ import annotations

import math
from collections.abc import Iterator
from pathlib import Path

import pytest
import torch
import torch.nn.functional as F
from safetensors.torch import load_file

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.classification import Scorer
from harness.models.heads import build_classifier, build_resnet
from harness.models.norm import BATCH_STATISTICS, find_batch_norms, update_running_stats
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import supervised_spec

CPU = torch.device("cpu")


@pytest.fixture
def task(digits: Dataset) -> Iterator[Pretraining]:
    """Return a supervised training with updates of 64 images, whose halves have separate batch-norm statistics."""
    made = Pretraining(supervised_spec(update=64, statistics=32, epochs=2), digits, Ranks.join(64, 32))
    yield made
    made.close()


@pytest.mark.usefixtures("float64")
def test_first_updates_equal_plain_torch(task: Pretraining, digits: Dataset) -> None:
    """Check the first updates against torch's SGD and cross-entropy in a simple loop."""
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
    """Check that only the encoder is saved, without the classifier and with the encoder's parameter names."""
    task.save_encoder(tmp_path / "encoder.safetensors")
    saved, encoder = load_file(tmp_path / "encoder.safetensors"), task.state.method.network.encoder.state_dict()
    assert saved.keys() == encoder.keys()
    assert all(torch.equal(saved[name], encoder[name]) for name in saved)


def test_scores_use_running_statistics(task: Pretraining, digits: Dataset) -> None:
    """Check that a network is scored with its running statistics, which the test images leave as they are."""
    feed = task.feed(0)
    for step in range(2):
        task.update(step, next(feed))
    network, scorer = task.state.method.network, Scorer(digits, task.spec.data.image_size, task.ranks)
    scores = scorer.score_network(network, "test")
    assert not any(norm.seen_count.any() for norm in find_batch_norms(network))
    network.eval()
    assert [scores] == scorer.scores("test", 1, lambda views: torch.cat([network(one) for one in views.split(8)])[None])


def test_diagnostics(task: Pretraining) -> None:
    """Check that `train_top1` is the accuracy on the images of an update, and that results average five reports."""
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
    assert task.results() == {
        f"pretrain.{name}": pytest.approx(sum(one[name] for one in reports[-5:]) / 5) for name in ("loss", "train_top1")
    }
    assert task.collapse_flags() == {}
