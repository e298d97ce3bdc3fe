"""Read the datasets for fine-grained classification: aircraft, birds, cars, flowers, dishes and pets.

FGVC-Aircraft (Maji et al., 2013): 100 aircraft variants, with the official train, valid and test splits. The banner of
20 pixels at the bottom of each photograph, which names its author, is not removed.

Birdsnap (Berg et al., 2014): 49829 photographs of 500 bird species, 2443 of them for testing. The owners distribute
lists of URLs and a script that downloads the photographs. Some photographs are no longer available. An error says how
many photographs are missing, because an incomplete dataset would differ from the paper's.

Stanford Cars (Krause et al., 2013): 196 car models, 8144 training and 8041 test photographs.

Oxford 102 Flowers (Nilsback and Zisserman, 2008), with the official train, valid and test splits.

Food-101 (Bossard et al., 2014): 750 training and 250 test photographs of each of 101 dishes.

Oxford-IIIT Pets (Parkhi et al., 2012): 37 breeds of cats and dogs. Some of the original .jpg files contain a PNG or GIF
image. The format of an image is therefore recognised by the content of the file, not by its name.
"""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np

from harness.data.raw_files.archives import located
from harness.data.raw_files.folders import Folder, home, joined
from harness.data.raw_files.synthetic import jpeg, picture, png, put, samples
from harness.data.storage.source import Source, hold_out_balanced, hold_out_random
from harness.specs.datasets import Facts

WHERE_AIRCRAFT = "the FGVC-Aircraft page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/fgvc-aircraft/)"
AIRCRAFT_CLASSES = (
    "707-320",
    "A300B4",
    "BAE 146-200",
    "F/A-18",
    "Yak-42",
)  # the classes that `stand_in_aircraft` generates
AIRCRAFT_OFFICIAL = {"train": "train", "valid": "val", "test": "test"}

WHERE_BIRDSNAP = (
    "its owners (http://thomasberg.org/datasets/birdsnap/1.1/birdsnap.tgz, then get_birdsnap.py) or, as some of the "
    "photographs can no longer be fetched, from somebody who has them all"
)
SPECIES = (  # the classes that `stand_in_birdsnap` generates
    ("Acadian Flycatcher", "Empidonax virescens", "Acadian_Flycatcher"),
    ("Anna's Hummingbird", "Calypte anna", "Annas_Hummingbird"),
    ("Brant", "Branta bernicla", "Brant"),
    ("Cooper's Hawk", "Accipiter cooperii", "Coopers_Hawk"),
    ("Dunlin", "Calidris alpina", "Dunlin"),
)

WHERE_CARS = (
    "a copy of the Stanford Cars (the owner's page, http://ai.stanford.edu/~jkrause/cars/car_dataset.html, no longer "
    "offers the files: car_devkit.tgz, cars_train.tgz, cars_test.tgz, cars_test_annos_withlabels.mat)"
)
CARS_CLASSES = (  # the classes that `stand_in_cars` generates
    "AM General Hummer SUV 2000",
    "Acura RL Sedan 2012",
    "Audi TT RS Coupe 2012",
    "Ram C/V Cargo Van Minivan 2012",
    "smart fortwo Convertible 2012",
)
TRAINING, TESTING = "devkit/cars_train_annos.mat", "cars_test_annos_withlabels.mat"

WHERE_FLOWERS = "the 102 Flowers page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/flowers/102/)"
FLOWERS_OFFICIAL = {"train": "trnid", "valid": "valid", "test": "tstid"}

WHERE_FOOD101 = "the Food-101 page of ETH Zurich (https://data.vision.ee.ethz.ch/cvl/datasets_extra/food-101/)"
# the classes that `stand_in_food101` generates
FOOD101_CLASSES = ("apple_pie", "baby_back_ribs", "baklava", "beef_carpaccio", "beef_tartare")

WHERE_PETS = "the Pets page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/pets/)"
# the classes that `stand_in_pets` generates
BREEDS = ("Abyssinian", "american_bulldog", "Egyptian_Mau", "Russian_Blue", "yorkshire_terrier")
CATS = ("Abyssinian", "Egyptian_Mau", "Russian_Blue")


def read_aircraft(source: Path, facts: Facts) -> Source:
    """Return the official images and splits, labelled by variant."""
    root = located(source, "fgvc-aircraft-2013b", ("fgvc-aircraft-2013b.tar.gz",), WHERE_AIRCRAFT)
    folder = Folder(root / "data", facts, WHERE_AIRCRAFT)
    classes = folder.class_list("variants.txt")
    listing = joined(
        {
            split: folder.listed(f"images_variant_{part}.txt", classes, _aircraft_image)
            for split, part in AIRCRAFT_OFFICIAL.items()
        }
    )
    return folder.source(listing, classes, listing.splits)


def stand_in_aircraft(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    root = target / "fgvc-aircraft-2013b/data"
    lists: dict[str, list[str]] = {part: [] for part in AIRCRAFT_OFFICIAL.values()}
    for label, number, split in samples(facts):
        image = f"{1000 * (label + 1) + number:07d}"
        put(root / f"images/{image}.jpg", jpeg(picture(label, number)))
        lists[AIRCRAFT_OFFICIAL[split]].append(f"{image} {AIRCRAFT_CLASSES[label]}")
    put(root / "variants.txt", "\n".join(AIRCRAFT_CLASSES) + "\n")
    for part, images in lists.items():
        put(root / f"images_variant_{part}.txt", "\n".join(images) + "\n")


def _aircraft_image(line: str) -> tuple[str, str]:
    image, label = line.split(" ", 1)
    return f"images/{image}.jpg", label


def read_birdsnap(source: Path, facts: Facts) -> Source:
    """Return the official training and test images; some training images are held out at random for validation."""
    root = located(source, "birdsnap", ("birdsnap.tgz",), WHERE_BIRDSNAP)
    lists, pictures = Folder(root, facts, WHERE_BIRDSNAP), Folder(home(root, "download"), facts, WHERE_BIRDSNAP)
    pictures.class_folders("images")
    species = [line.split("\t") for _, line in lists.lines("species.txt")[1:]]
    images = lists.listed("images.txt", [row[0] for row in species], _birdsnap_image, header=1)
    testing = {f"images/{line}" for _, line in lists.lines("test_images.txt")[1:]}
    listing = joined(
        {
            "train": [(name, label) for name, label in images if name not in testing],
            "test": [(name, label) for name, label in images if name in testing],
        }
    )
    train, valid = hold_out_random(listing.names, listing.splits["train"], facts.valid_images, "birdsnap")
    splits = {"train": train, "valid": valid, "test": listing.splits["test"]}
    return pictures.source(listing, tuple(row[-1] for row in species), splits)


def stand_in_birdsnap(target: Path, facts: Facts) -> None:
    """Write a small generated dataset, with the folders and files that the official download script creates."""
    root = target / "birdsnap"
    names = [f"{number}\t" + "\t".join(each) for number, each in enumerate(SPECIES, start=1)]
    images, testing = ["url\tmd5\tpath\tspecies_id\tbb_x1"], ["path"]
    for label, number, split in samples(facts):
        path = f"{SPECIES[label][-1]}/{100 * number + label}.jpg"
        put(root / "images" / path, jpeg(picture(label, number)))
        images.append(f"http://localhost/{number}.jpg\t{number:032x}\t{path}\t{label + 1}\t0")
        if split == "test":
            testing.append(path)
    put(root / "species.txt", "\n".join(["id\tcommon\tscientific\tdir", *names]) + "\n")
    put(root / "images.txt", "\n".join(images) + "\n")
    put(root / "test_images.txt", "\n".join(testing) + "\n")


def _birdsnap_image(line: str) -> tuple[str, str]:
    _, _, path, species = line.split("\t")[:4]
    return f"images/{path}", species


def read_cars(source: Path, facts: Facts) -> Source:
    """Return the official splits, with some training images held out at random for validation."""
    root = home(source, "stanford_cars")
    for part, archive in (
        ("devkit", "car_devkit.tgz"),
        ("cars_train", "cars_train.tgz"),
        ("cars_test", "cars_test.tgz"),
    ):
        located(root, part, (archive,), WHERE_CARS)
    folder = Folder(root, facts, WHERE_CARS)
    classes = tuple(str(name) for name in folder.matlab("devkit/cars_meta.mat", "class_names"))
    listing = joined(
        {"train": _cars_images(folder, TRAINING, "cars_train"), "test": _cars_images(folder, TESTING, "cars_test")}
    )
    train, valid = hold_out_random(listing.names, listing.splits["train"], facts.valid_images, "cars")
    return folder.source(listing, classes, {"train": train, "valid": valid, "test": listing.splits["test"]})


def stand_in_cars(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the layout of the real one; consecutive images have different classes."""
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only preparation needs it

    root = target / "stanford_cars"
    rows: dict[str, list[tuple[object, ...]]] = {"cars_train": [], "cars_test": []}
    for label, number, split in sorted(samples(facts), key=lambda sample: sample[1]):
        part = "cars_test" if split == "test" else "cars_train"
        pixels, name = picture(label, number), f"{len(rows[part]) + 1:05d}.jpg"
        put(root / part / name, jpeg(pixels))
        rows[part].append((1, 1, pixels.shape[1], pixels.shape[0], label + 1, name))
    (root / "devkit").mkdir(parents=True, exist_ok=True)
    fields = [(name, object) for name in ("bbox_x1", "bbox_y1", "bbox_x2", "bbox_y2", "class", "fname")]
    for file, part in ((TRAINING, "cars_train"), (TESTING, "cars_test")):
        savemat(root / file, {"annotations": np.array(rows[part], dtype=fields)[None]})
    savemat(root / "devkit/cars_meta.mat", {"class_names": np.array([CARS_CLASSES], dtype=object)})


def _cars_images(folder: Folder, file: str, part: str) -> list[tuple[str, int]]:
    annotations = folder.matlab(file, "annotations")
    if "class" not in (annotations.dtype.names or ()):
        # the official development kit contains a list of test images without classes, which cannot be used
        raise folder.wrong(f"{folder.root / file} holds no classes")
    labels = folder.class_numbers(file, (int(row["class"]) for row in annotations), first=1)
    names = [f"{part}/{row['fname']}" for row in annotations]
    return list(zip(names, labels.tolist(), strict=True))


def read_flowers(source: Path, facts: Facts) -> Source:
    """Return the official images and splits; the classes have only numbers, because the files contain no names."""
    root = home(source, "flowers-102")
    located(root, "jpg", ("102flowers.tgz",), WHERE_FLOWERS)
    folder = Folder(root, facts, WHERE_FLOWERS)
    labels = folder.class_numbers("imagelabels.mat", folder.matlab("imagelabels.mat", "labels"), first=1)
    parts = {
        split: folder.matlab("setid.mat", variable).astype(np.int64) for split, variable in FLOWERS_OFFICIAL.items()
    }
    for part in parts.values():
        strange = [number for number in part if not 1 <= number <= len(labels)]
        if strange:
            raise folder.wrong(
                f"{root / 'setid.mat'} names image {strange[0]}; there are labels for {len(labels)} images"
            )
    listing = joined(
        {split: [(f"jpg/image_{n:05d}.jpg", int(labels[n - 1])) for n in part] for split, part in parts.items()}
    )
    return folder.source(listing, tuple(str(number) for number in range(1, facts.classes + 1)), listing.splits)


def stand_in_flowers(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one.

    As in the real dataset, the images are not in the order of their classes: the images of the last class come first.
    """
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only preparation needs it

    root = target / "flowers-102"
    labels: list[int] = []
    parts: dict[str, list[int]] = {variable: [] for variable in FLOWERS_OFFICIAL.values()}
    for label, number, split in sorted(samples(facts), key=lambda sample: (-sample[0], sample[1])):
        labels.append(label + 1)
        parts[FLOWERS_OFFICIAL[split]].append(len(labels))
        put(root / f"jpg/image_{len(labels):05d}.jpg", jpeg(picture(label, number)))
    savemat(root / "imagelabels.mat", {"labels": np.array(labels, dtype=np.uint8)})
    savemat(root / "setid.mat", {name: np.array(numbers, dtype=np.uint16) for name, numbers in parts.items()})


def read_food101(source: Path, facts: Facts) -> Source:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    folder = Folder(located(source, "food-101", ("food-101.tar.gz",), WHERE_FOOD101), facts, WHERE_FOOD101)
    classes = folder.class_folders("images")
    listing = joined(
        {split: folder.listed(f"meta/{split}.txt", classes, _food101_image) for split in ("train", "test")}
    )
    per_class = facts.valid_images // facts.classes
    train, valid = hold_out_balanced(listing.names, listing.labels, listing.splits["train"], per_class, "food101")
    return folder.source(listing, classes, {"train": train, "valid": valid, "test": listing.splits["test"]})


def stand_in_food101(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    root = target / "food-101"
    images: dict[str, dict[str, list[str]]] = {
        split: {name: [] for name in FOOD101_CLASSES} for split in ("train", "test")
    }
    for label, number, split in samples(facts):
        image = f"{FOOD101_CLASSES[label]}/{1000 * number + 39}"
        put(root / f"images/{image}.jpg", jpeg(picture(label, number)))
        images["test" if split == "test" else "train"][FOOD101_CLASSES[label]].append(image)
    put(root / "meta/classes.txt", "\n".join(FOOD101_CLASSES) + "\n")
    for split, by_class in images.items():
        put(root / f"meta/{split}.json", json.dumps(by_class))
        put(root / f"meta/{split}.txt", "".join(f"{image}\n" for each in by_class.values() for image in each))


def _food101_image(line: str) -> tuple[str, str]:
    label, image = line.split("/")
    return f"images/{label}/{image}.jpg", label


def read_pets(source: Path, facts: Facts) -> Source:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    root = home(source, "oxford-iiit-pet")
    for part in ("images", "annotations"):
        located(root, part, (f"{part}.tar.gz",), WHERE_PETS)
    folder = Folder(root, facts, WHERE_PETS)
    numbers = [str(number) for number in range(1, facts.classes + 1)]
    listing = joined(
        {
            "train": folder.listed("annotations/trainval.txt", numbers, _pets_image),
            "test": folder.listed("annotations/test.txt", numbers, _pets_image),
        }
    )
    breeds = {label: _breed(name) for name, label in zip(listing.names, listing.labels.tolist(), strict=True)}
    per_class = facts.valid_images // facts.classes
    train, valid = hold_out_balanced(listing.names, listing.labels, listing.splits["train"], per_class, "pets")
    splits = {"train": train, "valid": valid, "test": listing.splits["test"]}
    return folder.source(listing, tuple(breeds[label] for label in sorted(breeds)), splits)


def stand_in_pets(target: Path, facts: Facts) -> None:
    """Write a small generated dataset, in which the first image of each class is a PNG file whose name ends in .jpg."""
    root = target / "oxford-iiit-pet"
    lists: dict[str, list[str]] = {"trainval": [], "test": []}
    for label, number, split in samples(facts):
        image, pixels = f"{BREEDS[label]}_{number + 1}", picture(label, number)
        put(root / f"images/{image}.jpg", jpeg(pixels) if number else png(pixels))
        species = 1 if BREEDS[label] in CATS else 2
        lists["test" if split == "test" else "trainval"].append(f"{image} {label + 1} {species} 1")
    for part, images in lists.items():
        put(root / f"annotations/{part}.txt", "\n".join(images) + "\n")


def _pets_image(line: str) -> tuple[str, str]:
    image, label, _, _ = line.split()
    return f"images/{image}.jpg", label


def _breed(name: str) -> str:
    """Return the breed from an image's path: american_bulldog for `images/american_bulldog_10.jpg`."""
    return name.removeprefix("images/").rsplit("_", 1)[0]
