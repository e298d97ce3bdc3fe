"""Check a pretraining's kNN accuracy and online classifier, and the picture that a custom one gets."""

import io
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from PIL import Image
from sklearn.metrics import accuracy_score
from sklearn.neighbors import NearestNeighbors

from harness.data.augmentation.random_params import largest_square_params
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation import neighbour_picture
from harness.evaluation.neighbour_picture import draw_neighbour_picture, find_neighbours
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import ResNet
from harness.specs.datasets import DatasetFacts
from harness.tracking.records import PICTURE_FILE, MetricLog, Record, RunsFolder, write_spec
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.centre_features import reference_features
from tests.support.gpu import GPU
from tests.support.runs.small_pretrainings import BYOL, mechanism_spec, pretrain_spec

SPEC = pretrain_spec(BYOL, update=256, statistics=256, epochs=1)


def train(run_context: RunContext, folder: Path) -> tuple[Record, Path]:
    """Execute the pretraining in a folder of runs of its own; return its record and its folder."""
    runs = RunsFolder(folder)
    record = execute_run(write_spec(runs, SPEC), replace(run_context, runs=str(folder)))
    return record, runs.attempt_folder(record.key)


def list_measured_steps(folder: Path) -> list[int]:
    return [point.step for point in MetricLog(folder / "spool.jsonl").read() if "pretrain.knn_valid" in point.metrics]


def test_neighbours_are_those_of_scikit_learn() -> None:
    features = torch.randn(50, 8, generator=torch.Generator().manual_seed(0)) * torch.arange(1, 51)[:, None]
    expected = NearestNeighbors(n_neighbors=4, metric="cosine").fit(features.numpy()).kneighbors(return_distance=False)
    assert find_neighbours(features, torch.tensor([7, 0, 49])).tolist() == expected[[7, 0, 49]].tolist()


@pytest.mark.slow
def test_only_custom_pretraining_runs_get_a_picture(
    run_context: RunContext, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that drawing leaves the encoder bit for bit the same, and that a failed picture loses no training."""
    plain, folder = train(run_context, tmp_path / "plain")
    assert not (folder / PICTURE_FILE).exists()

    monkeypatch.setattr(DatasetFacts, "is_custom", True)
    lay_out = Mock(wraps=neighbour_picture.lay_out_sections)
    monkeypatch.setattr(neighbour_picture, "lay_out_sections", lay_out)
    watched, folder = train(run_context, tmp_path / "watched")
    assert (watched.output, watched.notes) == (plain.output, ())
    assert Image.open(folder / PICTURE_FILE).format == "JPEG"
    _, _, before, after = lay_out.call_args.args[0].values()
    assert not torch.equal(before, after)

    lay_out.side_effect = torch.OutOfMemoryError("out of memory")
    failed, _ = train(run_context, tmp_path / "failed")
    assert (failed.state, failed.output) == ("done", plain.output)
    (note,) = failed.notes
    assert str(lay_out.side_effect) in note


@pytest.mark.slow
def test_the_knn_accuracy_is_logged_from_the_start_and_moves_no_result(
    run_context: RunContext, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usual, folder = train(run_context, tmp_path / "usual")
    assert list_measured_steps(folder) == [0, 3, 5]
    compared, folder = train(replace(run_context, has_rivals=True), tmp_path / "compared")
    assert list_measured_steps(folder) == [0, 1, 2, 3, 4, 5]

    monkeypatch.setattr("harness.execution.pretrain.can_measure_knn", lambda _dataset: False)
    plain, folder = train(run_context, tmp_path / "plain")
    assert not list_measured_steps(folder)
    for watched in (usual, compared):
        assert (watched.output, watched.results, watched.flags) == (plain.output, plain.results, plain.flags)


def test_the_online_classifier_learns_and_is_scored_on_the_test_images(
    runs: RunsFolder, run_context: RunContext, digits: Dataset, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = mechanism_spec("raft", update=64, statistics=64, epochs=2)  # Adam learns faster than LARS
    spec = replace(spec, optimizer=replace(spec.optimizer, base_lr=0.01))
    tasks = list[Pretraining]()
    save_encoder = Pretraining.save_encoder

    def keep_task(task: Pretraining, path: Path) -> None:
        tasks.append(task)
        save_encoder(task, path)

    monkeypatch.setattr(Pretraining, "save_encoder", keep_task)
    record = execute_run(write_spec(runs, spec), run_context)

    (task,) = tasks
    top1 = {}
    for split in ("valid", "test"):
        features, labels = reference_features(split, digits, task.state.method.encoder, spec.data.image_size)
        top1[split] = 100 * accuracy_score(labels, task.classifier.layer(features).argmax(1))
    assert top1["valid"] != pytest.approx(top1["test"]), "equal accuracies would not show which split was scored"
    assert record.results["pretrain.online_top1"] == pytest.approx(top1["test"])
    assert record.results["pretrain.online_top1"] > 20, "guessing gives 10"


@pytest.mark.slow
@pytest.mark.parametrize("device", [torch.device("cpu"), pytest.param(GPU, marks=pytest.mark.gpu)], ids=str)
def test_each_part_of_the_picture_shows_what_it_says(
    digits: Dataset, device: torch.device, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that views belong to the image of their row, and that `before` and `after` each follow their weights."""
    lay_out = Mock(wraps=neighbour_picture.lay_out_sections)
    monkeypatch.setattr(neighbour_picture, "lay_out_sections", lay_out)
    spec = pretrain_spec(BYOL)
    monkeypatch.setattr(  # without augmentations, a view equals its image
        "harness.training.batches.draw_view_params",
        lambda _view, height, width, **_: largest_square_params(height, width),
    )
    torch.manual_seed(0)
    first = ResNet("resnet_tiny")
    second = ResNet("resnet_tiny")
    draw_neighbour_picture(spec, digits, Ranks.join(8, 8), second, first.state_dict())
    images, views, before, after = lay_out.call_args.args[0].values()
    assert (views.int() - images.int()).abs().max() <= 1
    assert not torch.equal(before, after)

    ranks = Ranks.join(8, 8, device)
    file = draw_neighbour_picture(spec, digits, ranks, first.to(device), second.state_dict())
    _, _, swapped_before, swapped_after = lay_out.call_args.args[0].values()
    assert torch.equal(swapped_before, after)
    assert torch.equal(swapped_after, before)
    corner = np.asarray(Image.open(io.BytesIO(file)))[neighbour_picture.HEADING :][:80, :80]
    assert np.abs(corner - images[0, 0].numpy().astype(int)).mean() < 5, "only JPEG's errors are allowed"
