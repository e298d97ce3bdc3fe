"""Read ImageNet (ILSVRC 2012): 1281167 training photographs, and 50000 official validation photographs for testing.

The images are read from the original tar files, from folders (including Kaggle's) or from parquet files. The images
keep their original file names and are sorted by name, so all three types of files give the same images in the same
order, and the same splits. When the dataset is prepared, the images are read in the order in which the files contain
them.
"""

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.parallel_map import parallel_map
from harness.data.raw_files.archives import TarReader, list_members
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, dataset_root
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.data.storage.splits import hold_out_last_by_md5
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=1_000, train_images=1_271_158, valid_images=10_009, test_images=50_000, split_id="last-10009-of-md5-order"
)
TITLE = "ImageNet"
LAYOUT = (
    "ILSVRC2012_img_train.tar, ILSVRC2012_img_val.tar and ILSVRC2012_devkit_t12.tar.gz, or train/<synset>/*.JPEG and "
    "val/<synset>/*.JPEG, or Kaggle's ILSVRC/ and LOC_val_solution.csv, or parquet shards train-*.parquet and "
    "validation-*.parquet"
)
WHERE = (
    "https://image-net.org/download-images (ILSVRC2012: the training and validation images and the devkit), "
    "Kaggle's imagenet-object-localization-challenge, or the parquet files of imagenet-1k on Hugging Face"
)
READS_PARQUET = True
# the classes that `write_synthetic` generates
SYNTHETIC_WNIDS = ("n01440764", "n01443537", "n01484850", "n01491361", "n01494475")
DEVKIT = "ILSVRC2012_devkit_t12"
TAR_FILES = {"train": "ILSVRC2012_img_train.tar", "test": "ILSVRC2012_img_val.tar"}
KAGGLE_FOLDER = "ILSVRC/Data/CLS-LOC"
KAGGLE_LABELS_FILE = "LOC_val_solution.csv"
PARQUET_PATTERNS = {"train": "train-*.parquet", "test": "validation-*.parquet"}
# In Hugging Face's files, the class is repeated at the end of the name: n01440764_10026_n01440764.JPEG.
_NAME = re.compile(r"((n\d{8})_\d+|ILSVRC2012_val_\d{8})(?:_(n\d{8}))?\.JPEG")


def read(source: Path, facts: DatasetFacts, wanted: tuple[str, ...] = ()) -> SourceDataset:
    """Return the official splits; the last training images in the order of TensorFlow Datasets are the valid split.

    If the sorted classes `wanted` are given, only their images are returned, and the source needs no others.
    """
    root = dataset_root(source, "data")
    if any(root.glob(PARQUET_PATTERNS["train"])):
        return _from_parquet(DatasetFolder(root, facts, WHERE), wanted)
    if (source / TAR_FILES["train"]).is_file():
        return _from_tars(DatasetFolder(source, facts, WHERE), wanted)
    tree = dataset_root(source, KAGGLE_FOLDER)
    if not (tree / "train").is_dir():
        known = f"neither {TAR_FILES['train']} nor a folder train nor files {PARQUET_PATTERNS['train']}"
        raise DataError(f"{source} contains {known}; get the dataset from {WHERE}")
    return _from_tree(DatasetFolder(tree, facts, WHERE), DatasetFolder(source, facts, WHERE), wanted)


def write_synthetic(target: Path, facts: DatasetFacts, wnids: tuple[str, ...] = SYNTHETIC_WNIDS) -> None:
    """Write a small generated dataset with a folder for each class."""
    for split, wnid, name, content in generate_synthetic_images(facts, wnids):
        write_file(target / ("val" if split == "test" else "train") / wnid / name, content)


def list_class_images(folder: DatasetFolder, part: str, classes: tuple[str, ...]) -> list[tuple[str, int]]:
    """Return the images in the folders `part`/<class>, with their class numbers; there must be no other classes."""
    folder_names = folder.list_class_folders(part)
    if folder_names != classes:
        strange = ", ".join(sorted(set(folder_names) ^ set(classes))[:5])
        raise folder.error(f"{folder.root / part} does not have the classes of the train split: {strange}")
    return _list_wanted_images(folder, part, classes)


def _list_wanted_images(folder: DatasetFolder, part: str, classes: tuple[str, ...]) -> list[tuple[str, int]]:
    """Return the images in the folders `part`/<class>, with their class numbers, sorted by file name."""
    _require_classes(folder.root / part, os.listdir(folder.root / part), classes)
    rows = []
    for label, name in enumerate(classes):
        files = os.listdir(folder.root / part / name)
        rows += [(f"{part}/{name}/{file}", label) for file in files if file.endswith(".JPEG")]
    return sorted(rows, key=lambda row: PurePosixPath(row[0]).name)


def _require_classes(place: Path, present: Iterable[str], wanted: tuple[str, ...]) -> None:
    missing = sorted(set(wanted) - set(present))
    if missing:
        problem = f"{place} lacks {len(missing)} of the {len(wanted)} classes, such as {missing[0]}"
        raise DataError(problem, "pass the full ImageNet as --source, because its subsets differ in their classes")


def _from_tree(folder: DatasetFolder, lists: DatasetFolder, wanted: tuple[str, ...]) -> SourceDataset:
    """Read ImageNet from folders that contain the single images.

    If the validation images are not in a separate folder for each class, their classes are read from the files in
    `lists`.
    """
    classes = wanted or folder.list_class_folders("train")
    list_images = _list_wanted_images if wanted else list_class_images
    train = list_images(folder, "train", classes)
    if not (folder.root / "val").is_dir():
        raise folder.error(f"the folder {folder.root / 'val'} is missing")
    flat = sorted(file for file in os.listdir(folder.root / "val") if file.endswith(".JPEG"))
    if flat:
        test = [(f"val/{file}", label) for file, label in _label_validation_images(lists, flat, classes).items()]
    else:
        test = list_images(folder, "val", classes)
    listing = concatenate_splits({"train": train, "test": test})
    names = [PurePosixPath(path).name for path in listing.names]
    splits = _hold_out_valid(folder.facts, names, listing.splits)
    return replace(folder.to_source_dataset(listing, classes, splits), names=names)


def _from_tars(folder: DatasetFolder, wanted: tuple[str, ...]) -> SourceDataset:
    """Read ImageNet from the original archives.

    The archive of the training images contains an archive for each class.
    """
    if not (folder.root / TAR_FILES["test"]).is_file():
        raise folder.error(f"{folder.root / TAR_FILES['test']} is missing")
    archives = {split: TarReader(folder.root / file) for split, file in TAR_FILES.items()}
    inner = {PurePosixPath(archive.name).stem: archive for archive in list_members(archives["train"].path)}
    classes = wanted or tuple(sorted(inner))
    _require_classes(archives["train"].path, inner, classes)
    # the inner archives contain more than a million files, whose headers are read in several threads
    held = parallel_map(lambda wnid: list_members(archives["train"].path, inner[wnid].start), classes)
    train = sorted((member, label) for label, images in enumerate(held) for member in images)
    members = sorted(list_members(archives["test"].path))
    truth = _label_validation_images(folder, [member.name for member in members], classes)
    test = [member for member in members if member.name in truth]
    tests = [(member.name, truth[member.name]) for member in test]
    listing = concatenate_splits({"train": [(member.name, label) for member, label in train], "test": tests})
    splits = _hold_out_valid(folder.facts, listing.names, listing.splits)
    folder.check_counts(len(classes), splits)
    places = [("train", member) for member, _ in train] + [("test", member) for member in test]

    def read_image(number: int) -> bytes:
        split, member = places[number]
        return archives[split].read(member)

    positions = [(split, member.start) for split, member in places]
    read_order = np.array(sorted(range(len(places)), key=positions.__getitem__))
    return SourceDataset(listing.names, listing.labels, classes, splits, read_image, read_order=read_order)


def _label_validation_images(folder: DatasetFolder, files: Sequence[str], classes: tuple[str, ...]) -> dict[str, int]:
    """Return the class numbers of the sorted validation images `files` that belong to `classes`."""
    if (folder.root / KAGGLE_LABELS_FILE).is_file():
        wnids = _read_kaggle_classes(folder, files)
    else:
        wnids = _read_devkit_classes(folder, files)
    labels = {wnid: label for label, wnid in enumerate(classes)}
    return {file: labels[wnid] for file, wnid in zip(files, wnids, strict=True) if wnid in labels}


def _read_kaggle_classes(folder: DatasetFolder, files: Sequence[str]) -> list[str]:
    """Return the class of each image, from lines such as `ILSVRC2012_val_00048981,n03995372 85 1 499 272`."""
    wnids = {}
    for _, line in folder.read_lines(KAGGLE_LABELS_FILE)[1:]:
        image, _, boxes = line.partition(",")
        wnids[f"{image}.JPEG"] = boxes.partition(" ")[0]
    if not wnids.keys() >= set(files):
        raise folder.error(f"{folder.root / KAGGLE_LABELS_FILE} does not list the {len(files)} images in val")
    return [wnids[file] for file in files]


def _read_devkit_classes(folder: DatasetFolder, files: Sequence[str]) -> list[str]:
    """Return the class of each image from the official list, which has a line for each of them and no names."""
    folder = folder.with_unpacked(DEVKIT, f"{DEVKIT}.tar.gz")
    wnids = {
        str(int(row["ILSVRC2012_ID"])): str(row["WNID"])
        for row in folder.read_matlab_variable(f"{DEVKIT}/data/meta.mat", "synsets")
    }
    truth = f"{DEVKIT}/data/ILSVRC2012_validation_ground_truth.txt"
    lines = folder.read_lines(truth)
    if len(lines) != len(files):
        raise folder.error(f"there are {len(files)} validation images, but {truth} has the classes of {len(lines)}")
    for place, line in lines:
        if line not in wnids:
            raise folder.error(f"{folder.locate(truth)}, line {place}: {line!r} is not a class number")
    return [wnids[line] for _, line in lines]


def _from_parquet(folder: DatasetFolder, wanted: tuple[str, ...]) -> SourceDataset:
    from harness.data.raw_files.parquet import ParquetDataset  # noqa: PLC0415 - pyarrow is slow to import

    # the files may have the labels of all classes, however few are wanted
    shards = ParquetDataset(replace(folder, facts=FACTS) if wanted else folder, PARQUET_PATTERNS)
    files = []
    wnids: dict[int, str] = {}  # the class that each label of the files stands for
    for row, (path, label) in enumerate(zip(shards.paths, shards.labels.tolist(), strict=True)):
        match = _NAME.fullmatch(PurePosixPath(path).name)
        if match is None:
            raise folder.error(f"{shards.describe_row(row)}: {path!r} is not the name of an ImageNet image")
        files.append(f"{match[1]}.JPEG")
        wnid = match[2] or match[3]
        if wnid and wnids.setdefault(label, wnid) != wnid:
            problem = f"the label {label} is {wnids[label]}, but the name has {wnid}"
            raise folder.error(f"{shards.describe_row(row)}: {problem}")
    classes = wanted or tuple(sorted(set(wnids.values())))
    _require_classes(folder.root, wnids.values(), classes)
    labels = {label: classes.index(wnid) for label, wnid in wnids.items() if wnid in classes}
    rows: list[int] = []
    parts = {}
    for split, part in shards.splits.items():
        kept = [int(row) for row in part if shards.labels[row] in labels]
        kept.sort(key=lambda row: files[row])
        parts[split] = [(files[row], labels[shards.labels[row]]) for row in kept]
        rows += kept
    listing = concatenate_splits(parts)
    splits = _hold_out_valid(folder.facts, listing.names, listing.splits)
    folder.check_counts(len(classes), splits)
    return SourceDataset(
        listing.names,
        listing.labels,
        classes,
        splits,
        image=lambda number: shards.read_image(rows[number]),
        # reading images in the order of the rows is fastest, because each read loads a whole row group
        read_order=np.argsort(rows),
    )


def _hold_out_valid(facts: DatasetFacts, names: list[str], official_splits: dict[str, Integers]) -> dict[str, Integers]:
    train, valid = hold_out_last_by_md5(names, official_splits["train"], facts.valid_images, "train")
    return {"train": train, "valid": valid, "test": official_splits["test"]}


def generate_synthetic_images(facts: DatasetFacts, wnids: tuple[str, ...]) -> Iterator[tuple[str, str, str, bytes]]:
    """Yield the split, class, file name and content of each image in the generated dataset.

    Consecutive images differ in class.
    """
    tests = 0
    for label, number, split in sorted(synthetic_samples(facts), key=lambda sample: sample[1]):
        wnid = wnids[label]
        if split == "test":
            tests += 1
            name = f"ILSVRC2012_val_{tests:08d}"
        else:
            name = f"{wnid}_{10026 + 7 * number}"
        yield split, wnid, f"{name}.JPEG", encode_jpeg(generate_picture(label, number))
