"""Check that the best of several fine-tunings is retrained on train and validation data and tested, as in Table 3."""

import math
import shutil
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch

from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.classification import Scorer
from harness.evaluation.finetune.compute import Finetuning
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.execution.context import RunContext
from harness.execution.encoders import load_encoder
from harness.execution.run import execute_run
from harness.specs.base import RandomCropData
from harness.specs.choice import NETWORK_FILE, ChoiceSpec
from harness.specs.datasets import dataset_facts
from harness.specs.encoders import UntrainedEncoderSpec
from harness.tracking.records import Record, RunsFolder, read_spec, write_spec
from harness.training.distributed import Ranks
from tests.support.curves import read_curve
from tests.support.messages import mentions
from tests.support.ranks import run_on_two_ranks
from tests.support.tiers import soak_except

CPU = torch.device("cpu")
SUBJECT = UntrainedEncoderSpec(kind="random", encoder="resnet_tiny", width=1, norm="batch", seed=3)
STEPS, BATCH = 8, 32
CLASSES = ("digits", "pets-synthetic")
FLAGS = "voc2007-synthetic"


@pytest.fixture(scope="module")
def several(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory with two datasets that have one label per image, and one that has several per image."""
    directory = tmp_path_factory.mktemp("several")
    for name in (*CLASSES, FLAGS):
        prepare_dataset(name, directory, lambda _: None)
    return directory


class Cell(NamedTuple):
    """A folder with finished fine-tunings, and the key of the run that selects the best of them."""

    runs: RunsFolder
    choice: str

    def choose(self, data: Path, **changes: Any) -> Record:
        """Select, retrain and test the best fine-tuning; return the record of this run."""
        place = RunContext(runs=str(self.runs.path), data=str(data), commit="test", checkpoint_seconds=0.0)
        return execute_run(self.choice, replace(place, **changes))

    def curve(self) -> list[tuple[int, dict[str, float]]]:
        """Return the metrics that the retraining reported, by step."""
        return read_curve(self.runs.attempt_folder(self.choice))


def candidates(dataset: str, subject: str) -> tuple[FinetuneSpec, ...]:
    """Return fine-tunings with several learning rates and weight decays, the first of which diverges."""
    data = RandomCropData(
        dataset=dataset,
        train="train",
        select="valid",
        test="test",
        image_size=16,
        crop_scale=(0.5, 1.0),
        flip_prob=0.5,
        **dataset_facts(dataset).spec_fields(),
    )
    first = FinetuneSpec(
        kind="finetune",
        evaluation_version=1,
        subject=subject,
        data=data,
        learning_rate=1e200,
        epochs=None,
        batch_size=BATCH,
        momentum=0.9,
        weight_decay=0.0,
        seed=5,
        precision="float64",
        steps=STEPS,
        statistics_steps=10.0,
    )
    pairs = ((1e200, 0.0), (0.1, 0.0), (0.1, 0.01), (0.4, 0.0))
    return tuple(replace(first, learning_rate=rate, weight_decay=decay) for rate, decay in pairs)


def prepared(folder: Path, data: Path, dataset: str) -> Cell:
    """Fine-tune on a dataset with several settings, and write the spec of the run that selects the best of them."""
    runs = RunsFolder(folder)
    subject = write_spec(runs, SUBJECT)
    tried = candidates(dataset, subject)
    place = RunContext(runs=str(runs.path), data=str(data), commit="test")
    keys = tuple(execute_run(write_spec(runs, one), place).key for one in tried)
    choice = ChoiceSpec(
        kind="choice",
        evaluation="transfer",
        evaluation_version=1,
        subject=subject,
        data=tried[0].data,
        candidates=keys,
        retrain="train+valid",
    )
    return Cell(runs, write_spec(runs, choice))


@pytest.fixture(scope="module")
def ready(several: Path, tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Cell]:
    """Return a function that gives the finished fine-tunings on a dataset, which it trains at its first call."""
    folder = tmp_path_factory.mktemp("ready")
    return cache(lambda name: prepared(folder / name, several, name))


@pytest.fixture
def cell(ready: Callable[[str], Cell], tmp_path: Path) -> Callable[[str], Cell]:
    """Return a function that copies the finished fine-tunings on a dataset, so that each test can select the best."""

    def copy(dataset: str = "digits") -> Cell:
        attempt = len(list(tmp_path.iterdir()))
        shutil.copytree(ready(dataset).runs.path, tmp_path / f"{dataset}{attempt}")
        return Cell(RunsFolder(tmp_path / f"{dataset}{attempt}"), ready(dataset).choice)

    return copy


@pytest.mark.slow
@pytest.mark.parametrize("dataset", soak_except([*CLASSES, FLAGS], "digits"))
def test_the_best_candidate_is_retrained_and_tested(cell: Callable[[str], Cell], several: Path, dataset: str) -> None:
    """Check that the best candidate is trained again, on train and validation data together, and then tested.

    The expected results come from `plainly`, a simple training loop in this file. In the lower half of Table 3, all
    networks are fine-tuned on train and validation data together.
    """
    here = cell(dataset)
    record = here.choose(several)
    spec = read_spec(here.runs, here.choice)
    assert isinstance(spec, ChoiceSpec)
    ended = [here.runs.read(key) for key in spec.candidates]
    scores = [one.results.get(f"finetune.valid.{dataset_facts(dataset).metric}") for one in ended if one is not None]
    assert scores[0] is None
    assert record.selection["scores"] == scores
    best = max((score, -number) for number, score in enumerate(scores) if score is not None)[1]
    assert record.selection["chosen"] == record.selection["candidates"][-best]
    assert record.selection["metric"] == f"transfer.valid.{dataset_facts(dataset).metric}"
    results, losses = plainly(here, several, spec.candidates[-best])
    assert record.results == {f"transfer.{name}": value for name, value in results.items()}
    assert {metric["finetune.loss"] for _, metric in here.curve()} == set(losses)
    assert record.cost["updates"] == STEPS
    for key in (*spec.candidates, here.choice):  # there can be thousands of candidates
        assert not (here.runs.attempt_folder(key) / NETWORK_FILE).exists()
        assert not (here.runs.attempt_folder(key) / "checkpoints").exists()
    assert set(results) == ({"map11"} if dataset == FLAGS else {"top1", "top5", "mean_per_class"})


def plainly(here: Cell, data: Path, key: str) -> tuple[dict[str, float], list[float]]:
    """Train a candidate on train and validation data in a simple loop, and return test results and losses."""
    best = read_spec(here.runs, key)
    assert isinstance(best, FinetuneSpec)
    spec = replace(best, data=replace(best.data, train="train+valid"))
    ranks = Ranks.join(BATCH, BATCH)
    dataset = open_dataset(best.data.dataset, data)
    task = Finetuning(spec, load_encoder(here.runs, best.subject), dataset, ranks)
    losses = []
    for step, batch in enumerate(task.feed(0)):
        task.update(step, batch)
        losses.append(task.last_metrics()["loss"])
    task.close()
    scorer = Scorer(dataset, best.data.image_size, ranks)
    return scorer.score_network(task.network, "test"), losses


class Killed(BaseException):
    """Ends a task as a signal would: nothing in the task catches this exception."""


def _kill_training_at(step: int, monkeypatch: pytest.MonkeyPatch) -> None:
    made = Finetuning.update

    def update(self: Finetuning, number: int, batch: Any) -> None:
        if number == step:
            raise Killed
        made(self, number, batch)

    monkeypatch.setattr(Finetuning, "update", update)


def _kill_test(monkeypatch: pytest.MonkeyPatch) -> None:
    def scores(*_all: Any, **_named: Any) -> None:
        raise Killed

    monkeypatch.setattr(Scorer, "scores", scores)


@pytest.fixture(scope="module")
def whole(ready: Callable[[str], Cell], several: Path, tmp_path_factory: pytest.TempPathFactory) -> Cell:
    """Return the fine-tunings on digits, the best of which was selected, retrained and tested without interruption."""
    folder = tmp_path_factory.mktemp("whole") / "digits"
    shutil.copytree(ready("digits").runs.path, folder)
    made = Cell(RunsFolder(folder), ready("digits").choice)
    made.choose(several)
    return made


@pytest.mark.slow
@pytest.mark.parametrize("where", soak_except([0, 5, "test"], 5))
def test_a_killed_choice_gives_the_same_results(
    cell: Callable[[], Cell], whole: Cell, several: Path, where: int | str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut = cell()
    with monkeypatch.context() as patch:
        _kill_test(patch) if where == "test" else _kill_training_at(int(where), patch)
        with pytest.raises(Killed):
            cut.choose(several)
    assert getattr(cut.runs.read(cut.choice), "state", None) == "running"
    chosen = (cut.runs.attempt_folder(cut.choice) / "selection.json").read_bytes()
    record = cut.choose(several)
    assert (cut.runs.attempt_folder(cut.choice) / "selection.json").read_bytes() == chosen
    assert record.results == getattr(whole.runs.read(whole.choice), "results", None)
    assert cut.curve() == whole.curve()
    assert [step for step, _ in cut.curve()] == list(range(1, STEPS + 1))


@pytest.mark.slow
def test_a_retraining_that_diverges_reads_no_test_images(
    cell: Callable[[], Cell], several: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = Finetuning.update

    def update(self: Finetuning, step: int, batch: Any) -> None:
        if step == 4:
            self.network.classifier.weight.data.fill_(math.nan)
        made(self, step, batch)

    here = cell()  # the first test that asks for the candidates trains them
    monkeypatch.setattr(Finetuning, "update", update)
    _kill_test(monkeypatch)
    record = here.choose(several)
    assert (record.state, record.results) == ("diverged", {})
    chosen = record.selection["chosen"]
    assert mentions(record.error, "train+valid", chosen, 5)


def choose(_rank: int, here: Cell, data: Path) -> dict[str, float]:
    """Select, retrain and test the best fine-tuning, and return the results; both ranks call this function."""
    return dict(here.choose(data).results)


@pytest.mark.soak
def test_a_choice_on_two_ranks_agrees_with_one_rank(cell: Callable[[], Cell], several: Path) -> None:
    one = cell()
    two = cell()
    found = run_on_two_ranks(choose, two, several)
    alone = one.choose(several)
    assert found == [pytest.approx(alone.results, rel=1e-9)] * 2
    for (step, ours), (same, theirs) in zip(two.curve(), one.curve(), strict=True):
        assert (step, ours) == (same, pytest.approx(theirs, rel=1e-8))


@pytest.mark.slow
@pytest.mark.parametrize("retrain", soak_except([None, "train+valid"], None))
def test_a_choice_tells_of_skipped_updates(
    retrain: Any, several: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that the caveat is that of the tested network: the chosen candidate's, or that of the new training."""
    runs = RunsFolder(tmp_path)
    place = RunContext(runs=str(runs.path), data=str(several), commit="test")
    one = replace(candidates("digits", write_spec(runs, SUBJECT))[1], precision="float16")
    one = one if retrain else replace(one, steps=None, epochs=1, batch_size=256)
    monkeypatch.setattr("harness.training.precision.INITIAL_SCALE", 2.0**60)
    tried = execute_run(write_spec(runs, one), place)
    (caveat,) = tried.caveats
    assert mentions(caveat, "float16", 100)
    monkeypatch.setattr("harness.training.precision.INITIAL_SCALE", 1.0)
    choice = ChoiceSpec(
        kind="choice",
        evaluation="transfer",
        evaluation_version=1,
        subject=one.subject,
        data=one.data,
        candidates=(tried.key,),
        retrain=retrain,
    )
    assert execute_run(write_spec(runs, choice), place).caveats == (() if retrain else tried.caveats)
