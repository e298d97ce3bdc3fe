"""Read Oxford 102 Flowers (Nilsback and Zisserman, 2008), with the official train, valid and test splits."""

from pathlib import Path

import numpy as np

from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, dataset_root
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=102, train_images=1_020, valid_images=1_020, test_images=6_149, split_id="official", metric="mean_per_class"
)
TITLE = "Oxford 102 Flowers"
LAYOUT = "jpg/*.jpg or 102flowers.tgz, with imagelabels.mat and setid.mat"
WHERE = "the 102 Flowers page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/flowers/102/)"
OWNER_FILES = {
    "https://www.robots.ox.ac.uk/~vgg/data/flowers/102/102flowers.tgz": "52808999861908f626f3c1f4e79d11fa",
    "https://www.robots.ox.ac.uk/~vgg/data/flowers/102/imagelabels.mat": "e0620be6f572b9609742df49c70aed4d",
    "https://www.robots.ox.ac.uk/~vgg/data/flowers/102/setid.mat": "a5357ecc9cb78c4bef273ce3793fc85c",
}
OFFICIAL_SPLITS = {"train": "trnid", "valid": "valid", "test": "tstid"}


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official images and splits; the classes have only numbers, because the files contain no names."""
    root = dataset_root(source, "flowers-102")
    folder = DatasetFolder(root, facts, WHERE).with_unpacked("jpg", "102flowers.tgz")
    stated = folder.read_matlab_variable("imagelabels.mat", "labels")
    labels = folder.to_class_numbers("imagelabels.mat", stated, first=1)
    parts = {}
    for split, variable in OFFICIAL_SPLITS.items():
        numbers = folder.read_matlab_variable("setid.mat", variable).astype(np.int64)
        strange = [number for number in numbers if not 1 <= number <= len(labels)]
        if strange:
            problem = f"{root / 'setid.mat'} names image {strange[0]}; there are labels for {len(labels)} images"
            raise folder.error(problem)
        parts[split] = [(f"jpg/image_{number:05d}.jpg", int(labels[number - 1])) for number in numbers]
    listing = concatenate_splits(parts)
    classes = tuple(str(number) for number in range(1, facts.classes + 1))
    return folder.to_source_dataset(listing, classes, listing.splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one.

    As in the real dataset, the images are not in the order of their classes: the images of the last class come first.
    """
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only preparation needs it

    root = target / "flowers-102"
    labels: list[int] = []
    parts: dict[str, list[int]] = {variable: [] for variable in OFFICIAL_SPLITS.values()}
    for label, number, split in sorted(synthetic_samples(facts), key=lambda sample: (-sample[0], sample[1])):
        labels.append(label + 1)
        parts[OFFICIAL_SPLITS[split]].append(len(labels))
        write_file(root / f"jpg/image_{len(labels):05d}.jpg", encode_jpeg(generate_picture(label, number)))
    savemat(root / "imagelabels.mat", {"labels": np.array(labels, dtype=np.uint8)})
    savemat(root / "setid.mat", {name: np.array(numbers, dtype=np.uint16) for name, numbers in parts.items()})
