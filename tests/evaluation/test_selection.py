"""Test the choice among candidates, which is recorded before the test split is opened, and the flag for its edge."""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expansion.expand import expand_table
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.evaluation.seal import Seal, SealError
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.evaluation.selection import (
    ScoredCandidate,
    candidate_names,
    choose_and_test,
    compare_candidates,
    flag_grid_edge,
    selection_metric,
)
from harness.specs.base import DenseData
from harness.specs.choice import ChoiceSpec
from harness.specs.datasets import dataset_facts
from harness.training.distributed import Ranks
from tests.support.messages import mentions, raises_naming


def _specs() -> tuple[ChoiceSpec, FinetuneSpec]:
    cell_seed = expand_table("2a", "laptop", seeds=1, cell_id="byol_1pct").cell_seeds[0]
    assert isinstance(cell_seed.evaluation, ChoiceSpec)
    return cell_seed.evaluation, cell_seed.candidates[0]


SPEC, CANDIDATE = _specs()


def test_the_names_of_candidates() -> None:
    """Check that candidates are named by their hyperparameters, in the format of existing selection.json files."""
    one = replace(CANDIDATE, learning_rate=0.01)
    steps = replace(one, epochs=None, steps=20000)
    assert candidate_names([replace(one, epochs=30), replace(one, epochs=50)]) == [
        "learning_rate=0.01, epochs=30",
        "learning_rate=0.01, epochs=50",
    ]
    assert candidate_names([replace(steps, weight_decay=1e-6)]) == ["learning_rate=0.01, steps=20000"]
    assert candidate_names([replace(steps, weight_decay=decay) for decay in (0.0, 1e-6)]) == [
        "learning_rate=0.01, weight_decay=0.0, steps=20000",
        "learning_rate=0.01, weight_decay=1e-06, steps=20000",
    ]


@pytest.mark.parametrize(
    ("dataset", "metric"), [("pets", "mean_per_class"), ("voc2007", "map11"), ("food101", "top1"), ("cars", "top1")]
)
def test_each_dataset_has_its_own_metric_for_the_choice(dataset: str, metric: str) -> None:
    """Check that the best network for a dataset is chosen by the metric that the paper reports for that dataset."""
    spec = replace(SPEC, evaluation="transfer", data=replace(CANDIDATE.data, dataset=dataset))
    assert compare_candidates(spec, tried(1.0)).metric == f"transfer.valid.{metric}"
    assert selection_metric(replace(CANDIDATE, data=spec.data)) == f"finetune.valid.{metric}"


def tried(*scores: float | None) -> list[ScoredCandidate]:
    """Return candidates for the choice, with the given accuracies on validation images."""
    return [ScoredCandidate(f"learning_rate={number}", f"key{number}", score) for number, score in enumerate(scores)]


class Tests:
    """Records which networks are prepared and tested, and which candidate selection.json names at that time."""

    __test__ = False

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ready: list[tuple[str, str]] = []
        self.opened: list[str] = []

    def __call__(self, key: str) -> Callable[[], dict[str, float]]:
        self.ready.append((key, json.loads((self.folder / "selection.json").read_text())["chosen"]))

        def test() -> dict[str, float]:
            self.opened.append(key)
            return {"top1": 70.0, "top5": 90.0}

        return test


def chosen(candidates: list[ScoredCandidate], folder: Path) -> tuple[dict[str, float], Tests]:
    """Choose a candidate; return its test results, and the `Tests` object that recorded what was tested."""
    tests = Tests(folder)
    scores = choose_and_test(SPEC, candidates, tests, Seal(folder), Ranks.split(1))
    return scores.results, tests


@given(scores=st.lists(st.none() | st.sampled_from([0.0, 10.0, 55.5, 60.0]), min_size=1, max_size=10))
def test_the_first_of_the_best_candidates_is_chosen(scores: list[float | None]) -> None:
    order = sorted(range(len(scores)), key=lambda i: (scores[i] is None, -(scores[i] or 0.0)))  # a stable sort
    selection = compare_candidates(SPEC, tried(*scores))
    assert selection.chosen == order[0]
    assert mentions(selection.candidates[order[0]], f"learning_rate={order[0]}", f"key{order[0]}")


def test_the_chosen_network_is_tested_once(tmp_path: Path) -> None:
    results, tests = chosen(tried(50.0, None, 70.0, 60.0), tmp_path)
    assert results == {"semi.top1": 70.0, "semi.top5": 90.0}
    ((prepared, recorded),) = tests.ready
    assert prepared == "key2"
    assert mentions(recorded, "learning_rate=2", "key2")
    assert tests.opened == ["key2"]
    assert json.loads((tmp_path / "selection.json").read_text())["scores"] == [50.0, None, 70.0, 60.0]


def test_a_recorded_choice_can_be_tested_again(tmp_path: Path) -> None:
    first, _ = chosen(tried(50.0, 70.0), tmp_path)
    for scores in ((50.0, 70.0), (70.1, 70.0)):
        again, tests = chosen(tried(*scores), tmp_path)
        assert (again, tests.opened) == (first, ["key1"])
    tests = Tests(tmp_path)
    with raises_naming(SealError, "selection.json", "key1"):
        choose_and_test(SPEC, tried(50.0, 70.0, 60.0), tests, Seal(tmp_path), Ranks.split(1))
    assert tests.ready == tests.opened == []


SEGMENTATION = SegmentationSpec(
    kind="segmentation",
    evaluation_version=1,
    subject=SPEC.subject,
    data=DenseData(
        dataset="voc2012", train="train", select="valid", test="test", **dataset_facts("voc2012").spec_fields()
    ),
    crop=513,
    scales=(0.5, 2.0),
    flip_prob=0.5,
    learning_rate=0.01,
    drops=(0.7, 0.9),
    steps=30000,
    batch_size=16,
    momentum=0.9,
    weight_decay=1e-4,
    seed=0,
)


def test_segmentations_are_chosen_by_mean_iou() -> None:
    """Check that segmentation networks are named by learning rate and chosen by mean IoU, as in Table 4a."""
    others = [replace(SEGMENTATION, learning_rate=rate) for rate in (0.001, 0.1)]
    assert candidate_names(others) == ["learning_rate=0.001, steps=30000", "learning_rate=0.1, steps=30000"]
    assert {selection_metric(one) for one in others} == {"segmentation.valid.miou"}
    choice = replace(SPEC, evaluation="segmentation", data=SEGMENTATION.data, retrain="train+valid")
    assert compare_candidates(choice, tried(1.0)).metric == "segmentation.valid.miou"


def is_flagged(names: list[str], scores: list[float | None]) -> bool:
    chosen = names[scores.index(max(score for score in scores if score is not None))]
    return bool(flag_grid_edge({"candidates": names, "scores": scores, "chosen": chosen}))


@pytest.mark.parametrize(
    ("setting", "values", "scores", "flagged"),
    [
        ("learning_rate", (0.01, 0.1, 0.005), [3, 2, 1], False),  # the first in the list, but inside the grid
        ("learning_rate", (0.01, 0.1, 0.005), [2, 3, 1], True),
        ("learning_rate", (0.01, 0.1, 0.005), [2, None, 3], True),
        ("learning_rate", (0.2, 0.8), [1, 2], False),
        ("lambda", (1e-06, 1, 100000), [3, 2, 1], True),
        ("lambda", (1e-06, 1, 100000), [3, 3, 1], False),
        ("neighbours", (1, 20, 200), [3, 2, 1], False),
        ("neighbours", (1, 20, 200), [1, 2, 3], True),
    ],
)
def test_only_scores_that_rise_towards_an_open_edge_are_flagged(
    setting: str, values: tuple[float, ...], scores: list[float | None], flagged: bool
) -> None:
    """Check that a choice is flagged only if the scores rise towards an edge beyond which there are more values."""
    assert is_flagged([f"{setting}={value}" for value in values], scores) is flagged


@pytest.mark.parametrize(
    ("best", "flagged"), [((0.01, 1e-4), False), ((0.01, 0.0), False), ((0.01, 1e-3), True), ((0.1, 1e-4), True)]
)
def test_weight_decays_that_are_divided_by_the_rate(best: tuple[float, float], flagged: bool) -> None:
    """Check the grid of Table 3, in which the largest decay of a middle rate is not the largest of all candidates."""
    spec = expand_table("2a", "laptop", seeds=1).cell_seeds[0].candidates[0]
    assert isinstance(spec, FinetuneSpec)
    grid = [(rate, decay) for rate in (0.001, 0.01, 0.1) for decay in (0.0, 1e-4, 1e-3)]
    names = candidate_names([replace(spec, learning_rate=rate, weight_decay=decay / rate) for rate, decay in grid])
    assert is_flagged(names, [float(point == best) for point in grid]) is flagged
