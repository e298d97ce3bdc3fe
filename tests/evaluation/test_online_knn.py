"""Check that the accuracy of nearest neighbours is measured during a pretraining without affecting it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import torch
import torch.distributed as dist

from harness.config.expand import expand_table
from harness.config.experiment import table_ids
from harness.config.names import profile_names
from harness.config.profile import read_profile
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.knn import build_online_knn, max_online_images
from harness.launch.cost import read_network_costs
from harness.models.norm import find_batch_norms
from harness.models.resnet import ResNet
from harness.specs.datasets import DATASETS
from harness.training.distributed import Ranks
from harness.training.pretraining import KNN_MEASUREMENTS, OnlineKnn, Pretraining
from tests.support.runs.recorded_run import run_and_record
from tests.support.runs.small_pretrainings import BYOL, pretrain_spec

SPEC, ONE = pretrain_spec(BYOL, epochs=1), Ranks.join(8, 8)


def test_the_training_stays_the_same(digits: Dataset, tmp_path: Path) -> None:
    """Check that losses, networks and random numbers are identical, bit for bit, with and without ten measurements."""
    few = replace(digits, rehearsal_images=80)  # 80 images of each of the two splits are 20 updates
    ended = []
    for name, knn in (("alone", None), ("watched", OnlineKnn(build_online_knn(SPEC, few, ONE, pytest.fail)))):
        task = Pretraining(SPEC, few, ONE, online_knn=knn)
        reports = run_and_record(task, tmp_path / name).reports
        task.close()
        networks = [tensor for network in task.state.networks for tensor in network.state_dict().values()]
        ended.append((reports, [*networks, torch.get_rng_state()]))
    (alone, expected), (watched, found) = ended
    measured = {step: report.pop("pretrain.knn_valid") for step, report in watched.items() if step % 2 == 0}
    assert list(measured) == list(range(2, 21, 2))
    assert all(0 < top1 <= 100 for top1 in measured.values())
    assert watched == alone
    assert all(map(torch.equal, found, expected))


def test_an_encoder_whose_statistics_are_shared(digits: Dataset) -> None:
    """Check the encoder of a training on several processes, whose batch norms hold a group that cannot be copied."""
    encoder, group = ResNet("resnet_tiny"), dist.ProcessGroup(dist.HashStore(), 0, 1)
    measure = build_online_knn(SPEC, replace(digits, rehearsal_images=80), ONE, pytest.fail)
    alone = measure(encoder)
    for layer in find_batch_norms(encoder):
        layer.group = group
    assert measure(encoder) == alone
    assert encoder.training


def test_a_dataset_without_classes_or_validation_images(digits: Dataset) -> None:
    """Check that nothing is measured, and that a single note says why."""
    manifest = replace(digits.manifest, counts={**digits.manifest.counts, "valid": 0})
    for lacking in (replace(digits, manifest=manifest), replace(digits, facts=replace(digits.facts, record="boxes"))):
        notes: list[str] = []
        assert build_online_knn(SPEC, lacking, ONE, notes.append) is None
        assert notes == ["no kNN accuracy is reported, because digits lacks class labels or validation images"]


@pytest.mark.parametrize(
    "profile",
    [
        pytest.param(name, marks=pytest.mark.slow if name == "imagenet" else pytest.mark.calibrate)
        for name in profile_names()
        if read_profile(name)[0].machine != "cpu"
    ],
)
def test_measurements_cost_less_than_one_percent(profile: str) -> None:
    """Check by the planner's costs that all measurements need less than 1 % of any pretraining on GPUs."""
    specs, known = (
        {m.pretraining for table in table_ids() for m in expand_table(table, profile, seeds=1).replicates},
        read_network_costs(),
    )
    # a learning rate of 0 trains nothing: such a run only measures RAFT's losses of the initial weights, in ten epochs
    for spec in (one for one in specs if one and one.objective.name != "supervised" and one.optimizer.base_lr):
        work, facts = spec.workload(known, {}), DATASETS[spec.data.dataset]
        encoder, forward = known.encoder_cost(work.shape)
        bank, scored = min(facts.images("train"), max_online_images(spec)), facts.images("valid")
        assert KNN_MEASUREMENTS * 2 * ((bank + scored) * forward + bank * scored * encoder.features) < 0.01 * work.flops


@pytest.mark.parametrize(("most", "bank"), [(None, 1097), (300, 300)])
def test_the_images_of_a_measurement(
    most: int | None, bank: int, digits: Dataset, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a measurement keeps to its limit, and that all digits are within the limit even for one epoch."""
    if most:
        monkeypatch.setattr("harness.evaluation.knn.max_online_images", lambda _spec: most)
    encoder, seen = ResNet("resnet_tiny"), []
    encoder.register_forward_hook(lambda _module, _images, features: seen.append(len(features)))
    build_online_knn(SPEC, digits, ONE, pytest.fail)(encoder)
    assert sum(seen) == bank + len(digits.positions("valid"))
