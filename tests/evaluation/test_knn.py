"""Test nearest neighbours against scikit-learn, and that measuring them during a pretraining does not affect it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import torch.distributed as dist
from sklearn.neighbors import KNeighborsClassifier

from harness.config.expansion.expand import expand_table
from harness.config.experiment.built_in import table_ids
from harness.config.find_files import profile_names
from harness.config.settings.profile import read_profile
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation import frozen_encoder
from harness.evaluation.feature_cache import Extraction, FeatureCache
from harness.evaluation.knn import compute as knn
from harness.evaluation.knn.compute import FeatureBank, build_online_knn, can_measure_knn, max_online_images
from harness.evaluation.knn.spec import KnnData, KnnSpec
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult
from harness.models.norm import find_batch_norms
from harness.models.resnet import ResNet
from harness.planning.cost import read_network_costs
from harness.specs.datasets import dataset_facts
from harness.training.distributed import Ranks
from harness.training.pretraining import KNN_MEASUREMENTS, OnlineKnn, Pretraining
from tests.support.centre_features import reference_features
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.recorded_run import run_and_record
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec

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


def scored(
    digits: Dataset,
    folder: Path,
    network: ResNet | None = None,
    train: Any = "train",
    neighbours: tuple[int, ...] = NEIGHBOURS,
) -> EvaluationResult:
    """Evaluate an encoder on the digits dataset; the default is an untrained one."""
    identity = dataset_facts("digits").spec_fields()
    data = KnnData(dataset="digits", train=train, select="valid", test="test", image_size=16, **identity)
    spec = KnnSpec(
        kind="knn",
        evaluation="knn_imagenet",
        evaluation_version=1,
        subject="subject",
        data=data,
        neighbours=neighbours,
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
    valid = [100 * one.score(*seen["valid"]) for one in trained]
    test = [100 * one.score(*seen["test"]) for one in trained]
    best = int(np.argmax(valid))
    found = scored(digits, tmp_path)
    assert found.selection["metric"] == "knn_imagenet.valid.top1"
    assert found.selection["scores"] == pytest.approx(valid)
    assert found.selection["chosen"] == f"neighbours={NEIGHBOURS[best]}"
    assert found.results["knn_imagenet.top1"] == pytest.approx(test[best])
    assert found.results["knn_imagenet.top1"] <= found.results["knn_imagenet.top5"] <= 100


def test_validation_images_are_neighbours_if_there_is_nothing_to_choose(digits: Dataset, tmp_path: Path) -> None:
    seen = {split: reference_features(split, digits, encoder(), 16) for split in ("train", "train+valid", "test")}
    without, expected = (reference(5).fit(*seen[split]).score(*seen["test"]) for split in ("train", "train+valid"))
    assert without != expected
    found = scored(digits, tmp_path, train="train+valid", neighbours=(5,))
    assert found.results["knn_imagenet.top1"] == pytest.approx(100 * expected)
    assert found.selection["scores"] == [None]


@pytest.mark.parametrize("neighbours", [1, 3])
def test_a_class_without_votes_is_not_among_the_top_5(neighbours: int, digits: Dataset, tmp_path: Path) -> None:
    train, (features, labels) = (reference_features(split, digits, encoder(), 16) for split in ("train", "test"))
    nearest = reference(neighbours).fit(*train).kneighbors(features, return_distance=False)
    has_vote = (np.asarray(train[1])[nearest] == np.asarray(labels)[:, None]).any(1)
    found = scored(digits, tmp_path, neighbours=(neighbours,))
    assert found.results["knn_imagenet.top5"] == pytest.approx(100 * has_vote.mean())


def test_a_bank_in_float16(digits: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that features in float16 are stored with 16 bits, and classify like scikit-learn with those of float32."""
    # convolutions in float16 are slow on a CPU, and tests/training/test_precision.py checks their features
    monkeypatch.setattr(frozen_encoder, "forward_in_precision", lambda network, view, _precision: network(view))
    seen = {split: reference_features(split, digits, encoder(), 16) for split in ("train", "valid")}
    ranks = Ranks.split(1)
    extraction = Extraction(crop="224/256", precision="float16")
    store = FeatureCache(None, encoder(), digits, 16, ranks, pytest.fail, extraction)
    classifier = knn.KnnClassifier(store, TEMPERATURE, ranks)
    assert classifier.bank.features.dtype == torch.float16
    expected = 100 * reference(5).fit(*seen["train"]).score(*seen["valid"])
    # rounding may exchange neighbours that are almost equally near, which decides a few of the images
    assert classifier.scores("valid", [5])[0]["top1"] == pytest.approx(expected, abs=2)


def rank_main(_rank: int, digits: Dataset, folder: Path) -> EvaluationResult:
    """Return what one of two ranks finds."""
    return scored(digits, folder)


def test_two_ranks_give_the_same_result_as_one(digits: Dataset, tmp_path: Path) -> None:
    """Check that two ranks, each of which computes half of the features, find the same scores as one."""
    first, second = run_on_two_ranks(rank_main, digits, tmp_path / "two")
    alone = scored(digits, tmp_path / "one")
    assert first == second
    assert first.results == pytest.approx(alone.results)
    assert first.selection["scores"] == pytest.approx(alone.selection["scores"])


SPEC = pretrain_spec(BYOL, epochs=1)
ONE = Ranks.join(8, 8)


@pytest.mark.soak
def test_online_measurements_do_not_change_the_training(digits: Dataset, tmp_path: Path) -> None:
    """Check that losses, networks and random numbers are identical, bit for bit, with and without ten measurements."""
    few = replace(digits, max_images=80)  # 80 images of each of the two splits are 20 updates
    ended = []
    for name, online_knn in (("alone", None), ("watched", OnlineKnn(build_online_knn(SPEC, few, ONE, pytest.fail)))):
        task = Pretraining(SPEC, few, ONE, online_knn=online_knn)
        reports = run_and_record(task, tmp_path / name).reports
        task.close()
        networks = [tensor for network in task.state.networks for tensor in network.state_dict().values()]
        ended.append((reports, [*networks, torch.get_rng_state()]))
    (alone, expected), (watched, found) = ended
    measured = {step: report.pop("pretrain.knn_valid") for step, report in watched.items() if step % 2 == 0}
    assert list(measured) == list(range(2, 21, 2))
    assert all(0 < top1 <= 100 for top1 in measured.values())
    assert watched == alone
    assert all(map(torch.equal, found, expected, strict=True))


def test_an_encoder_whose_statistics_are_shared(digits: Dataset) -> None:
    encoder = ResNet("resnet_tiny")
    group = dist.ProcessGroup(dist.HashStore(), 0, 1)
    measure = build_online_knn(SPEC, replace(digits, max_images=80), ONE, pytest.fail)
    alone = measure(encoder)
    for layer in find_batch_norms(encoder):
        layer.group = group
    assert measure(encoder) == alone
    assert encoder.training


def test_a_dataset_without_classes_or_validation_images(digits: Dataset) -> None:
    manifest = replace(digits.manifest, counts={**digits.manifest.counts, "valid": 0})
    for lacking in (replace(digits, manifest=manifest), replace(digits, facts=replace(digits.facts, record="boxes"))):
        assert not can_measure_knn(lacking)
    assert can_measure_knn(digits)


@pytest.mark.parametrize(
    "profile",
    [
        pytest.param(name, marks=pytest.mark.slow if name == "imagenet" else pytest.mark.calibrate)
        for name in profile_names()
        if read_profile(name).machine != "cpu"
    ],
)
def test_measurements_cost_less_than_one_percent(profile: str) -> None:
    specs = {m.pretraining for table in table_ids() for m in expand_table(table, profile, seeds=1).cell_seeds}
    known = read_network_costs()
    # a learning rate of 0 trains nothing: such a run only measures RAFT's losses of the initial weights, in ten epochs
    for spec in specs:
        if not spec or spec.objective.name == "supervised" or not spec.optimizer.base_lr:
            continue
        work = spec.workload(known, {})
        facts = dataset_facts(spec.data.dataset)
        encoder, forward = known.encoder_cost(work.shape)
        bank = min(facts.images("train"), max_online_images(spec))
        scored = facts.images("valid")
        assert KNN_MEASUREMENTS * 2 * ((bank + scored) * forward + bank * scored * encoder.features) < 0.01 * work.flops


@pytest.mark.parametrize(("most", "bank"), [(None, 1097), (300, 300)])
def test_the_images_of_a_measurement(
    most: int | None, bank: int, digits: Dataset, monkeypatch: pytest.MonkeyPatch
) -> None:
    if most:
        monkeypatch.setattr("harness.evaluation.knn.compute.max_online_images", lambda _spec: most)
    encoder = ResNet("resnet_tiny")
    seen = []
    encoder.register_forward_hook(lambda _module, _images, features: seen.append(len(features)))
    build_online_knn(SPEC, digits, ONE, pytest.fail)(encoder)
    assert sum(seen) == bank + len(digits.positions("valid"))
