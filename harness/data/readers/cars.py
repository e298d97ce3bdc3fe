"""Read Stanford Cars (Krause et al., 2013): 196 car models, 8144 training and 8041 test photographs."""

from pathlib import Path

import numpy as np

from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, dataset_root, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(classes=196, train_images=6_494, valid_images=1_650, test_images=8_041, split_id="random-1650")
TITLE = "Stanford Cars"
LAYOUT = "stanford_cars/ with cars_train, cars_test, devkit (or their .tgz) and cars_test_annos_withlabels.mat"
WHERE = (
    "a copy of the Stanford Cars (the owner's page, http://ai.stanford.edu/~jkrause/cars/car_dataset.html, no longer "
    "offers the files: car_devkit.tgz, cars_train.tgz, cars_test.tgz, cars_test_annos_withlabels.mat)"
)
HUB_COPY = ("mteb/StanfordCars", "09ffe9bc7864d3f1e851529e5c4b7e05601a04fb")
SYNTHETIC_CLASS_NAMES = (  # the classes that `write_synthetic` generates
    "AM General Hummer SUV 2000",
    "Acura RL Sedan 2012",
    "Audi TT RS Coupe 2012",
    "Ram C/V Cargo Van Minivan 2012",
    "smart fortwo Convertible 2012",
)
TRAIN_ANNOTATIONS = "devkit/cars_train_annos.mat"
TEST_ANNOTATIONS = "cars_test_annos_withlabels.mat"


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official splits, with some training images held out at random for validation."""
    folder = DatasetFolder(dataset_root(source, "stanford_cars"), facts, WHERE)
    folder = folder.with_unpacked("devkit", "car_devkit.tgz")
    folder = folder.with_unpacked("cars_train", "cars_train.tgz")
    folder = folder.with_unpacked("cars_test", "cars_test.tgz")
    classes = tuple(str(name) for name in folder.read_matlab_variable("devkit/cars_meta.mat", "class_names"))
    listing = concatenate_splits(
        {
            "train": _read_annotations(folder, TRAIN_ANNOTATIONS, "cars_train"),
            "test": _read_annotations(folder, TEST_ANNOTATIONS, "cars_test"),
        }
    )
    splits = hold_out_valid(listing, facts, "cars")
    return folder.to_source_dataset(listing, classes, splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the layout of the real one; consecutive images have different classes."""
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only preparation needs it

    root = target / "stanford_cars"
    rows: dict[str, list[tuple[object, ...]]] = {"cars_train": [], "cars_test": []}
    for label, number, split in sorted(synthetic_samples(facts), key=lambda sample: sample[1]):
        part = "cars_test" if split == "test" else "cars_train"
        pixels = generate_picture(label, number)
        name = f"{len(rows[part]) + 1:05d}.jpg"
        write_file(root / part / name, encode_jpeg(pixels))
        rows[part].append((1, 1, pixels.shape[1], pixels.shape[0], label + 1, name))
    (root / "devkit").mkdir(parents=True, exist_ok=True)
    fields = [(name, object) for name in ("bbox_x1", "bbox_y1", "bbox_x2", "bbox_y2", "class", "fname")]
    for file, part in ((TRAIN_ANNOTATIONS, "cars_train"), (TEST_ANNOTATIONS, "cars_test")):
        savemat(root / file, {"annotations": np.array(rows[part], dtype=fields)[None]})
    savemat(root / "devkit/cars_meta.mat", {"class_names": np.array([SYNTHETIC_CLASS_NAMES], dtype=object)})


def _read_annotations(folder: DatasetFolder, file: str, part: str) -> list[tuple[str, int]]:
    annotations = folder.read_matlab_variable(file, "annotations")
    if "class" not in (annotations.dtype.names or ()):
        # the official development kit contains a list of test images without classes, which cannot be used
        raise folder.error(f"{folder.locate(file)} holds no classes")
    labels = folder.to_class_numbers(file, (int(row["class"]) for row in annotations), first=1)
    names = [f"{part}/{row['fname']}" for row in annotations]
    return list(zip(names, labels.tolist(), strict=True))
