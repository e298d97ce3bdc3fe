"""Look up a dataset by name, and return its properties, such as the number of images.

A plain name such as `food101` is a public dataset, which is defined in harness/data/readers/food101.py.
`food101-synthetic` is a small synthetic dataset with the same folders and file formats. `food101-500px` has the same
images as `food101`, stored with their longer side limited to 500 pixels.

Users can also prepare custom datasets under any other name. Their properties are read from their manifests, in the
folder of prepared datasets.

A public dataset may also be prepared from a *copy*: third-party parquet files whose images or splits may differ from
the original. A copy has the dataset's name but a different `split_id`, and therefore different run keys.
"""

import difflib
import json
import pkgutil
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, Literal, Protocol

from harness.core.errors import DataError
from harness.core.files import is_storage_failure, read_file

IMAGENET_MEAN = (0.485, 0.456, 0.406)
IMAGENET_STD = (0.229, 0.224, 0.225)

SYNTHETIC_SUFFIX = "-synthetic"
SYNTHETIC_CLASSES = 5
SYNTHETIC_PER_CLASS = {"train": 24, "valid": 6, "test": 10}
LONGEST_SIDES_PX = (256, 400, 500)  # limits for the longer side of stored images, in pixels
MANIFEST = "manifest.json"
READERS_PACKAGE = "harness.data.readers"  # a higher layer, so it is imported lazily by name
CUSTOM_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}")
# the `split_id` of a custom dataset is this prefix followed by a hash of all images, labels and splits
CUSTOM_SPLIT_PREFIX = "content-"
# the `split_id` of a copy contains the sizes of its three splits and a content hash
_COPY_SPLIT_ID = re.compile(r"copy-([1-9][0-9]{0,7})-([1-9][0-9]{0,7})-([1-9][0-9]{0,7})-[0-9a-f]{16}")

# The label type: a class, multiple labels, boxes, a segmentation mask, or a depth map in metres. `unlabelled` datasets
# are only for pretraining, so all their images are in the `train` split.
RecordType = Literal["class", "labels", "boxes", "mask", "depth", "unlabelled"]
MainMetric = Literal["top1", "mean_per_class", "map11", "ap50", "miou", "depth"]


@dataclass(frozen=True, kw_only=True)
class DatasetFacts:
    """The properties of a dataset that affect runs. URLs and descriptions do not belong here.

    Attributes:
        version: a number that changes whenever the images or labels of the dataset change.
        split_id: the name of the splitting rule, or a hash of the image lists of the splits. `official` is the official
            validation split. `random-N` holds out N training images, and `balanced-N` holds out N per class, selected
            by a hash of the image names.
        store: how images are stored. `original` keeps the JPEG files unchanged, `raw` stores pixels without
            compression, for images that all have the same size, and `longest-side-N` shrinks images whose longer side
            has more than N pixels.
        is_toy: whether this is the digits or a synthetic dataset, whose results are not comparable with a paper.
        grey: whether all images are grey, so that red, green and blue are equal.
        broken_test_images: how many of a custom dataset's `test_images` could not be read, and were left out.

    """

    version: int = 1
    classes: int
    train_images: int
    valid_images: int
    test_images: int
    split_id: str
    store: str = "original"
    is_toy: bool = False
    record: RecordType = "class"
    metric: MainMetric = "top1"
    mean: tuple[float, float, float] = IMAGENET_MEAN
    std: tuple[float, float, float] = IMAGENET_STD
    grey: bool = False
    broken_test_images: int = field(default=0, compare=False)  # known only after the preparation

    @property
    def has_smaller_versions(self) -> bool:
        """Return whether a public dataset with these facts can also be stored with smaller images, as `NAME-500px`."""
        return self.store == "original" and self.record in ("class", "labels")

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

    def spec_fields(self) -> dict[str, Any]:
        """Return the properties that become part of the settings of every run that uses this dataset."""
        return {name: getattr(self, name) for name in ("version", "split_id", "store", "is_toy")}


class DatasetReader(Protocol):
    """The interface of the module that defines a public dataset.

    Attributes:
        FACTS: its sizes, its kind of labels and its metric.
        TITLE: the name shown in captions.
        LAYOUT: the files that the folder with the original dataset must contain.
        WHERE: where to get these files.

    Optional attributes:
        OWNER_FILES: the URL and the MD5 of each file that can be downloaded without an account.
        HUB_COPY: the repository and revision of a copy on Hugging Face, used if the original download fails.
        READS_PARQUET: True if the original is distributed as parquet files, which then do not count as a copy.
        SMALL_VARIANT: the name of the variant to use, if the owner offers several sizes and all images of this variant
            have a side below 224 pixels. Larger images are refused.

    """

    FACTS: DatasetFacts
    TITLE: str
    LAYOUT: str
    WHERE: str

    def read(self, source: Path, facts: DatasetFacts) -> Any:
        """Return the SourceDataset in the folder `source`. `facts` describes the real or the synthetic dataset."""

    def write_synthetic(self, target: Path, facts: DatasetFacts) -> None:
        """Write a small synthetic dataset with the same layout as the real one to the folder `target`."""


# Any dataset

_local: dict[str, DatasetFacts] = {}  # the custom datasets and the copies that this process has looked up
_assumed = ContextVar[Mapping[str, DatasetFacts]]("assumed_datasets")


def find_dataset(name: str, folder: Path | None = None) -> DatasetFacts | None:
    """Return the properties of a dataset, or None if the name is unknown.

    If the `folder` of prepared datasets is given, also look there for a custom dataset or a copy. The result is cached
    for later calls without a folder, so specs never read the disk and a run's dataset properties never change.
    """
    if assumed := _assumed.get({}).get(name):
        return assumed
    public = original_facts(name) if is_public(name) else None
    if folder and depends_on_folder(name):
        if prepared := _read_prepared_facts(name, folder):
            _local[name] = prepared
        elif public:
            _local.pop(name, None)
    return _local.get(name, public)


def depends_on_folder(name: str) -> bool:
    """Return whether the meaning of a name depends on what has been prepared."""
    return accepts_copy(name) or not is_public(name)


def dataset_facts(name: str, folder: Path | None = None) -> DatasetFacts:
    """Like `find_dataset`, but raise DataError if the name is unknown."""
    if facts := find_dataset(name, folder):
        return facts
    remedy = "`harness prepare` lists the datasets, and --imagefolder or --parquet adds your own"
    if near := difflib.get_close_matches(name, list_datasets(folder), n=1):
        remedy = f"did you mean '{near[0]}'?"
    raise DataError(f"unknown dataset '{name}'", remedy)


def share_images(name: str, split: str, other_name: str, other_split: str) -> bool:
    """Return whether the training or validation splits of two datasets are known to overlap.

    >>> [share_images("pets", split, "pets-500px", "valid") for split in ("train", "train+valid")]
    [False, True]
    """
    images = {_name_images(name), _name_images(other_name)}
    if len(images) == 1:
        return not set(split.split("+")).isdisjoint(other_split.split("+"))
    return images <= {"imagenet", "imagenet100", "imagenette"}  # each has its own validation split


def _name_images(name: str) -> str:
    """Return a name that is equal for datasets with the same images and splits, at any size."""
    facts = find_dataset(name)
    if facts and facts.is_custom:
        return facts.split_id
    return original_name(name).removesuffix("-small")


def find_prepared_datasets(folder: Path) -> list[str]:
    """Look up all datasets in the folder of prepared datasets, and return their names."""
    names = sorted(manifest.parent.name for manifest in folder.glob(f"*/{MANIFEST}"))
    return [name for name in names if find_dataset(name, folder)]


def list_datasets(folder: Path | None = None) -> list[str]:
    """Return the names of all versions of the public datasets, and of the custom ones."""
    names = {*_local, *(find_prepared_datasets(folder) if folder else ())}
    for name in list_public_datasets():
        names.update(_list_versions(name))
    return sorted(names)


def remember_datasets(datasets: Mapping[str, DatasetFacts]) -> None:
    """Register an experiment's custom datasets, in case they are not prepared on this machine."""
    _local.update({name: facts for name, facts in datasets.items() if not find_dataset(name)})


@contextmanager
def assume_datasets(datasets: Mapping[str, DatasetFacts]) -> Iterator[None]:
    """Temporarily resolve names to the datasets of external results, instead of the locally prepared datasets."""
    token = _assumed.set(datasets)
    try:
        yield
    finally:
        _assumed.reset(token)


def _read_prepared_facts(name: str, folder: Path) -> DatasetFacts | None:
    """Return the facts of a custom dataset or of a copy; None if it is neither, or its manifest is damaged."""
    if not CUSTOM_NAME_PATTERN.fullmatch(name):  # the name could escape the folder, or match a partly written dataset
        return None
    try:
        content = json.loads(read_file(folder / name / MANIFEST))
        if accepts_copy(name):
            return find_copy(name, content["split_id"])
        skipped = [image["split"] for image in content["images"]["skipped"]]
        train, valid, test = (content["counts"][split] + skipped.count(split) for split in ("train", "valid", "test"))
        facts = DatasetFacts(
            classes=len(content["classes"]),
            train_images=train,
            valid_images=valid,
            test_images=test,
            split_id=content["split_id"],
            store=content["store"],
            record="class" if content["classes"] else "unlabelled",
            broken_test_images=skipped.count("test"),
        )
        return facts if facts.is_custom else None
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        if is_storage_failure(error):
            raise
        return None


# Public datasets


@cache
def list_public_datasets() -> list[str]:
    """Return the plain names of the public datasets, without importing their files."""
    return [file.name.replace("_", "-") for file in pkgutil.iter_modules(import_module(READERS_PACKAGE).__path__)]


def original_name(name: str) -> str:
    """Strip the suffix of a synthetic or resized version from a dataset name."""
    return re.sub(rf"({SYNTHETIC_SUFFIX}|-\d+px)$", "", name)


def find_reader(name: str) -> DatasetReader:
    """Return the module of a public dataset, which also reads the synthetic and resized versions."""
    return import_module(f"{READERS_PACKAGE}.{original_name(name).replace('-', '_')}")


def is_public(name: str) -> bool:
    """Return whether a name refers to a public dataset or one of its versions."""
    original = original_name(name)
    return original in list_public_datasets() and name in _list_versions(original)


def is_synthetic(name: str) -> bool:
    """Return whether a name refers to the synthetic version of a public dataset."""
    return is_public(name) and name.endswith(SYNTHETIC_SUFFIX)


def original_facts(name: str) -> DatasetFacts:
    """Return the properties of the original public dataset, even if a copy is prepared."""
    return _list_versions(original_name(name))[name]


@cache
def _list_versions(name: str) -> dict[str, DatasetFacts]:
    """Return a public dataset and its synthetic and resized versions, by name."""
    real = find_reader(name).FACTS
    versions = {name: real}
    if not real.is_toy:
        versions[name + SYNTHETIC_SUFFIX] = _synthetic_facts(real)
    if real.has_smaller_versions:
        for side in LONGEST_SIDES_PX:
            versions[f"{name}-{side}px"] = replace(real, store=f"longest-side-{side}")
    return versions


def _synthetic_facts(real: DatasetFacts) -> DatasetFacts:
    """Return the properties of a synthetic dataset: a few images of a few classes, split like the real dataset."""
    classes = min(real.classes, SYNTHETIC_CLASSES)
    train, valid, test = (max(classes, 1) * SYNTHETIC_PER_CLASS[split] for split in ("train", "valid", "test"))
    return replace(real, classes=classes, train_images=train, valid_images=valid, test_images=test, is_toy=True)


# Copies


def accepts_copy(name: str) -> bool:
    """Return whether a copy may take the place of a dataset."""
    if not is_public(name) or getattr(find_reader(name), "READS_PARQUET", False):
        return False
    facts = original_facts(name)
    return facts.record in ("class", "labels") and not facts.is_toy


def name_copy_split(sizes: Sequence[int], sha256: str) -> str:
    """Return the `split_id` of a copy with these numbers of training, validation and test images."""
    return "-".join(["copy", *map(str, sizes), sha256[:16]])


def find_copy(name: str, split_id: str) -> DatasetFacts | None:
    """Return the properties of the copy that a `split_id` names; None if it names no copy."""
    match = _COPY_SPLIT_ID.fullmatch(split_id)
    if not (match and accepts_copy(name)):
        return None
    train, valid, test = map(int, match.groups())
    return replace(original_facts(name), train_images=train, valid_images=valid, test_images=test, split_id=split_id)


def describe_copy_difference(name: str, split_id: str) -> str:
    """Say why the scores on a copy cannot be compared with the paper's; return "" if no reason is known."""
    copy = find_copy(name, split_id)
    if copy is None:
        return ""
    ours = _describe_sizes(copy)
    papers = _describe_sizes(original_facts(name))
    if ours != papers:
        return f"it has {ours} images, and the original has {papers} images"
    return "it does not mark difficult objects" if copy.record == "labels" else ""


def _describe_sizes(facts: DatasetFacts) -> str:
    return f"{facts.images('train+valid')} training and {facts.test_images} test"
