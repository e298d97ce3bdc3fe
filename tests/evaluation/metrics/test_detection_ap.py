"""Test AP50 against a reimplementation of VOC 2007's development kit and against examples."""

from __future__ import annotations

from fractions import Fraction
from random import Random

import pytest
import torch
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from torch import Tensor

from harness.core.errors import DataError
from harness.data.storage.targets import ABSENT, DIFFICULT, NUMBERS_PER_BOX, PRESENT
from harness.evaluation.detection import DetectionTally, match_detections
from harness.training.distributed import Ranks

CPU = torch.device("cpu")
Box = tuple[int, int, int, int]  # left, top, right, bottom, as in prepared datasets
# the detections in an image as (box, score, class), and its objects as (box, class, difficult)
Image = tuple[list[tuple[Box, float, int]], list[tuple[Box, int, int]]]


def scored(images: list[Image], classes: int, order: list[int] | None = None) -> float:
    """Return the AP50 of images that are added in the given order."""
    tally = DetectionTally(len(images), 8, classes, CPU)
    for row in order or range(len(images)):
        add(tally, row, images[row])
    return tally.results()["ap50"]


def add(tally: DetectionTally, row: int, image: Image) -> None:
    """Add the detections and objects of one image to the tally that computes AP50."""
    found, objects = image
    tally.add(row, *tensors(found), truth(objects))


def tensors(found: list[tuple[Box, float, int]]) -> tuple[Tensor, Tensor, Tensor]:
    """Return boxes, scores and classes as tensors."""
    boxes = torch.tensor([box for box, _, _ in found], dtype=torch.float32).view(-1, 4)
    return boxes, torch.tensor([score for _, score, _ in found]), torch.tensor([c for _, _, c in found]).long()


def truth(objects: list[tuple[Box, int, int]]) -> Tensor:
    """Return the objects of an image in the format that `decode_boxes` returns."""
    return torch.tensor([[*box, label, hard] for box, label, hard in objects], dtype=torch.int32).view(
        -1, NUMBERS_PER_BOX
    )


def development_kit(images: list[Image], classes: int) -> Fraction | None:
    """Compute AP50 like VOC's script VOCevaldet.m (2007); pixels count from 1, and boxes include their last pixel."""
    precisions = []
    for label in range(classes):
        truths = [[(inside(box), hard) for box, c, hard in objects if c == label] for _, objects in images]
        positives = sum(not hard for image in truths for _, hard in image)
        if not positives:
            continue
        said = [(score, i, inside(box)) for i, (found, _) in enumerate(images) for box, score, c in found if c == label]
        said.sort(key=lambda one: -one[0])  # a stable sort, as in Matlab
        detected = [[False] * len(image) for image in truths]
        points, right, wrong = [], 0, 0
        for _, i, box in said:
            overlaps = [overlap(box, other) for other, _ in truths[i]]
            best = max(overlaps, default=Fraction(0))
            if best >= Fraction(1, 2):
                which = overlaps.index(best)
                if truths[i][which][1]:
                    continue
                right, wrong = right + (not detected[i][which]), wrong + detected[i][which]
                detected[i][which] = True
            else:
                wrong += 1
            points.append((Fraction(right, positives), Fraction(right, right + wrong)))
        levels = [Fraction(tenth, 10) for tenth in range(11)]
        best_at = [max((p for recall, p in points if recall >= t), default=Fraction(0)) for t in levels]
        precisions.append(sum(best_at, Fraction(0)) / 11)
    return sum(precisions, Fraction(0)) / len(precisions) if precisions else None


def inside(box: Box) -> Box:
    """Return xmin, ymin, xmax and ymax as in VOC's annotations."""
    left, top, right, bottom = box
    return left + 1, top + 1, right, bottom


def overlap(one: Box, other: Box) -> Fraction:
    """Return the intersection over union of two boxes that include their last pixels, as in VOC's development kit."""
    width = min(one[2], other[2]) - max(one[0], other[0]) + 1
    height = min(one[3], other[3]) - max(one[1], other[1]) + 1
    if width <= 0 or height <= 0:
        return Fraction(0)
    areas = sum((b[2] - b[0] + 1) * (b[3] - b[1] + 1) for b in (one, other))
    return Fraction(width * height, areas - width * height)


SIDES = st.tuples(st.integers(0, 4), st.integers(0, 4), st.integers(1, 4), st.integers(1, 4))
BOXES = SIDES.map(lambda b: (b[0], b[1], b[0] + b[2], b[1] + b[3]))  # few positions, so that some overlaps are equal
FOUND = st.tuples(BOXES, st.sampled_from([0.25, 0.5, 0.75]), st.integers(0, 1))
OBJECTS = st.tuples(BOXES, st.integers(0, 1), st.sampled_from([0, 0, 1]))
IMAGES = st.lists(st.tuples(st.lists(FOUND, max_size=8), st.lists(OBJECTS, max_size=4)), min_size=1, max_size=5)


@settings(max_examples=200, deadline=None)
@given(IMAGES, st.randoms())
def test_ap50_equals_the_development_kit(images: list[Image], random: Random) -> None:
    """Check AP50 against VOC's development kit, for images in any order.

    The examples include equal scores, overlaps of exactly 1/2, several detections of one object, difficult objects, and
    images without objects or detections.
    """
    expected = development_kit(images, 2)
    assume(expected is not None)
    order = list(range(len(images)))
    random.shuffle(order)
    assert scored(images, 2, order) == pytest.approx(float(100 * expected), rel=1e-12)


@settings(max_examples=50, deadline=None)
@given(IMAGES)
def test_perfect_detections_score_100(images: list[Image]) -> None:
    """Check that detections equal to the objects score 100 %, with or without detections of difficult objects."""
    truths = [[(*place, hard) for place, hard in {one[:2]: one[2] for one in objects}.items()] for _, objects in images]
    assume(any(not hard for objects in truths for _, _, hard in objects))
    for said in (0, 1):
        again = [([(box, 0.5, label) for box, label, hard in o if hard <= said], o) for o in truths]
        assert scored(again, 2) == pytest.approx(100)


ONE: Box = (0, 0, 10, 10)
HALF: Box = (0, 0, 10, 5)
LESS: Box = (0, 0, 10, 4)
FAR: Box = (20, 20, 30, 30)


def test_an_example() -> None:
    """Check an example: of three objects, one is found with precision 1 and a second with precision 2/4."""
    image = ([(ONE, 0.9, 0), (ONE, 0.8, 0), (LESS, 0.7, 0)], [(ONE, 0, 0)])
    other = ([(HALF, 0.6, 0)], [(ONE, 0, 0), (FAR, 0, 0)])
    assert scored([image, other], 1) == pytest.approx(100 * (4 * 1 + 3 * 2 / 4) / 11)


def test_verdicts_on_single_detections() -> None:
    """Check which detections count as correct, for overlaps of 1/2, wrong classes, duplicates and difficult objects.

    Of two detections of an object, the detection with the lower score counts as wrong, even if it overlaps more.
    """
    objects = truth([(ONE, 0, 0), (FAR, 1, 1)])
    cases = [
        ([(HALF, 0.5, 0)], [PRESENT]),
        ([(LESS, 0.5, 0)], [ABSENT]),
        ([(ONE, 0.5, 1)], [ABSENT]),
        ([(ONE, 0.4, 0), (HALF, 0.5, 0)], [ABSENT, PRESENT]),
        ([(FAR, 0.4, 1), (FAR, 0.5, 1)], [DIFFICULT, DIFFICULT]),
        ([], []),
    ]
    for found, verdicts in cases:
        assert match_detections(*tensors(found), objects).tolist() == verdicts
        assert match_detections(*tensors(found), objects[:0]).tolist() == [ABSENT] * len(found)


def test_a_detection_is_compared_with_the_nearest_object_only() -> None:
    """Check that a detection is only compared with the object that it overlaps most, as in VOC's development kit."""
    free: Box = (0, 0, 10, 8)
    found = [(ONE, 0.9, 0), (ONE, 0.8, 0)]
    assert match_detections(*tensors(found), truth([(ONE, 0, 0), (free, 0, 0)])).tolist() == [PRESENT, ABSENT]


def test_no_detections_and_no_objects() -> None:
    """Check that the score without detections is 0, and that classes with only difficult objects do not count.

    If all objects are difficult, computing the score is an error.
    """
    hard, easy = [(FAR, 1, 1)], [(ONE, 0, 0)]
    assert scored([([], easy)], 2) == 0
    assert scored([([(ONE, 0.9, 0), (ONE, 0.9, 1)], easy + hard)], 2) == pytest.approx(100)
    for objects in ([], hard):
        with pytest.raises(DataError, match="no image has an object that is not difficult"):
            scored([([(FAR, 0.9, 1)], objects)], 2)


@pytest.mark.parametrize("value", [torch.nan, torch.inf])
def test_detections_that_are_not_finite_are_ignored(value: float) -> None:
    """Check that detections with NaN or infinite values find no object and do not affect other detections."""
    for bad in ((ONE, value, 0), ((0, 0, value, 10), 0.9, 0)):
        assert scored([([bad], [(ONE, 0, 0)])], 1) == 0
    assert scored([([(ONE, value, 0), (ONE, 0.1, 0)], [(ONE, 0, 0)])], 1) == pytest.approx(100)


def test_two_ranks_give_the_score_of_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that two ranks that share the images get the same AP50 as one rank."""
    images: list[Image] = [
        ([(ONE, 0.9, 0), (FAR, 0.3, 1)], [(ONE, 0, 0), (HALF, 1, 1)]),
        ([(LESS, 0.9, 0)], [(ONE, 0, 0)]),
        ([(ONE, 0.5, 0), (FAR, 0.9, 1)], [(ONE, 0, 0), (FAR, 1, 0)]),
    ]
    mine, other = DetectionTally(3, 8, 2, CPU), DetectionTally(3, 8, 2, CPU)
    add(mine, 1, images[1])
    for row in (0, 2):
        add(other, row, images[row])
    theirs = iter([other._scores, other._classes, other._verdicts, other._objects])
    monkeypatch.setattr(Ranks, "sum_counts", lambda _, counts: counts + next(theirs))
    mine.gather(Ranks.split(1))
    assert mine.results() == {"ap50": scored(images, 2)}
    assert 0 < scored(images, 2) < 100
