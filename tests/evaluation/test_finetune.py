"""Test fine-tuning: updates against plain torch, validation scores, resumed runs, several ranks, lists of images."""

import copy
import math
import shutil
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from safetensors.torch import load_file
from sklearn.metrics import accuracy_score, balanced_accuracy_score, precision_recall_curve

from harness.config.expansion.expand import expand_table
from harness.core.errors import DataError
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, centre_crop_params
from harness.data.loading.loader import Loader
from harness.data.preparation.prepare import add_image_list
from harness.data.storage.beton import Beton, DamagedDatasetError
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT, decode_labels
from harness.evaluation.classification import Scorer, chance_score, check_every_class_occurs
from harness.evaluation.finetune.compute import Finetuning, NearChanceError, batch_norm_momentum
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.evaluation.selection import selection_metric
from harness.models.norm import BatchNorm, update_running_stats
from harness.models.resnet import ResNet
from harness.specs.datasets import dataset_facts
from harness.training import loop
from harness.training.distributed import Ranks
from tests.support.messages import raises_naming
from tests.support.runs.recorded_run import run_and_record
from tests.support.runs.task_checks import assert_resumes_exactly, assert_same_on_two_ranks, results_after_two_updates


@pytest.fixture
def spec() -> FinetuneSpec:
    """Return a fine-tuning of Table 2a with 10 % of the labels, at the small scale `laptop`: 110 images, 6 updates."""
    candidate = expand_table("2a", "laptop", seeds=1, cell_id="byol_10pct").cell_seeds[0].candidates[0]
    return replace(candidate, epochs=2, precision=str(torch.get_default_dtype()).removeprefix("torch."))


def begun(spec: FinetuneSpec, digits: Dataset) -> Finetuning:
    """Return a fine-tuning that starts from a fixed random encoder."""
    torch.manual_seed(5)
    return Finetuning(spec, ResNet("resnet_tiny", 1, "batch"), digits, Ranks.join(spec.batch_size, spec.batch_size))


@pytest.fixture
def task(spec: FinetuneSpec, digits: Dataset) -> Iterator[Finetuning]:
    made = begun(spec, digits)
    yield made
    made.close()


@pytest.mark.usefixtures("float64")
def test_first_updates_equal_plain_torch(digits: Dataset, spec: FinetuneSpec) -> None:
    """Check the first updates against plain torch: cosine schedule, Nesterov momentum, weight decay on weights only."""
    spec = replace(spec, weight_decay=1e-2, precision="float64")
    task = begun(spec, digits)
    torch.manual_seed(5)
    encoder = ResNet("resnet_tiny", 1, "batch").double()
    classifier = torch.nn.Linear(encoder.features, 10).double()
    classifier.load_state_dict(task.network.classifier.state_dict())
    network = torch.nn.Sequential(encoder, classifier)
    weights = [p for p in network.parameters() if p.ndim > 1]
    others = [p for p in network.parameters() if p.ndim <= 1]
    groups = [{"params": weights, "weight_decay": 1e-2}, {"params": others, "weight_decay": 0.0}]
    optimizer = torch.optim.SGD(groups, lr=0.0, momentum=0.9, nesterov=True)
    peak = spec.learning_rate * spec.batch_size / 256
    total = 2 * 110 // spec.batch_size
    assert task.total == total
    for step, batch in zip(range(4), task.feed(0), strict=False):
        ((view,),) = batch.microbatches
        optimizer.zero_grad()
        loss = F.cross_entropy(network(view), batch.labels)
        loss.backward()
        for group in optimizer.param_groups:
            group["lr"] = peak * (1 + math.cos(math.pi * step / total)) / 2
        optimizer.step()
        update_running_stats([network])
        task.update(step, batch)
        assert task.last_metrics()["loss"] == pytest.approx(float(loss.detach()), rel=1e-12)
    task.close()
    ours = task.network.encoder.state_dict()
    for name, value in encoder.state_dict().items():
        torch.testing.assert_close(ours[name], value, rtol=1e-10, atol=1e-12, msg=lambda text, name=name: name + text)


def transfer(spec: FinetuneSpec, dataset: str, **changes: Any) -> FinetuneSpec:
    """Return the fine-tuning for transfer to another dataset, with a fixed number of updates."""
    data = replace(spec.data, dataset=dataset, train="train", **dataset_facts(dataset).spec_fields())
    return replace(spec, data=data, epochs=None, **{"steps": 5, "statistics_steps": 10.0, **changes})


def test_the_momentum_of_the_running_statistics() -> None:
    """Check which share of the running statistics an update keeps: 1 - 10 / (updates per epoch), but at least 0.9."""
    for updates, kept in ((4, 0.9), (100, 0.9), (125, 0.92), (1000, 0.99)):  # updates per epoch, each with 256 images
        assert 1 - batch_norm_momentum(10.0, 256 * updates, 256) == pytest.approx(kept, rel=1e-12)
    food101 = 1 - 10 / 266.3086  # updates per epoch, for Food-101's 68,175 training images
    assert 1 - batch_norm_momentum(10.0, 68_175, 256) == pytest.approx(food101, abs=1e-7)


def test_the_momentum_follows_from_the_size_of_the_dataset(spec: FinetuneSpec, digits: Dataset) -> None:
    for split, images in (("train", 1097), ("train+valid", 1297)):
        cell = transfer(spec, "digits", statistics_steps=1.0, batch_size=32)
        task = begun(replace(cell, data=replace(cell.data, train=split)), digits)
        momenta = {module.momentum for module in task.network.modules() if isinstance(module, BatchNorm)}
        assert momenta == {32 / images}
        before = task.network.encoder.bn1.running_mean.clone()
        seen = []
        task.network.encoder.conv1.register_forward_hook(
            lambda _m, _i, out, seen=seen: seen.append(out.mean((0, 2, 3)))
        )
        task.update(0, next(task.feed(0)))
        moved = task.network.encoder.bn1.running_mean
        torch.testing.assert_close(moved, before * (1 - 32 / images) + seen[0].detach() * 32 / images)
        task.close()


def test_a_fixed_number_of_updates(spec: FinetuneSpec, digits: Dataset) -> None:
    task = begun(transfer(spec, "digits", steps=5, batch_size=64), digits)
    assert task.total == sum(1 for _ in task.feed(0)) == 5
    peak = spec.learning_rate * 64 / 256
    assert [task.learning_rate(step) for step in (0, 5)] == pytest.approx([peak, 0.0])
    assert task.spec.scored_split == "valid", "only the choice opens the test split"
    task.close()


@pytest.mark.usefixtures("float64")
def test_each_class_of_voc_2007_is_a_binary_problem(spec: FinetuneSpec, voc: Dataset) -> None:
    task = begun(transfer(spec, "voc2007-synthetic", precision="float64"), voc)
    batch = next(task.feed(0))
    file = Beton(voc.beton_path("train"))
    stored = voc.image_numbers("train+valid")
    flags = [decode_labels(file.target(int(np.searchsorted(stored, number)))) for number in batch.images.tolist()]
    assert np.array_equal(batch.labels.numpy(), np.stack(flags))
    assert {DIFFICULT, PRESENT, ABSENT} == set(batch.labels.unique().tolist())
    ((view,),) = batch.microbatches
    said = copy.deepcopy(task.network)(view).detach()
    task.update(0, batch)
    total = 0.0
    for row, own in zip(said.tolist(), flags, strict=True):
        total += sum(math.log1p(math.exp(-flag * x)) for x, flag in zip(row, own.tolist(), strict=True) if flag)
    numbers = task.last_metrics()
    assert numbers["loss"] == pytest.approx(total / len(flags), rel=1e-12)
    right = [own[np.argmax(row)] == PRESENT for row, own in zip(said.tolist(), flags, strict=True)]
    assert numbers["train_top1"] == pytest.approx(100 * np.mean(right))
    task.close()


def validation_logits(task: Finetuning, dataset: Dataset) -> torch.Tensor:
    """Return the logits for the centre crops of the validation images, in their order."""

    def middle(_part: range, _index: Any, height: Any, width: Any) -> tuple[ViewParams]:
        return (centre_crop_params(height, width),)

    with Loader(dataset.beton_path("valid"), 1000, task.spec.data.image_size) as loader:
        (batch,) = loader.batches(dataset.positions("valid"), middle)
    with torch.no_grad():
        return task.network.eval()(
            augment.make_views_torch(batch.crops[0], batch.view_params[0], dataset.mean, dataset.std)
        )


def test_validation_mean_accuracy_per_class(spec: FinetuneSpec, pets: Dataset, tmp_path: Path) -> None:
    """Check the mean per-class accuracy on validation images, which selects the best network for some datasets."""
    task = begun(transfer(spec, "pets-synthetic"), pets)
    run_and_record(task, tmp_path)
    labels = Beton(pets.beton_path("valid")).labels[pets.positions("valid")]
    expected = 100 * balanced_accuracy_score(labels, validation_logits(task, pets).argmax(1))
    assert task.results() == {"finetune.valid.mean_per_class": pytest.approx(expected)}
    task.close()


def test_validation_average_precision(spec: FinetuneSpec, voc: Dataset, tmp_path: Path) -> None:
    """Check the validation 11-point average precision of VOC 2007 against scikit-learn's precisions."""
    task = begun(transfer(spec, "voc2007-synthetic", steps=20), voc)
    told = run_and_record(task, tmp_path)
    losses = [told.reports[step]["finetune.loss"] for step in range(1, 21)]
    assert np.mean(losses[10:]) < np.mean(losses[:5]), "the loss must fall"
    file = Beton(voc.beton_path("valid"))
    logits = validation_logits(task, voc).double()
    flags = np.stack([decode_labels(file.target(int(position))) for position in voc.positions("valid")])
    found = []
    for own, scores in zip(flags.T, logits.numpy().T, strict=True):
        # The last point of scikit-learn's precision-recall curve does not belong to an image.
        precision, recall, _ = precision_recall_curve(own[own != DIFFICULT] == PRESENT, scores[own != DIFFICULT])
        reached = [precision[:-1][recall[:-1] >= tenth / 10 - 1e-9] for tenth in range(11)]
        found.append(np.mean([max(one) for one in reached]))
    assert task.results() == {"finetune.valid.map11": pytest.approx(100 * np.mean(found))}
    task.close()


def test_training_uses_only_the_images_in_its_list(task: Finetuning, digits: Dataset) -> None:
    listed = set(digits.image_numbers("balanced-10").tolist())
    assert len(listed) == 110
    seen = {int(number) for batch in task.feed(0) for number in batch.images}
    assert seen <= listed
    assert len(seen) > 0.8 * len(listed)


@pytest.mark.slow
def test_a_resumed_fine_tuning_gives_the_same_results(spec: FinetuneSpec, digits: Dataset, tmp_path: Path) -> None:
    assert_resumes_exactly(lambda: begun(spec, digits), lambda task, _: task.results(), tmp_path, (1, 4))


def test_the_validation_accuracy(task: Finetuning, digits: Dataset, tmp_path: Path) -> None:
    """Check that the saved network has the reported accuracy on the 200 validation digits."""
    run_and_record(task, tmp_path)
    results = task.results()
    task.save_network(tmp_path / "network.safetensors")
    again = begun(task.spec, digits)
    again.network.load_state_dict(load_file(tmp_path / "network.safetensors"))
    labels = Beton(digits.beton_path("valid")).labels[digits.positions("valid")]
    named = validation_logits(again, digits).argmax(1)
    assert results == {selection_metric(task.spec): pytest.approx(100 * accuracy_score(labels, named))}


def test_a_nan_loss_ends_the_fine_tuning(task: Finetuning) -> None:
    feed = task.feed(0)
    task.update(0, next(feed))
    task.last_metrics()
    task.network.classifier.weight.data.fill_(torch.nan)
    task.update(1, next(feed))
    with raises_naming(loop.Diverged, 2) as end:
        task.last_metrics()
    assert (end.type, end.value.step) == (loop.Diverged, 2)


@pytest.mark.slow
def test_a_candidate_near_chance_level_ends_early(spec: FinetuneSpec, digits: Dataset, tmp_path: Path) -> None:
    useless = replace(spec, learning_rate=1e-9, hopeless_points=30.0)
    with raises_naming(NearChanceError, 3, "10.0") as end:
        run_and_record(begun(useless, digits), tmp_path / "useless")
    assert end.value.step == 3
    never_requested = begun(replace(useless, hopeless_points=None), digits)
    run_and_record(never_requested, tmp_path / "unasked")
    assert never_requested.results()[selection_metric(spec)] < 40
    plain = begun(spec, digits)
    watched = begun(replace(spec, hopeless_points=0.0), digits)
    assert run_and_record(plain, tmp_path / "plain").reports == run_and_record(watched, tmp_path / "watched").reports


def test_the_chance_level_on_voc_2007(voc: Dataset) -> None:
    file = Beton(voc.beton_path("valid"))
    counted = []
    for position in voc.positions("valid").tolist():
        counted += [flag for flag in decode_labels(file.target(position)).tolist() if flag != 0]
    assert chance_score(voc, "valid") == pytest.approx(100 * counted.count(1) / len(counted))
    assert 0 < chance_score(voc, "valid") < 60


def test_a_dataset_too_small_for_an_update_is_refused(spec: FinetuneSpec, digits: Dataset) -> None:
    with raises_naming(ValueError, 1, 110, 256):
        begun(replace(spec, epochs=1, batch_size=256), digits)


@pytest.fixture
def digits_with_list(digits: Dataset, tmp_path: Path) -> Callable[[Iterable[int]], Dataset]:
    """Return a function that adds a list `own-10` of images, given by number, to a copy of the digits dataset."""

    def make(numbers: Iterable[int]) -> Dataset:
        shutil.copytree(digits.folder, tmp_path / "digits", dirs_exist_ok=True)
        names = (digits.folder / "names.txt").read_text().splitlines()
        file = tmp_path / "own.txt"
        file.write_text("\n".join(names[number] for number in numbers))
        add_image_list("digits", tmp_path, "own-10", file, lambda _: None)
        return open_dataset("digits", tmp_path)

    return make


def test_a_list_without_some_classes_is_refused(
    digits: Dataset, digits_with_list: Callable[[Iterable[int]], Dataset]
) -> None:
    stored = Beton(digits.beton_path("train"))
    own = digits_with_list(stored.indices[np.isin(stored.labels, (0, 1, 2, 3, 4, 6))])
    with raises_naming(DataError, "own-10", 4, 10, "5, 7, 8, ..."):
        check_every_class_occurs(own, "own-10")
    check_every_class_occurs(digits, "balanced-1")


def test_a_class_with_only_difficult_images_is_missing(voc: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    check_every_class_occurs(voc, "train")
    made = decode_labels

    def decode(content: bytes) -> Any:
        flags = made(content)
        flags[1] = ABSENT
        if flags[3] == PRESENT:
            flags[3] = DIFFICULT
        return flags

    monkeypatch.setattr("harness.evaluation.classification.decode_labels", decode)
    named = ", ".join(voc.manifest.classes[number] for number in (1, 3))
    with raises_naming(DataError, "train", 2, 5, named):
        check_every_class_occurs(voc, "train")


def scored(dataset: Dataset) -> int:
    """Return how many validation images are scored if the images of the training list `own-10` are excluded."""
    seen = 0

    def count(view: torch.Tensor) -> torch.Tensor:
        nonlocal seen
        seen += len(view)
        return torch.zeros(1, len(view), 10)

    ranks = Ranks.join(2, 2)
    Scorer(dataset, 16, ranks).scores("valid", 1, count, apart_from="own-10")
    return seen


def test_validation_images_in_the_training_list_are_not_scored(
    digits: Dataset, digits_with_list: Callable[[Iterable[int]], Dataset]
) -> None:
    """Check that validation images are not scored if the training list contains them, as SimCLR's lists do."""
    own = digits_with_list([*digits.image_numbers("balanced-1"), *digits.image_numbers("valid")[:150]])
    assert scored(own) == 50


def test_a_list_with_all_validation_images_is_refused(
    digits: Dataset, digits_with_list: Callable[[Iterable[int]], Dataset]
) -> None:
    with raises_naming(DataError, "valid", "own-10"):
        scored(digits_with_list(digits.image_numbers("valid")))


def shared(spec: FinetuneSpec, digits: Dataset, _folder: Path) -> dict[str, Any]:
    """Return the state after two updates on this rank."""
    return results_after_two_updates(begun(spec, digits), Finetuning.results)


@pytest.mark.soak
@pytest.mark.usefixtures("float64")
def test_two_ranks_make_the_same_updates_as_one(digits: Dataset, spec: FinetuneSpec, tmp_path: Path) -> None:
    assert_same_on_two_ranks(shared, tmp_path, spec, digits)


def test_changed_labels_are_noticed(voc: Dataset, tmp_path: Path) -> None:
    """Check that the chance level is not computed from labels in which a bit has changed."""
    content = bytearray(voc.beton_path("valid").read_bytes())
    content[Beton(voc.beton_path("valid"))._target_starts[voc.positions("valid")[0]]] ^= 1
    (tmp_path / "train.beton").write_bytes(content)
    with raises_naming(DamagedDatasetError, tmp_path / "train.beton"):
        chance_score(replace(voc, local_copy=lambda _: tmp_path / "train.beton"), "valid")
