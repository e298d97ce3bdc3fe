"""Read Places365-Standard (Zhou et al., 2017): 1803460 training photographs of 365 kinds of places.

The official validation split is used for testing, because the labels of the official test split are not public. The
dataset `places365` has the large images; `places365-small` is the owners' copy of 256 x 256 pixels.
"""

from dataclasses import replace
from pathlib import Path

from harness.core.errors import DataError
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, dataset_root, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=365, train_images=1_785_210, valid_images=18_250, test_images=36_500, split_id="balanced-50"
)
TITLE = "Places365"
LAYOUT = "places365_train_standard.txt, places365_val.txt, categories_places365.txt, data_large and val_large"
WHERE = "the Places2 page of MIT (http://places2.csail.mit.edu/download.html), Places365-Standard"
_SERVER = "http://data.csail.mit.edu/places/places365"
OWNER_FILES = {
    f"{_SERVER}/filelist_places365-standard.tar": "35a0585fee1fa656440f3ab298f8479c",
    f"{_SERVER}/train_large_places365standard.tar": "67e186b496a84c929568076ed01a8aa1",
    f"{_SERVER}/val_large.tar": "9b71c4993ad89d2d8bcbdc4aef38042f",
}
# the classes that `write_synthetic` generates
SYNTHETIC_CLASS_NAMES = ("/a/airfield", "/a/airplane_cabin", "/b/bank_vault", "/f/field/wild", "/z/zen_garden")
SPLIT_FILES = {"train": "places365_train_standard.txt", "test": "places365_val.txt"}
TRAIN_ARCHIVES = {"large": "train_large_places365standard.tar", "256": "train_256_places365standard.tar"}
# for each size, what the copy is called, and the name of its dataset
COPIES = {"large": ("the large copy", "places365"), "256": ("the copy of 256 x 256 pixels", "places365-small")}


def read(source: Path, facts: DatasetFacts, size: str = "large") -> SourceDataset:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    root = dataset_root(source, "places365")
    train_images, test_images = _name_image_folders(root, size)
    images = DatasetFolder(root, facts, WHERE)
    images = images.with_unpacked(train_images, TRAIN_ARCHIVES[size])
    images = images.with_unpacked(test_images, f"{test_images}.tar")
    lists = DatasetFolder(_find_list_folder(root), facts, WHERE)
    classes = _read_class_names(lists)
    numbers = [str(number) for number in range(facts.classes)]
    listing = lists.read_split_lists(SPLIT_FILES, numbers, _parse_line)
    splits = hold_out_valid(listing, facts, "places365")
    folders = [train_images] * len(listing.splits["train"]) + [test_images] * len(listing.splits["test"])
    paths = [f"{folder}/{name}" for folder, name in zip(folders, listing.names, strict=True)]
    dataset = images.to_source_dataset(listing._replace(names=paths), classes, splits)
    return replace(dataset, names=listing.names)


def write_synthetic(target: Path, facts: DatasetFacts, size: str = "large") -> None:
    """Write a small generated dataset with the same folders and file formats as a copy of Places365."""
    lines: dict[str, list[str]] = {split: [] for split in SPLIT_FILES}
    for label, number, split in synthetic_samples(facts):
        part = "test" if split == "test" else "train"
        if part == "test":
            folder = f"val_{size}"
            image = f"Places365_val_{len(lines[part]) + 1:08d}.jpg"
        else:
            folder = f"data_{size}_standard"
            image = f"{SYNTHETIC_CLASS_NAMES[label]}/{number + 1:08d}.jpg"
        write_file(target / f"places365/{folder}/{image.lstrip('/')}", encode_jpeg(generate_picture(label, number)))
        lines[part].append(f"{image} {label}")
    for part, file in SPLIT_FILES.items():
        write_file(target / "places365" / file, "\n".join(lines[part]) + "\n")
    categories = "".join(f"{name} {number}\n" for number, name in enumerate(SYNTHETIC_CLASS_NAMES))
    write_file(target / "places365/categories_places365.txt", categories)


def _name_image_folders(root: Path, size: str) -> tuple[str, str]:
    """Return the names of the folders with the training and validation images of one size."""
    held = [each for each in TRAIN_ARCHIVES if _holds_training_images(root, each)]
    if held and size not in held:
        copy, dataset = COPIES[held[0]]
        remedy = f"get {TRAIN_ARCHIVES[size]} and val_{size}.tar from {WHERE}, or prepare it as {dataset}"
        raise DataError(f"{root} contains only {copy} of Places365, which gives different results", remedy)
    unpacked, renamed = _train_folder_names(size)
    train = renamed if (root / renamed).is_dir() else unpacked
    return train, f"val_{size}"


def _holds_training_images(root: Path, size: str) -> bool:
    return (root / TRAIN_ARCHIVES[size]).is_file() or any((root / name).is_dir() for name in _train_folder_names(size))


def _train_folder_names(size: str) -> tuple[str, str]:
    """Return two names of the folder with the training images: the official archive's and torchvision's."""
    return f"data_{size}", f"data_{size}_standard"


def _find_list_folder(root: Path) -> Path:
    """Return the folder that contains the lists of images, after unpacking it from its own archive if necessary."""
    if (root / "categories_places365.txt").is_file():
        return root
    return find_or_unpack(root, "filelist_places365-standard", "filelist_places365-standard.tar", WHERE)


def _read_class_names(lists: DatasetFolder) -> tuple[str, ...]:
    """Return the names of the classes, after checking that the official list numbers them from 0."""
    file = "categories_places365.txt"
    names = []
    for number, line in enumerate(lists.read_class_list(file)):
        name, *rest = line.split()
        if rest != [str(number)]:
            raise lists.error(f"{lists.root / file}: {line!r} is not class {number}")
        names.append(name)
    return tuple(names)


def _parse_line(line: str) -> tuple[str, str]:
    image, label = line.split()
    return image.lstrip("/"), label
