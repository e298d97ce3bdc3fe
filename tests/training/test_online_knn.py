"""Check that the accuracy of nearest neighbours is measured during a pretraining without affecting it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.tasks.knn import online_knn
from harness.training.pretraining import Pretraining
from harness.training.process_group import Ranks
from tests.support.recorded_run import run
from tests.support.small_pretrainings import BYOL, pretrain

SPEC, ONE = pretrain(BYOL, epochs=1), Ranks.join(8, 8)


def test_the_training_stays_the_same(digits: Dataset, tmp_path: Path) -> None:
    """Check that losses, networks and random numbers are identical, bit for bit, with and without ten measurements."""
    few = replace(digits, excerpt=80)  # 80 images of each of the two splits are 20 updates
    ended = []
    for name, knn in (("alone", None), ("watched", online_knn(SPEC, few, ONE, pytest.fail))):
        task = Pretraining(SPEC, few, ONE, online_knn=knn)
        reports = run(task, tmp_path / name).reports
        task.close()
        networks = [tensor for network in task.state.networks for tensor in network.state_dict().values()]
        ended.append((reports, [*networks, torch.get_rng_state()]))
    (alone, expected), (watched, found) = ended
    measured = {step: report.pop("pretrain.knn_valid") for step, report in watched.items() if step % 2 == 0}
    assert list(measured) == list(range(2, 21, 2))
    assert all(0 < top1 <= 100 for top1 in measured.values())
    assert all(watched[step].pop("pretrain.knn_valid_top5") > top1 for step, top1 in measured.items())
    assert watched == alone
    assert all(map(torch.equal, found, expected))


def test_a_dataset_without_classes_or_held_out_images(digits: Dataset) -> None:
    """Check that nothing is measured, and that a single note says why."""
    manifest = replace(digits.manifest, counts={**digits.manifest.counts, "valid": 0})
    for lacking in (replace(digits, manifest=manifest), replace(digits, facts=replace(digits.facts, record="boxes"))):
        notes: list[str] = []
        assert online_knn(SPEC, lacking, ONE, notes.append) is None
        assert notes == ["no kNN accuracy is reported, because digits lacks class labels or held-out images"]
