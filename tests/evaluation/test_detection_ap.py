"""Test AP50 against a reimplementation of VOC 2007's development kit, and against pycocotools configured as VOC.

If a detection overlaps several objects with an IoU of at least 1/2, VOC considers only the object with the largest
overlap, while COCO considers every object that no other detection has found. The generated objects are far apart, so
that no detection has an IoU of 1/2 with two of them.
"""

import contextlib
import io
from fractions import Fraction
from random import Random
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from pycocotools.coco import COCO
from pycocotools.cocoeval import COCOeval
from torch import Tensor

from harness.core.errors import DataError
from harness.data.storage.targets import ABSENT, DIFFICULT, NUMBERS_PER_BOX, PRESENT
from harness.evaluation.detection.compute import DetectionTally, match_detections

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
        truths = []
        for _, objects in images:
            truths.append([(inside(box), hard) for box, c, hard in objects if c == label])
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
                right = right + (not detected[i][which])
                wrong = wrong + detected[i][which]
                detected[i][which] = True
            else:
                wrong += 1
            points.append((Fraction(right, positives), Fraction(right, right + wrong)))
        levels = [Fraction(tenth, 10) for tenth in range(11)]
        best_at = []
        for level in levels:
            reached = [precision for recall, precision in points if recall >= level]
            best_at.append(max(reached, default=Fraction(0)))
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


ONE: Box = (0, 0, 10, 10)
HALF: Box = (0, 0, 10, 5)
LESS: Box = (0, 0, 10, 4)
FAR: Box = (20, 20, 30, 30)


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


def test_no_detections_and_no_objects() -> None:
    """Check that the score without detections is 0, and that classes with only difficult objects do not count.

    If all objects are difficult, computing the score is an error.
    """
    hard, easy = [(FAR, 1, 1)], [(ONE, 0, 0)]
    assert scored([([], easy)], 2) == 0
    assert scored([([(ONE, 0.9, 0), (ONE, 0.9, 1)], easy + hard)], 2) == pytest.approx(100)
    for objects in ([], hard):
        assert scored([([(FAR, 0.9, 1)], objects + easy)], 2) == 0
        with pytest.raises(DataError):
            scored([([(FAR, 0.9, 1)], objects)], 2)


@pytest.mark.parametrize("value", [torch.nan, torch.inf])
def test_detections_that_are_not_finite_are_ignored(value: float) -> None:
    """Check that detections with NaN or infinite values find no object and do not affect other detections."""
    for bad in ((ONE, value, 0), ((0, 0, value, 10), 0.9, 0)):
        assert scored([([bad], [(ONE, 0, 0)])], 1) == 0
    assert scored([([(ONE, value, 0), (ONE, 0.1, 0)], [(ONE, 0, 0)])], 1) == pytest.approx(100)


CLASSES = 3
CELL, SIDE, GAP = 16, 3, 6  # an object is in the middle of a grid cell, at least GAP pixels from the cell's border


def coco(images: list[Image], *, crowds: bool = False) -> float:
    """Return COCO's AP at an overlap of 0.5, where difficult objects are ignored.

    COCO can ignore objects for two reasons: because they are marked as crowds, or because their area is out of range.
    The levels of recall are exact tenths. The fourth level of linspace(0, 1, 11) is slightly above 0.3, so that a
    recall of 3 / 10 would not reach it.
    """
    beyond, truths, found = 1e11, [], []
    for image, (detections, objects) in enumerate(images):
        truths += [
            {"image_id": image, "category_id": label, "bbox": extent(box), "iscrowd": int(crowds and hard)}
            | {"area": beyond if hard and not crowds else area(box)}
            for box, label, hard in objects
        ]
        found += [
            {"image_id": image, "category_id": label, "bbox": extent(box), "score": score}
            for box, score, label in detections
        ]
    with contextlib.redirect_stdout(io.StringIO()):  # pycocotools prints how long it takes
        judge = COCOeval(dataset(truths, len(images)), dataset(found, len(images)), "bbox")
        judge.params.iouThrs = np.array([0.5])
        judge.params.recThrs = np.arange(11) / 10
        judge.params.areaRng, judge.params.areaRngLbl = [[0, beyond / 10]], ["all"]
        judge.params.maxDets = [1000]
        judge.evaluate()
        judge.accumulate()
    precision = judge.eval["precision"][0, :, :, 0, 0]  # axes: recall levels and classes
    counted = precision[0] > -1  # pycocotools marks classes without objects by -1
    return float(100 * precision[:, counted].mean())


def dataset(rows: list[dict[str, Any]], images: int) -> COCO:
    """Return boxes as a COCO dataset."""
    made = COCO()
    made.dataset = {
        "images": [{"id": image} for image in range(images)],
        "categories": [{"id": label} for label in range(CLASSES)],
        "annotations": [{"area": row["bbox"][2] * row["bbox"][3], **row, "id": 1 + i} for i, row in enumerate(rows)],
    }
    made.createIndex()
    return made


def extent(box: Box) -> list[int]:
    """Return left, top, width and height of a box, which ends before the pixels `right` and `bottom`."""
    left, top, right, bottom = box
    return [left, top, right - left, bottom - top]


def area(box: Box) -> int:
    """Return the number of pixels in a box."""
    *_, width, height = extent(box)
    return width * height


@st.composite
def cells(draw: st.DrawFn) -> Box:
    """Generate the box of an object in the middle of a random cell of a 3 x 3 grid."""
    column = draw(st.integers(0, 2))
    row = draw(st.integers(0, 2))
    left = column * CELL + GAP
    top = row * CELL + GAP
    return left, top, left + draw(st.integers(1, SIDE)), top + draw(st.integers(1, SIDE))


@st.composite
def scenes(draw: st.DrawFn, difficulties: list[int]) -> Image:
    """Generate objects in different cells of a grid, and detections near the objects or anywhere in the image."""
    places = draw(st.lists(cells(), max_size=5, unique_by=lambda box: (box[0], box[1])))
    objects = [(box, draw(st.integers(0, CLASSES - 1)), draw(st.sampled_from(difficulties))) for box in places]
    scores = st.sampled_from([0.2, 0.4, 0.6, 0.8])  # few values, so that many scores are equal
    found = []
    for _ in range(draw(st.integers(0, 8))):
        if objects and draw(st.booleans()):
            (left, top, right, bottom), label, _ = draw(st.sampled_from(objects))
            nearer, farther = (draw(st.tuples(st.integers(0, 1), st.integers(0, 1))) for _ in range(2))
            box = (left - nearer[0], top - nearer[1], right + farther[0], bottom + farther[1])
            label = (label + draw(st.sampled_from([0, 0, 1]))) % CLASSES
        else:
            left = draw(st.integers(0, 40))
            top = draw(st.integers(0, 40))
            box = (left, top, left + draw(st.integers(1, 40)), top + draw(st.integers(1, 40)))
            label = draw(st.integers(0, CLASSES - 1))
        found.append((box, draw(scores), label))
    return found, objects


def pages(difficulties: list[int]) -> st.SearchStrategy[list[Image]]:
    """Generate images, some of them empty, that together contain at least one object that is not difficult."""
    some = st.lists(st.one_of(scenes(difficulties), st.just(([], []))), min_size=1, max_size=6)
    return some.filter(lambda images: any(not hard for _, objects in images for *_, hard in objects))


@pytest.mark.soak
@settings(max_examples=150, deadline=None)
@given(pages([0]))
def test_ap50_equals_coco(images: list[Image]) -> None:
    """Check AP50 against COCO for images without difficult objects."""
    assert coco(images) == pytest.approx(scored(images, CLASSES), rel=1e-9, abs=1e-9)


def finds(box: Box, hard: Box) -> bool:
    """Return whether a detection finds an object according to VOC's definition of overlap."""
    return 2 * overlap(inside(box), inside(hard)) >= 1


def crowded(box: Box, hard: Box) -> bool:
    """Return whether a detection finds a crowd in COCO: at least half of the detection must be inside the crowd."""
    width = min(box[2], hard[2]) - max(box[0], hard[0])
    height = min(box[3], hard[3]) - max(box[1], hard[1])
    return 2 * max(width, 0) * max(height, 0) >= area(box)


@pytest.mark.soak
@settings(max_examples=100, deadline=None)
@given(pages([0, 1]))
def test_difficult_objects_equal_crowds(images: list[Image]) -> None:
    """Check AP50 against COCO if difficult objects are marked as crowds, which several detections may match.

    Detections are left out if VOC and COCO disagree on whether they match a difficult object.
    """
    undisputed: list[Image] = []
    for found, objects in images:
        difficult = [box for box, _, hard in objects if hard]
        kept = []
        for box, score, label in found:
            if all(finds(box, other) == crowded(box, other) for other in difficult):
                kept.append((box, score, label))
        undisputed.append((kept, objects))
    assert coco(undisputed, crowds=True) == pytest.approx(scored(undisputed, CLASSES), rel=1e-9, abs=1e-9)


@pytest.mark.soak
@settings(max_examples=100, deadline=None)
@given(pages([0, 1]))
def test_difficult_objects_equal_ignored_ones(images: list[Image]) -> None:
    """Check AP50 against COCO if difficult objects are given an area so large that COCO ignores them.

    If there are two detections of a difficult object, the second one is left out, since only COCO counts it as wrong.
    """
    once: list[Image] = []
    for found, objects in images:
        kept = []
        seen = set()
        for box, score, label in found:
            hits = {(o, label) for o, c, hard in objects if hard and c == label and finds(box, o)}
            if not hits & seen:
                kept.append((box, score, label))
            seen |= hits
        once.append((kept, objects))
    assert coco(once) == pytest.approx(scored(once, CLASSES), rel=1e-9, abs=1e-9)


@pytest.mark.parametrize("found", range(11))
def test_the_score_for_each_number_of_found_objects(found: int) -> None:
    """Check the score if 0 to 10 of ten objects are found: precision is 1 at all recall levels that are reached."""
    images: list[Image] = [([((0, 0, 9, 9), 0.5, 0)] * (i < found), [((0, 0, 9, 9), 0, 0)]) for i in range(10)]
    assert scored(images, CLASSES) == pytest.approx(100 * (found + 1) / 11 if found else 0)
    assert coco(images) == pytest.approx(scored(images, CLASSES))


def test_examples_in_which_voc_and_coco_differ() -> None:
    """Check examples in which AP50 differs between the rules of VOC and those of COCO."""
    nearest, other, far = (0, 0, 10, 10), (0, 0, 10, 8), (20, 20, 30, 30)
    taken: list[Image] = [([(nearest, 0.9, 0), (nearest, 0.8, 0)], [(nearest, 0, 0), (other, 0, 0)])]
    assert (scored(taken, CLASSES), coco(taken)) == (pytest.approx(100 * 6 / 11), pytest.approx(100))
    twice: list[Image] = [([(far, 0.9, 0), (far, 0.8, 0), (nearest, 0.7, 0)], [(nearest, 0, 0), (far, 0, 1)])]
    assert (scored(twice, CLASSES), coco(twice)) == (pytest.approx(100), pytest.approx(50))
    part: list[Image] = [([((20, 20, 30, 24), 0.9, 0), (nearest, 0.7, 0)], [(nearest, 0, 0), (far, 0, 1)])]
    assert (scored(part, CLASSES), coco(part, crowds=True)) == (pytest.approx(50), pytest.approx(100))
