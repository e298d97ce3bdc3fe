"""Check that the best of several segmentations is retrained on train and validation data and tested once."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.segmentation.compute import SegmentationTraining
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.run import execute_run
from harness.specs.base import DenseData
from harness.specs.choice import NETWORK_FILE, ChoiceSpec
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import UntrainedEncoderSpec
from harness.tracking.records import RunsFolder, read_spec, write_spec
from harness.training.distributed import Ranks
from tests.support.messages import mentions

NAME = "voc2012-synthetic"
STEPS, BATCH = 4, 4
RATES = (1e30, 0.02, 0.1)  # the first learning rate makes the training diverge


@pytest.fixture(scope="module")
def masks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory with images and their segmentation masks."""
    directory = tmp_path_factory.mktemp("masks")
    prepare_dataset(NAME, directory, lambda _: None)
    return directory


def place(runs: RunsFolder, data: Path) -> RunContext:
    return RunContext(runs=str(runs.path), data=str(data), commit="test", checkpoint_seconds=0.0)


@pytest.fixture(scope="module")
def ready(masks: Path, tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    """Return a folder with finished segmentations, and the key of the run that selects the best of them."""
    runs = RunsFolder(tmp_path_factory.mktemp("ready"))
    subject = write_spec(
        runs, UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=3)
    )
    data = DenseData(dataset=NAME, train="train", select="valid", test="test", **dataset_facts(NAME).spec_fields())
    first = SegmentationSpec(
        kind="segmentation",
        evaluation_version=1,
        subject=subject,
        data=data,
        crop=33,
        scales=(0.5, 2.0),
        flip_prob=0.5,
        learning_rate=0.1,
        drops=(0.7, 0.9),
        steps=STEPS,
        batch_size=BATCH,
        momentum=0.9,
        weight_decay=1e-4,
        seed=5,
    )
    tried = [replace(first, learning_rate=rate) for rate in RATES]
    choice = ChoiceSpec(
        kind="choice",
        evaluation="segmentation",
        evaluation_version=1,
        subject=subject,
        data=data,
        candidates=tuple(execute_run(write_spec(runs, one), place(runs, masks)).key for one in tried),
        retrain="train+valid",
    )
    return runs.path, write_spec(runs, choice)


@pytest.fixture
def runs(ready: tuple[Path, str], tmp_path: Path) -> RunsFolder:
    """Return a copy of the finished segmentations, so that each test can select the best of them."""
    shutil.copytree(ready[0], tmp_path / "runs")
    return RunsFolder(tmp_path / "runs")


def plainly(runs: RunsFolder, masks: Path, key: str) -> dict[str, float]:
    """Train a candidate on train and validation data in a simple loop, and return its test results."""
    best = read_spec(runs, key)
    assert isinstance(best, SegmentationSpec)
    spec = replace(best, data=replace(best.data, train="train+valid"))
    ranks = Ranks.join(BATCH, BATCH)
    dataset = open_dataset(NAME, masks)
    task = SegmentationTraining(spec, load_encoder(runs, best.subject), dataset, ranks)
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
    task.close()
    return task.scores("test")


@pytest.mark.soak
def test_the_best_candidate_is_retrained_and_tested(ready: tuple[Path, str], runs: RunsFolder, masks: Path) -> None:
    record = execute_run(ready[1], place(runs, masks))
    spec = read_spec(runs, ready[1])
    assert isinstance(spec, ChoiceSpec)
    ended = [runs.read(key) for key in spec.candidates]
    assert [one.state for one in ended if one] == ["diverged", "done", "done"]
    scores = [one.results.get("segmentation.valid.miou") for one in ended if one]
    assert scores[0] is None
    assert record.selection["scores"] == scores
    assert record.selection["metric"] == "segmentation.valid.miou"
    best = max((score, -number) for number, score in enumerate(scores) if score is not None)[1]
    assert mentions(
        record.selection["chosen"], f"learning_rate={RATES[-best]}", f"steps={STEPS}", spec.candidates[-best]
    )
    found = plainly(runs, masks, spec.candidates[-best])
    assert record.results == {f"segmentation.{name}": value for name, value in found.items()}
    assert set(found) == {"miou"}
    assert record.cost["updates"] == STEPS
    for key in (*spec.candidates, ready[1]):
        assert not (runs.attempt_folder(key) / NETWORK_FILE).exists()
