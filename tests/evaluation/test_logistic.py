"""Test the transfer evaluation against the paper's protocol, carried out with scikit-learn, also if interrupted."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import torch.multiprocessing
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import PredefinedSplit, cross_val_predict
from torch import Tensor

from harness.core.errors import DataError
from harness.data.preparation.prepare import prepare_custom_dataset, prepare_dataset
from harness.data.raw_files.images import decode_image
from harness.data.raw_files.synthetic import encode_png, write_file
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT
from harness.evaluation import classification
from harness.evaluation.feature_cache import FeatureCache, LabelledFeatures, NonFiniteFeaturesError
from harness.evaluation.logistic.compute import LogisticEvaluation, NonFiniteWeightsError, Solver, log_spaced_strengths
from harness.evaluation.logistic.solver import LogisticFit, fit_regularisation_path
from harness.evaluation.logistic.spec import RegularisationRange
from harness.evaluation.seal import Seal, SealError
from harness.evaluation.selection import EvaluationResult
from harness.models.resnet import ResNet
from harness.training import loop
from harness.training.distributed import Ranks
from tests.data.test_custom_images import FILES
from tests.support.messages import mentions, raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.logistic_evaluations import (
    CountingSolver,
    StoppingObserver,
    logistic_evaluation,
    untrained_encoder,
)


def features_of(dataset: Dataset, folder: Path) -> dict[str, LabelledFeatures]:
    """Return the features of all three splits."""
    store = FeatureCache(folder, untrained_encoder(), dataset, 16, Ranks.split(1), pytest.fail)
    for split in ("train", "valid", "test"):
        store.prepare(split)
    return {split: store.read(split) for split in ("train", "valid", "test")}


def test_the_protocol_of_table_3(digits: Dataset, tmp_path: Path) -> None:
    """Check Table 3's protocol: choose the regularisation on validation images, refit on train+valid, and test once.

    Features are not scaled. The penalty of lambda / 2 times the squared weights, added to the sum of the losses,
    corresponds to C = 1 / lambda in scikit-learn.
    """
    seen = features_of(digits, tmp_path / "mine")
    arrays = {split: (each.values.double().numpy(), each.labels.numpy()) for split, each in seen.items()}

    def fitted(strength: float, *splits: str) -> LogisticRegression:
        values = np.concatenate([arrays[split][0] for split in splits])
        labels = np.concatenate([arrays[split][1] for split in splits])
        return LogisticRegression(alpha=strength, tol=1e-5, max_iter=1000).fit(values, labels)

    strengths = [1e-2, 1e0, 1e2, 1e4]
    validation = [100 * fitted(strength, "train").score(*arrays["valid"]) for strength in strengths]
    best = max(range(4), key=lambda i: (validation[i], -i))
    expected = 100 * fitted(strengths[best], "train", "valid").score(*arrays["test"])
    told = StoppingObserver()
    scores = logistic_evaluation(digits, tmp_path, fit_regularisation_path, told).score(Seal(tmp_path))
    assert scores.selection["candidates"] == [f"lambda={strength:g}" for strength in strengths]
    assert scores.selection["scores"] == pytest.approx(validation, abs=0.5)  # rounding may change 1 of 200 predictions
    assert scores.selection["chosen"] == f"lambda={strengths[best]:g}"
    assert scores.selection["metric"] == "transfer.valid.top1"
    assert set(scores.results) == {"transfer.top1", "transfer.top5", "transfer.mean_per_class"}
    assert scores.results["transfer.top1"] == pytest.approx(expected, abs=0.2)  # 1 of 500 predictions may differ
    assert scores.results["transfer.top1"] > 60
    path = [told.reports[done] for done in range(1, 5)]  # fits begin with the strongest regularisation
    assert [report["logistic.lambda"] for report in path] == pytest.approx(strengths[::-1])
    assert [report["logistic.valid.top1"] for report in path] == scores.selection["scores"][::-1]
    assert told.reports[5]["logistic.lambda"] == pytest.approx(strengths[best])
    assert [(one.done, one.total) for one in told.seen] == [(done, 5) for done in range(1, 6)]
    assert told.notes == []


def test_voc_2007_is_scored_by_average_precision(voc: Dataset, tmp_path: Path) -> None:
    """Check VOC 2007: each class is a binary problem, and the validation mAP selects one regularisation for all.

    Images in which a class is marked as difficult are not used to train the classifier of this class.
    """
    seen = features_of(voc, tmp_path / "mine")
    assert any((each.labels == DIFFICULT).any() for each in seen.values())

    def map11(strength: float, on: str, *splits: str) -> float:
        values = np.concatenate([seen[split].values.double().numpy() for split in splits])
        flags = np.concatenate([seen[split].labels.numpy() for split in splits])
        said = []
        for each in range(voc.classes):
            keep = flags[:, each] != DIFFICULT
            model = LogisticRegression(alpha=strength, tol=1e-5, max_iter=1000)
            model.fit(values[keep], flags[keep, each] == PRESENT)
            said.append(model.decision_function(seen[on].values.double().numpy()))
        return classification.map11(torch.from_numpy(np.stack(said, 1)), seen[on].labels)

    strengths = [1e-2, 1e0, 1e2, 1e4]
    validation = [map11(strength, "valid", "train") for strength in strengths]
    best = max(range(4), key=lambda i: (validation[i], -i))
    scores = logistic_evaluation(voc, tmp_path).score(Seal(tmp_path))
    assert scores.selection["metric"] == "transfer.valid.map11"
    assert scores.selection["scores"] == pytest.approx(validation, rel=1e-3)
    assert scores.results == {"transfer.map11": pytest.approx(map11(strengths[best], "test", "train", "valid"), 1e-3)}
    assert set(seen["test"].labels.unique().tolist()) >= {PRESENT, ABSENT}


def test_the_strengths_of_the_paper() -> None:
    strengths = log_spaced_strengths(RegularisationRange(count=45, low=1e-6, high=1e5))
    np.testing.assert_allclose(strengths, 10.0 ** (np.arange(45) / 4 - 6), rtol=1e-12)
    assert (strengths[0], strengths[-1]) == (1e-6, 1e5)
    assert len({f"{strength:.6g}" for strength in strengths}) == 45


def test_the_test_split_is_opened_only_after_the_choice(
    digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[tuple[str, bool]] = []

    class Spy(classification.Loader):
        def __init__(self, beton: Path, *rest: Any) -> None:
            opened.append((beton.name, (tmp_path / "selection.json").exists()))
            super().__init__(beton, *rest)

    monkeypatch.setattr(classification, "Loader", Spy)
    logistic_evaluation(digits, tmp_path, with_weights(1.0, 1.0, 1.0, 1.0)).score(Seal(tmp_path))
    assert opened == [("train.beton", False), ("train.beton", False), ("test.beton", True)]


def with_weights(*weights: float) -> Solver:
    """Return a fake solver that sets all weights to a given value for each of the strengths 0.01, 1, 100 and 10000."""

    def solver(values: Tensor, _labels: Tensor, classes: int, strengths: Sequence[float]) -> Iterator[LogisticFit]:
        for strength in strengths:
            each = weights[round(np.log10(strength) / 2 + 1)]
            weight = torch.full((classes, values.shape[1]), each, dtype=torch.float64)
            yield LogisticFit(strength, weight, torch.zeros(classes).double(), 1.0, 7, each != 2.0)

    return solver


def test_the_weakest_of_equal_strengths_is_chosen(digits: Dataset, tmp_path: Path) -> None:
    told = StoppingObserver()
    scores = logistic_evaluation(digits, tmp_path, with_weights(1.0, 2.0, 2.0, 1.0), told).score(Seal(tmp_path))
    assert len(set(scores.selection["scores"])) == 1  # type: ignore[arg-type]  # `scores` is always a list
    assert scores.selection["chosen"] == "lambda=0.01"
    (note,) = told.notes
    assert mentions(note, 2, 5, "lambda=100")


def test_a_fit_without_finite_weights_is_not_chosen(digits: Dataset, tmp_path: Path) -> None:
    """Check that a fit without finite weights is not chosen; if no fit has finite weights, the evaluation diverges."""
    nan = float("nan")
    scores = logistic_evaluation(digits, tmp_path, with_weights(nan, 1.0, nan, 1.0)).score(Seal(tmp_path))
    assert scores.selection["chosen"] == "lambda=1"
    assert json.loads((tmp_path / "selection.json").read_text())["scores"][0] is None
    with raises_naming(NonFiniteWeightsError, 4):
        logistic_evaluation(digits, tmp_path / "all", with_weights(nan, nan, nan, nan)).score(Seal(tmp_path / "all"))
    assert Seal(tmp_path / "all").read_choice() is None


def scored(net: ResNet, dataset: Dataset, folder: Path, solver: Solver) -> EvaluationResult:
    """Return the scores of an evaluation with the given encoder."""
    return logistic_evaluation(dataset, folder, solver, net=net).score(Seal(folder))


@pytest.mark.slow
def test_constant_features_give_the_accuracy_of_the_most_frequent_class(digits: Dataset, tmp_path: Path) -> None:
    collapsed = untrained_encoder()
    for parameter in collapsed.parameters():
        parameter.data.zero_()
    labels = torch.cat([features_of(digits, tmp_path / "x")[split].labels for split in ("train", "valid")])
    frequent = int(labels.bincount().argmax())
    test = features_of(digits, tmp_path / "x")["test"].labels
    found = scored(collapsed, digits, tmp_path, fit_regularisation_path)
    assert found.results["transfer.top1"] == pytest.approx(100 * float((test == frequent).double().mean()))
    assert found.results["transfer.mean_per_class"] == pytest.approx(10.0)


def test_features_that_are_not_finite_end_the_evaluation(digits: Dataset, tmp_path: Path) -> None:
    broken = untrained_encoder()
    broken.conv1.weight.data.fill_(torch.nan)
    with pytest.raises(NonFiniteFeaturesError):
        scored(broken, digits, tmp_path, fit_regularisation_path)
    assert not (tmp_path / "selection.json").exists()
    assert not list((tmp_path / "features").glob("digits-test-*"))


def without(dataset: Dataset, split: str, label: int, monkeypatch: pytest.MonkeyPatch) -> Dataset:
    """Return the dataset without the images of one class in one split."""
    positions = Dataset.positions

    def fewer(self: Dataset, asked: str) -> np.ndarray:
        found = positions(self, asked)
        kept = Beton(self.beton_path(asked)).labels[found] != label
        return found[kept] if asked == split else found

    monkeypatch.setattr(Dataset, "positions", fewer)
    return dataset


@pytest.fixture
def flowers(data: Path) -> Dataset:
    """Return a dataset whose metric is the mean per-class accuracy."""
    prepare_dataset("flowers-synthetic", data, lambda _: None)
    return open_dataset("flowers-synthetic", data)


@pytest.mark.slow
def test_a_class_without_validation_images_is_left_out(
    flowers: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    told = StoppingObserver()
    scores = logistic_evaluation(without(flowers, "valid", 2, monkeypatch), tmp_path, told=told).score(Seal(tmp_path))
    (note,) = told.notes
    assert mentions(note, "valid", 1, 5, "mean_per_class")
    assert scores.selection["metric"] == "transfer.valid.mean_per_class"


def test_a_class_without_training_images_is_refused(
    digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with raises_naming(DataError, "train", 1, 10, 3):
        logistic_evaluation(without(digits, "train", 3, monkeypatch), tmp_path)
    assert not (tmp_path / "features").exists()


def rank_main(_rank: int, folder: Path, digits: Dataset) -> dict[str, Any]:
    """Return the results of one of two ranks, for a working encoder and for a diverged one."""
    seen: dict[str, Any] = {}
    for name, weight in (("whole", None), ("broken", torch.nan)):
        net = untrained_encoder()
        if weight is not None:
            net.conv1.weight.data.fill_(weight)
        passed: list[int] = []
        net.register_forward_hook(lambda _module, _given, out, passed=passed: passed.append(len(out)))
        told = StoppingObserver()
        here = folder / name
        try:
            seen[name] = (
                logistic_evaluation(digits, here, fit_regularisation_path, told, net=net).score(Seal(here)).results
            )
        except NonFiniteFeaturesError as end:
            seen[name] = str(end)
        seen[f"{name} images"] = sum(passed)
        seen[f"{name} reports"] = sorted(told.reports)
    return seen


@pytest.mark.slow
def test_two_ranks_give_the_same_result_as_one(digits: Dataset, tmp_path: Path) -> None:
    first, second = run_on_two_ranks(rank_main, tmp_path, digits)
    alone = logistic_evaluation(digits, tmp_path / "alone", fit_regularisation_path).score(Seal(tmp_path / "alone"))
    assert first["whole"] == second["whole"]
    assert first["whole"] == pytest.approx(alone.results, abs=0.21)  # rounding may change 1 of 500 predictions
    assert first["broken"] == second["broken"]
    assert mentions(first["broken"], 1097), "the error must count the training images of both ranks"
    assert [one["whole images"] for one in (first, second)] == [549 + 100 + 250, 548 + 100 + 250]
    assert (first["whole reports"], second["whole reports"]) == ([1, 2, 3, 4, 5], [])


def test_cross_validation_is_that_of_scikit_learn(digits: Dataset, tmp_path: Path) -> None:
    """Check the accuracy of each strength out of five stratified folds of the training and validation images."""
    seen = features_of(digits, tmp_path / "mine")
    pooled = seen["train"].concatenate(seen["valid"])
    values = pooled.values.double().numpy()
    labels = pooled.labels.numpy()
    folds = labels.argsort(kind="stable").argsort() % 5
    assert np.ptp([np.bincount(labels[folds == fold]) for fold in range(5)], axis=0).max() == 1
    strengths = RegularisationRange(count=2, low=1e1, high=1e3)  # fits with weaker ones converge slowly
    evaluation = logistic_evaluation(digits, tmp_path, fit_regularisation_path, strengths=strengths)
    evaluation.spec = replace(evaluation.spec, cross_validate_below=2000)
    models = (LogisticRegression(alpha=strength, tol=1e-7, max_iter=5000) for strength in evaluation.strengths)
    truth = [
        100 * np.mean(cross_val_predict(one, values, labels, cv=PredefinedSplit(folds)) == labels) for one in models
    ]
    # rounding may change 3 of 1,297 predictions
    assert evaluation.score(Seal(tmp_path)).selection["scores"] == pytest.approx(truth, abs=0.25)


def test_copies_of_an_image_share_a_fold(tmp_path: Path) -> None:
    """Check copies of a file, and copies of its pixels in another format, by the features that each fit receives."""
    for number, (name, content) in enumerate(FILES.items()):
        write_file(tmp_path / "images" / name, content)
        copy = content if number % 2 else encode_png(decode_image(content))
        write_file(tmp_path / "images" / f"{name}.png", copy)
    prepare_custom_dataset("copies", tmp_path, print, tmp_path / "images")
    dataset = open_dataset("copies", tmp_path)
    fitted: list[Tensor] = []

    def solver(values: Tensor, labels: Tensor, classes: int, strengths: Sequence[float]) -> Iterator[LogisticFit]:
        fitted.append(values)
        yield from fit_regularisation_path(values, labels, classes, strengths)

    strengths = RegularisationRange(count=1, low=1e3, high=1e3)
    logistic_evaluation(dataset, tmp_path, solver, strengths=strengths, cross_validate_below=2000).score(Seal(tmp_path))
    *folds, every = fitted
    distances = torch.cdist(every.double(), every.double())
    assert len(folds) == 5
    assert int((distances < 1e-4).sum()) > 1.5 * len(every), "most images have a copy"
    for values in folds:
        is_seen = torch.cdist(every.double(), values.double()).amin(1) < 1e-4
        assert int(is_seen.sum()) == len(values) < len(every)


class Killed(BaseException):
    """An exception that the evaluation does not catch, so that it ends the evaluation as a signal would."""


def killed_at(place: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the evaluation fail the first time that it reaches the given step."""
    owner, name = {
        "features": (FeatureCache, "_write"),
        "third fit": (LogisticEvaluation, "_report_fit"),
        "record": (Seal, "record"),
        "recorded": (LogisticEvaluation, "_fit"),
        "test features": (LogisticEvaluation, "_score_test_split"),
        "test": (LogisticEvaluation, "_score_fits"),
    }[place]
    made = getattr(owner, name)
    calls = 0
    deadly = {"third fit": 3, "recorded": 2, "test": 5}.get(place, 1)

    def act(*given: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == deadly:
            raise Killed
        return made(*given)

    monkeypatch.setattr(owner, name, act)


@pytest.fixture(scope="module")
def whole(digits: Dataset, tmp_path_factory: pytest.TempPathFactory) -> EvaluationResult:
    """Return the scores of an undisturbed evaluation."""
    folder = tmp_path_factory.mktemp("whole")
    return logistic_evaluation(digits, folder).score(Seal(folder))


@pytest.mark.slow
@pytest.mark.parametrize(
    "place",
    [
        "third fit",
        *(
            pytest.param(place, marks=pytest.mark.soak)
            for place in ("recorded", "features", "record", "test features", "test")
        ),
    ],
)
def test_a_killed_evaluation_gives_the_same_results(
    place: str, whole: EvaluationResult, digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seal = Seal(tmp_path / "cut")
    told = StoppingObserver()
    solver = CountingSolver()
    with monkeypatch.context() as patch:
        killed_at(place, patch)
        with pytest.raises(Killed):
            logistic_evaluation(digits, tmp_path / "cut", solver, told).score(seal)
    recorded = place in ("recorded", "test features", "test")
    assert (seal.read_choice() is not None) == recorded
    solver.asked.clear()
    again = logistic_evaluation(digits, tmp_path / "cut", solver, told).score(seal)
    assert again.results == whole.results
    assert {**again.selection, "recorded_unix_s": 0} == {**whole.selection, "recorded_unix_s": 0}
    assert solver.asked == ([(1297, 1)] if recorded else [(1097, 4), (1297, 1)])
    assert sorted(told.reports) == [1, 2, 3, 4, 5]


@pytest.mark.slow
def test_a_stopped_evaluation_repeats_no_fit(whole: EvaluationResult, digits: Dataset, tmp_path: Path) -> None:
    seal = Seal(tmp_path / "cut")
    told = StoppingObserver(stop_at=1)
    solver = CountingSolver()
    folder = tmp_path / "cut"
    with pytest.raises(loop.Stopped) as end:
        logistic_evaluation(digits, folder, solver, told).score(seal)
    assert end.value.step == 0
    assert len(list((folder / "features").iterdir())) == 1
    told.looks, told.stop_at = 0, 3
    with pytest.raises(loop.Stopped) as end:
        logistic_evaluation(digits, folder, solver, told).score(seal)
    assert end.value.step == 4
    assert seal.read_choice() is not None
    assert logistic_evaluation(digits, folder, solver, told).score(seal).results == whole.results
    assert solver.asked == [(1097, 4), (1297, 1)]
    assert sorted(told.reports) == [1, 2, 3, 4, 5]


@pytest.mark.slow
def test_a_recorded_choice_is_kept_if_the_strengths_change(digits: Dataset, tmp_path: Path) -> None:
    """Check that an evaluation is refused if its regularisation strength was chosen among other strengths."""
    for _ in range(2):  # the same strengths are accepted
        logistic_evaluation(digits, tmp_path, with_weights(1.0, 1.0, 1.0, 1.0)).score(Seal(tmp_path))
    other = logistic_evaluation(digits, tmp_path, strengths=RegularisationRange(count=2, low=1.0, high=10.0))
    with pytest.raises(SealError):
        other.score(Seal(tmp_path))
