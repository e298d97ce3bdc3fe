"""Read Birdsnap (Berg et al., 2014): 49829 photographs of 500 bird species, 2443 of them for testing.

The owners distribute lists of URLs and a script that downloads the photographs. Some photographs are no longer
available. An error says how many photographs are missing, because an incomplete dataset would differ from the paper's.
"""

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, dataset_root, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(classes=500, train_images=42_405, valid_images=4_981, test_images=2_443, split_id="random-4981")
TITLE = "Birdsnap"
LAYOUT = "birdsnap/images/<species>/*.jpg as get_birdsnap.py leaves them, with images.txt, test_images.txt, species.txt"
WHERE = (
    "its owners (http://thomasberg.org/datasets/birdsnap/1.1/birdsnap.tgz, then get_birdsnap.py) or, as some of the "
    "photographs can no longer be fetched, from somebody who has them all"
)
HUB_COPY = ("mteb/birdsnap", "fd23015508be94f0b5b59d61630e4ea2536509e4")
SYNTHETIC_SPECIES = (  # the classes that `write_synthetic` generates
    ("Acadian Flycatcher", "Empidonax virescens", "Acadian_Flycatcher"),
    ("Anna's Hummingbird", "Calypte anna", "Annas_Hummingbird"),
    ("Brant", "Branta bernicla", "Brant"),
    ("Cooper's Hawk", "Accipiter cooperii", "Coopers_Hawk"),
    ("Dunlin", "Calidris alpina", "Dunlin"),
)


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official training and test images; some training images are held out at random for validation."""
    root = find_or_unpack(source, "birdsnap", "birdsnap.tgz", WHERE)
    lists = DatasetFolder(root, facts, WHERE)
    pictures = DatasetFolder(dataset_root(root, "download"), facts, WHERE)
    pictures.list_class_folders("images")  # raises an error if a species is missing
    species = [line.split("\t") for _, line in lists.read_lines("species.txt")[1:]]
    images = lists.read_labelled_images("images.txt", [row[0] for row in species], _parse_line, header=1)
    testing = {f"images/{line}" for _, line in lists.read_lines("test_images.txt")[1:]}
    listing = concatenate_splits(
        {
            "train": [(name, label) for name, label in images if name not in testing],
            "test": [(name, label) for name, label in images if name in testing],
        }
    )
    splits = hold_out_valid(listing, facts, "birdsnap")
    return pictures.to_source_dataset(listing, tuple(row[-1] for row in species), splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset, with the folders and files that the official download script creates."""
    root = target / "birdsnap"
    names = [f"{number}\t" + "\t".join(each) for number, each in enumerate(SYNTHETIC_SPECIES, start=1)]
    images = ["url\tmd5\tpath\tspecies_id\tbb_x1"]
    testing = ["path"]
    for label, number, split in synthetic_samples(facts):
        path = f"{SYNTHETIC_SPECIES[label][-1]}/{100 * number + label}.jpg"
        write_file(root / "images" / path, encode_jpeg(generate_picture(label, number)))
        images.append(f"http://localhost/{number}.jpg\t{number:032x}\t{path}\t{label + 1}\t0")
        if split == "test":
            testing.append(path)
    write_file(root / "species.txt", "\n".join(["id\tcommon\tscientific\tdir", *names]) + "\n")
    write_file(root / "images.txt", "\n".join(images) + "\n")
    write_file(root / "test_images.txt", "\n".join(testing) + "\n")


def _parse_line(line: str) -> tuple[str, str]:
    _, _, path, species = line.split("\t")[:4]
    return f"images/{path}", species
