"""Test the nearest-neighbour evaluation against scikit-learn, on random features and on those of an encoder."""

from __future__ import annotations

import math
from pathlib import Path

import numpy as np
import pytest
import torch
from sklearn.neighbors import KNeighborsClassifier

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation import frozen_encoder, knn
from harness.evaluation.feature_cache import Extraction, FeatureCache
from harness.evaluation.knn import FeatureBank
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult
from harness.models.resnet import ResNet
from harness.specs.base import CentreCropData
from harness.specs.datasets import DATASETS
from harness.specs.knn import KnnSpec
from harness.training.distributed import Ranks
from harness.training.loop import Diverged
from tests.support.centre_features import reference_features
from tests.support.ranks import run_on_two_ranks

NEIGHBOURS, TEMPERATURE = (200, 5, 2000), 0.07  # 2000 is more than the 1097 training images


def reference(neighbours: int) -> KNeighborsClassifier:
    """Return scikit-learn's classifier, in which training images vote with exp(cosine similarity / temperature)."""

    def weights(distances: np.ndarray) -> np.ndarray:
        return np.exp((1 - distances) / TEMPERATURE)

    return KNeighborsClassifier(neighbours, weights=weights, metric="cosine", algorithm="brute")


def encoder() -> ResNet:
    """Return an untrained encoder."""
    torch.manual_seed(0)
    return ResNet("resnet_tiny")


def scored(digits: Dataset, folder: Path, network: ResNet | None = None) -> EvaluationResult:
    """Evaluate an encoder on the digits dataset; the default is an untrained one."""
    identity = DATASETS["digits"].spec_fields()
    data = CentreCropData(dataset="digits", train="train", select="valid", test="test", image_size=16, **identity)
    spec = KnnSpec(
        kind="knn",
        evaluation="knn_imagenet",
        evaluation_version=1,
        subject="subject",
        data=data,
        neighbours=NEIGHBOURS,
        temperature=TEMPERATURE,
        precision="float32",
    )
    world = torch.distributed.get_world_size() if torch.distributed.is_initialized() else 1
    ranks = Ranks.split(world)
    store = FeatureCache(None, network or encoder(), digits, 16, ranks, pytest.fail, Extraction(crop=spec.crop))
    return knn.evaluate_knn(spec, store, ranks, Seal(folder))


@pytest.mark.parametrize("chunk", [7, 100, 1 << 14])
def test_votes_equal_scikit_learns(chunk: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the share of the votes that each class gets, however many training images are compared at a time."""
    monkeypatch.setattr(knn, "CHUNK_IMAGES", chunk)
    generator = torch.Generator().manual_seed(0)
    features, others = torch.randn(350, 8, generator=generator, dtype=torch.float64).split((300, 50))
    labels = torch.arange(300) % 6
    bank = FeatureBank(torch.nn.functional.normalize(features), labels, 6)
    for k, votes in zip((1, 20, 999), bank.votes(others, (1, 20, 999), TEMPERATURE), strict=True):
        expected = reference(min(k, 300)).fit(features, labels).predict_proba(others)
        np.testing.assert_allclose(votes / votes.sum(1, keepdim=True), expected, rtol=1e-9, atol=1e-12)


def test_the_best_number_of_neighbours_is_tested(digits: Dataset, tmp_path: Path) -> None:
    """Check all validation scores, the choice and the test accuracy against scikit-learn's, for the same features."""
    seen = {split: reference_features(split, digits, encoder(), 16) for split in ("train", "valid", "test")}
    trained = [reference(min(k, len(seen["train"][1]))).fit(*seen["train"]) for k in NEIGHBOURS]
    valid, test = ([100 * one.score(*seen[split]) for one in trained] for split in ("valid", "test"))
    best = int(np.argmax(valid))
    found = scored(digits, tmp_path)
    assert found.selection["metric"] == "knn_imagenet.valid.top1"
    assert found.selection["scores"] == pytest.approx(valid)
    assert found.selection["chosen"] == f"neighbours={NEIGHBOURS[best]}"
    assert found.results["knn_imagenet.top1"] == pytest.approx(test[best])
    assert found.results["knn_imagenet.top1"] <= found.results["knn_imagenet.top5"] <= 100


def test_a_bank_in_float16(digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that features in float16 are stored with 16 bits, and classify like scikit-learn with those of float32."""
    # convolutions in float16 are slow on a CPU, and tests/training/test_loss_scaling.py checks their features
    monkeypatch.setattr(frozen_encoder, "forward_in_precision", lambda network, view, _precision: network(view))
    seen = {split: reference_features(split, digits, encoder(), 16) for split in ("train", "valid")}
    ranks, extraction = Ranks.split(1), Extraction(crop="224/256", precision="float16")
    store = FeatureCache(None, encoder(), digits, 16, ranks, pytest.fail, extraction)
    classifier = knn.KnnClassifier(store, TEMPERATURE, ranks)
    assert classifier.bank.features.dtype == torch.float16
    expected = 100 * reference(5).fit(*seen["train"]).score(*seen["valid"])
    # rounding may exchange neighbours that are almost equally near, which decides a few of the images
    assert classifier.scores("valid", [5])[0]["top1"] == pytest.approx(expected, abs=2)


def test_features_that_are_not_finite(digits: Dataset, tmp_path: Path) -> None:
    """Check that an encoder with NaN weights counts as diverged, and that no choice is recorded for it."""
    broken = encoder()
    broken.conv1.weight.data.fill_(math.nan)
    with pytest.raises(Diverged, match="gives 1097 images features that are not finite"):
        scored(digits, tmp_path, broken)
    assert not list(tmp_path.iterdir())


def rank_main(_rank: int, digits: Dataset, folder: Path) -> EvaluationResult:
    """Return what one of two ranks finds."""
    return scored(digits, folder)


@pytest.mark.slow
def test_two_ranks_give_the_same_result_as_one(digits: Dataset, tmp_path: Path) -> None:
    """Check that two ranks, each of which computes half of the features, find the same scores as one."""
    first, second = run_on_two_ranks(rank_main, digits, tmp_path / "two")
    alone = scored(digits, tmp_path / "one")
    assert first == second
    assert first.results == pytest.approx(alone.results)
    assert first.selection["scores"] == pytest.approx(alone.selection["scores"])
