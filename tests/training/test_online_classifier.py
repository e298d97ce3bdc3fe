"""Check that the online classifier learns without affecting the encoder."""

from __future__ import annotations

from dataclasses import replace

import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import BYOL, mechanism_spec, pretrain_spec

UPDATES = 40


def trained(spec: PretrainSpec, digits: Dataset, probe: bool, updates: int = UPDATES) -> Pretraining:
    """Return a pretraining after some updates."""
    batch = spec.schedule.update_batch
    task = Pretraining(spec, digits, Ranks.join(batch, batch), probe)
    feed = task.feed(0)
    for step in range(updates):
        task.update(step, next(feed))
    task.close()
    return task


@pytest.mark.parametrize(
    "spec", [pretrain_spec(BYOL, update=64, statistics=64, epochs=10), mechanism_spec("raft", epochs=1)]
)
def test_the_classifier_does_not_affect_the_encoder(spec: PretrainSpec, digits: Dataset) -> None:
    """Check that the networks are identical, bit for bit, with and without the online classifier."""
    alone, watched = (trained(spec, digits, probe, 5) for probe in (False, True))
    for a, b in zip(alone.state.trained_parameters(), watched.state.trained_parameters(), strict=True):
        assert torch.equal(a, b)
    assert "online_top1" not in alone.last_metrics()


@pytest.mark.slow
def test_the_classifier_learns(digits: Dataset) -> None:
    """Check that the online classifier's accuracy is far above chance (10 %) after a few updates."""
    spec = mechanism_spec("raft", update=64, statistics=64, epochs=10)  # Adam learns faster than LARS
    spec = replace(spec, optimizer=replace(spec.optimizer, base_lr=0.01))
    assert trained(spec, digits, True, 2 * UPDATES).last_metrics()["online_top1"] > 30


def test_the_classifier_resumes_from_a_checkpoint(digits: Dataset) -> None:
    """Check that the online classifier resumes from a checkpoint, or starts from scratch if the checkpoint has none."""
    spec = pretrain_spec(BYOL, update=64, statistics=64, epochs=10)
    first, plain = trained(spec, digits, True, 6), trained(spec, digits, False, 6)
    for before in (first, plain):
        task = Pretraining(spec, digits, Ranks.join(64, 64), True)
        task.load_state_dict(before.state_dict())
        kept = torch.equal(task._classifier.layer.weight, first._classifier.layer.weight)  # type: ignore[union-attr]
        assert kept == (before is first)
        task.update(6, next(task.feed(6)))
        task.close()
