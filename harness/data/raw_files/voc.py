"""Read the folders and lists of images that the datasets of PASCAL VOC have in common."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

from harness.core.errors import DataError
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, ImageListing, concatenate_splits
from harness.specs.datasets import DatasetFacts

VOC_WHERE = (
    "the VOC page of Oxford (http://host.robots.ox.ac.uk/pascal/VOC/) and, for 2012's benchmark.tgz, the SBD page of "
    "Berkeley (https://www2.eecs.berkeley.edu/Research/Projects/CS/vision/grouping/semantic_contours/)"
)
CLASSES = (
    *("aeroplane", "bicycle", "bird", "boat", "bottle", "bus", "car", "cat", "chair", "cow"),
    *("diningtable", "dog", "horse", "motorbike", "person", "pottedplant", "sheep", "sofa", "train", "tvmonitor"),
)
VOC2007_FOLDER, VOC2012_FOLDER, SBD_FOLDER = "VOCdevkit/VOC2007", "VOCdevkit/VOC2012", "benchmark_RELEASE/dataset"
OFFICIAL_SPLITS = {"train": "train", "valid": "val", "test": "test"}  # our name of each split, and VOC's
TEST_ARCHIVE_NAME = "VOCtest_06-Nov-2007"


def open_voc2007(source: Path, facts: DatasetFacts) -> tuple[DatasetFolder, ImageListing]:
    root = find_or_unpack(source, VOC2007_FOLDER, ("VOCtrainval_06-Nov-2007.tar",), VOC_WHERE)
    _merge_test_archive(source, root)
    folder = DatasetFolder(root, facts, VOC_WHERE)
    parts = {
        split: unlabelled_rows(read_image_ids(folder, f"ImageSets/Main/{name}.txt"))
        for split, name in OFFICIAL_SPLITS.items()
    }
    return folder, concatenate_splits(parts)


def _merge_test_archive(source: Path, root: Path) -> None:
    """Unpack the archive of the test split, and move its files into the folder of the other splits.

    The list of test images is moved last, so its presence shows that all files have been moved.
    """
    last = Path("ImageSets/Main/test.txt")
    if (root / last).is_file():
        return
    unpacked = find_or_unpack(source, TEST_ARCHIVE_NAME, (f"{TEST_ARCHIVE_NAME}.tar",), VOC_WHERE)
    inner = unpacked / VOC2007_FOLDER
    files = [path.relative_to(inner) for path in inner.rglob("*") if path.is_file()]
    try:
        for file in sorted(files, key=lambda file: file == last):
            (root / file).parent.mkdir(parents=True, exist_ok=True)
            (inner / file).replace(root / file)
        shutil.rmtree(unpacked)
    except OSError as error:
        raise DataError(f"{inner} cannot be moved into {root} ({error}); move it there yourself") from error


def read_image_ids(folder: DatasetFolder, file: str) -> list[str]:
    return [line for _, line in folder.read_lines(file)]


def unlabelled_rows(images: Sequence[str]) -> list[tuple[str, int]]:
    return [(f"JPEGImages/{image}.jpg", -1) for image in images]
