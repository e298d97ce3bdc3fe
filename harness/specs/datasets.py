"""List the properties of each dataset, such as its number of images; the package harness.data reads the images.

Datasets have three kinds of names. A plain name such as `food101` is a real dataset, usually from the paper's Table 10.
`food101-stand-in` is a small generated dataset with the same folders and file formats as `food101`. `food101-500px` has
the same images as `food101`, stored with their longer side limited to 500 pixels.

Users can also prepare datasets from their own images, under any other name. The properties of these datasets are in
their manifests, in the folder of prepared datasets.

A public dataset may also be prepared from a *copy*: somebody else's parquet files, whose images or splits may differ
from the owner's. The copy takes the dataset's name, but has a `split_id` of its own, and so its runs have other keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

from harness.core.files import is_storage_failure, read_file

IMAGENET_MEAN = (0.485, 0.456, 0.406)
IMAGENET_STD = (0.229, 0.224, 0.225)

STAND_IN_SUFFIX = "-stand-in"
STAND_IN_CLASSES = 5
STAND_IN_PER_CLASS = {"train": 24, "valid": 6, "test": 10}
LONGEST_SIDES_PX = (256, 400, 500)  # limits for the longer side of stored images, in pixels
MANIFEST = "manifest.json"
# the `split_id` of a custom dataset is this text and a hash of all images, labels and splits
CUSTOM_SPLIT_PREFIX = "content-"
# the `split_id` of a copy has the sizes of its three splits, and such a hash
_COPY_SPLIT_ID = re.compile(r"copy-([1-9][0-9]{0,7})-([1-9][0-9]{0,7})-([1-9][0-9]{0,7})-[0-9a-f]{16}")

# What the label of an image is: a class, a flag for each class, boxes, or for each pixel a class or a depth in metres.
# Images that are `unlabelled` serve only for pretraining, so all of them are in the split `train`.
RecordType = Literal["class", "labels", "boxes", "mask", "depth", "unlabelled"]
MainMetric = Literal["top1", "mean_per_class", "map11", "ap50", "miou", "depth"]


@dataclass(frozen=True, kw_only=True)
class DatasetFacts:
    """The properties of one dataset.

    Attributes:
        version: a number that changes whenever the images or labels of the dataset change.
        split_id: the name of the rule that divides the dataset into splits, or a hash of the lists of images in each
            split.
        store: how images are stored. `original` keeps the JPEG files unchanged, `raw` stores pixels without
            compression, for images that all have the same size, and `longest-side-N` shrinks images whose longer side
            has more than N pixels.
        grey: whether all images are grey, so that red, green and blue are equal.

    """

    version: int
    classes: int
    train_images: int
    valid_images: int
    test_images: int
    split_id: str
    store: str = "original"
    stand_in: bool = False
    record: RecordType = "class"
    metric: MainMetric = "top1"
    mean: tuple[float, float, float] = IMAGENET_MEAN
    std: tuple[float, float, float] = IMAGENET_STD
    grey: bool = False

    def images(self, split: str) -> int:
        """Return the number of images in a split; the name `train+valid` means the images of both splits together.

        `split` can also name a list with a percentage of the images. The list `balanced-1` has 1 % of the train split.
        For all other lists, such as `simclr-1`, the percentage refers to the train and valid splits together.
        """
        name, _, percent = split.rpartition("-")
        if name == "balanced":
            return round(float(percent) / 100 * self.train_images)
        if name:  # the number of images is rounded down, as in SimCLR's lists with 1 % and 10 % of ImageNet
            return int(float(percent) / 100 * self.images("train+valid"))
        return sum(int(getattr(self, f"{part}_images")) for part in split.split("+"))

    @property
    def is_custom(self) -> bool:
        """Return whether a user has prepared the dataset from custom images."""
        return self.split_id.startswith(CUSTOM_SPLIT_PREFIX)

    @property
    def is_copy(self) -> bool:
        """Return whether a copy stands in the place of the owner's files."""
        return bool(_COPY_SPLIT_ID.fullmatch(self.split_id))

    def spec_fields(self) -> dict[str, Any]:
        """Return the properties that become part of the settings of every run that uses this dataset."""
        return {name: getattr(self, name) for name in ("version", "split_id", "store", "stand_in")}


def _facts(classes: int, train: int, valid: int, test: int, split_id: str, **rest: Any) -> DatasetFacts:
    return DatasetFacts(
        version=1,
        classes=classes,
        train_images=train,
        valid_images=valid,
        test_images=test,
        split_id=split_id,
        **rest,
    )


# The datasets of the paper's Table 10. Each `split_id` says how the valid split was made.
# `official` means that the owner of the dataset has defined the valid split.
# `random-N` means N images of the original train split, and `balanced-N` means N images of each class, selected by a
# hash of the images' names.
PUBLIC_DATASETS = {
    "imagenet": _facts(1000, 1_271_158, 10_009, 50_000, "last-10009-of-md5-order"),
    "food101": _facts(101, 68_175, 7_575, 25_250, "balanced-75"),
    "cifar10": _facts(10, 45_000, 5_000, 10_000, "balanced-500", store="raw"),
    "cifar100": _facts(100, 44_933, 5_067, 10_000, "random-5067", store="raw"),
    "birdsnap": _facts(500, 42_405, 4_981, 2_443, "random-4981"),
    "sun397": _facts(397, 15_880, 3_970, 19_850, "partition-01-balanced-10"),
    "cars": _facts(196, 6_494, 1_650, 8_041, "random-1650"),
    "aircraft": _facts(100, 3_334, 3_333, 3_333, "official", metric="mean_per_class"),
    "voc2007": _facts(20, 2_501, 2_510, 4_952, "official", record="labels", metric="map11"),
    "voc2007-boxes": _facts(20, 2_501, 2_510, 4_952, "official", record="boxes", metric="ap50"),
    # VOC 2012 includes the images of the Semantic Boundaries Dataset (SBD) for training; class 0 is the background.
    "voc2012": _facts(21, 8_463, 2_119, 1_449, "random-2119", record="mask", metric="miou"),
    "dtd": _facts(47, 1_880, 1_880, 1_880, "partition-1"),
    "pets": _facts(37, 2_940, 740, 3_669, "balanced-20", metric="mean_per_class"),
    # For Caltech-101, Table 10 includes the images of a 102nd class, the background, although it states 101 classes.
    "caltech101": _facts(102, 2_550, 510, 6_084, "random-25-and-5-a-class", metric="mean_per_class"),
    "flowers": _facts(102, 1_020, 1_020, 6_149, "official", metric="mean_per_class"),
    "places365": _facts(365, 1_785_210, 18_250, 36_500, "balanced-50"),
    # The owners' copy in which every image is resized to 256 x 256 pixels.
    "places365-small": _facts(365, 1_785_210, 18_250, 36_500, "balanced-50"),
    # NYU Depth is not in Table 10. The usual h5 archive of NYU Depth has 47584 training and 654 test images.
    "nyu-depth": _facts(0, 46_584, 1_000, 654, "random-1000", record="depth", metric="depth"),
    # This variant of NYU Depth has the same test images, but only the 795 training images of the authors' original
    # file.
    "nyu-depth-labelled": _facts(0, 700, 95, 654, "random-95", record="depth", metric="depth"),
    "imagenette": _facts(10, 8_469, 1_000, 3_925, "balanced-100"),
    "imagenet100": _facts(100, 121_689, 5_000, 5_000, "last-5000-of-md5-order"),
}


def _stand_in_facts(real: DatasetFacts) -> DatasetFacts:
    """Return the properties of a stand-in: a few small images of a few classes, split like the real dataset."""
    classes = min(real.classes, STAND_IN_CLASSES)
    train, valid, test = (max(classes, 1) * STAND_IN_PER_CLASS[split] for split in ("train", "valid", "test"))
    return replace(real, classes=classes, train_images=train, valid_images=valid, test_images=test, stand_in=True)


DATASETS = {
    # scikit-learn's handwritten digits need no download, so every part of the project can be tried on them.
    "digits": _facts(10, 1_097, 200, 500, "368a552e0016798d", store="raw", stand_in=True, grey=True),
    **PUBLIC_DATASETS,
    **{name + STAND_IN_SUFFIX: _stand_in_facts(real) for name, real in PUBLIC_DATASETS.items()},
    **{
        f"{name}-{side}px": replace(real, store=f"longest-side-{side}")
        for name, real in PUBLIC_DATASETS.items()
        for side in LONGEST_SIDES_PX
        if real.store == "original" and real.record in ("class", "labels")
    },
}
# The datasets that a copy may replace, as their owners distribute them. The readers of ImageNet and CIFAR take parquet
# files for the original, and refuse those with other counts.
ORIGINALS = {
    name: facts
    for name, facts in DATASETS.items()
    if facts.record in ("class", "labels")
    and not facts.stand_in
    and name.partition("-")[0] not in ("imagenet", "imagenet100", "cifar10", "cifar100")
}


def name_copy_split(sizes: Sequence[int], sha256: str) -> str:
    """Return the `split_id` of a copy with these numbers of training, validation and test images."""
    return "-".join(["copy", *map(str, sizes), sha256[:16]])


def find_copy(name: str, split_id: str) -> DatasetFacts | None:
    """Return the properties of the copy that a `split_id` names; None if it names no copy."""
    match = _COPY_SPLIT_ID.fullmatch(split_id)
    if name not in ORIGINALS or not match:
        return None
    train, valid, test = map(int, match.groups())
    return replace(ORIGINALS[name], train_images=train, valid_images=valid, test_images=test, split_id=split_id)


def describe_copy_difference(name: str, split_id: str) -> str:
    """Say why the scores on a copy cannot be compared with the paper's; return "" if no reason is known."""
    copy = find_copy(name, split_id)
    if copy is None:
        return ""
    ours = _describe_sizes(copy)
    papers = _describe_sizes(ORIGINALS[name])
    if ours != papers:
        return f"it has {ours} images, and the original {papers} images"
    return "it does not mark difficult objects" if copy.record == "labels" else ""


def _describe_sizes(facts: DatasetFacts) -> str:
    return f"{facts.images('train+valid')} training and {facts.test_images} test"


def register_split(name: str, split_id: str = "") -> None:
    """Let the name of a public dataset mean the copy with this `split_id`, or else the original."""
    if copy := find_copy(name, split_id):
        DATASETS[name] = copy
    elif DATASETS[name].is_copy:
        DATASETS[name] = ORIGINALS[name]


def read_prepared_split(name: str, folder: Path) -> str:
    """Return the `split_id` with which a dataset is prepared in `folder`; "" if it is missing or damaged."""
    try:
        return str(json.loads(read_file(folder / name / MANIFEST))["split_id"])
    except (OSError, ValueError, LookupError, TypeError) as error:
        if is_storage_failure(error):
            raise
        return ""


def register_custom_datasets(folder: Path) -> None:
    """Add custom datasets and the copies in `folder`, which contains the prepared datasets, to DATASETS."""
    for path in folder.glob(f"[!.]*/{MANIFEST}"):  # a dataset that is still being written has a hidden folder
        name = path.parent.name
        if name in ORIGINALS:
            register_split(name, read_prepared_split(name, folder))
        elif name not in DATASETS or DATASETS[name].is_custom:
            facts = _read_custom_facts(path)
            if facts:
                DATASETS[name] = facts


def _read_custom_facts(manifest: Path) -> DatasetFacts | None:
    """Return the properties of a custom dataset; None if the manifest is damaged or of another dataset."""
    try:
        content = json.loads(read_file(manifest))
        skipped = [image["split"] for image in content["images"]["skipped"]]
        train, valid, test = (content["counts"][split] + skipped.count(split) for split in ("train", "valid", "test"))
        record = "class" if content["classes"] else "unlabelled"
        classes = len(content["classes"])
        facts = _facts(classes, train, valid, test, content["split_id"], store=content["store"], record=record)
        return facts if facts.is_custom else None
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        if is_storage_failure(error):
            raise
        return None
