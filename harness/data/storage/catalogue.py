"""List every dataset that can be prepared, with its title, its origin and the files that it needs.

The module that reads a dataset is imported only when it is needed, so looking up a name is fast.
"""

from __future__ import annotations

import importlib
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.core.errors import DataError
from harness.core.from_dict import unknown
from harness.data.storage.source import Source
from harness.specs.datasets import DATASETS, STAND_IN, Facts


@dataclass(frozen=True)
class Entry:
    """The entry of one dataset in the catalogue.

    `layout` describes the files that the dataset's folder must contain; it is empty for a dataset that needs no files.
    `reader` names a module in data/readers, and `part` selects one of several datasets in this module. `subsets` lists
    percentages; for each percentage, a class-balanced subset with this share of the training images is selected.
    """

    title: str
    layout: str
    reader: str
    part: str = ""
    subsets: tuple[int, ...] = ()

    @property
    def built_in(self) -> bool:
        """Return whether the dataset can be prepared without files from its owner."""
        return not self.layout

    @property
    def where(self) -> str:
        """Return a text that says where to get the dataset."""
        if self.built_in:
            return "built in, from scikit-learn"
        return str(getattr(self._module(), f"WHERE_{self.part.upper()}", None) or self._module().WHERE)

    def read(self, source: Path, facts: Facts) -> Source:
        """Read the dataset from the original files in the folder `source`."""
        made: Source = self._function("read")(source, facts)
        return made

    def stand_in(self, target: Path, facts: Facts) -> None:
        """Write a small generated dataset with the same layout as the real one to the folder `target`."""
        self._function("stand_in")(target, facts)

    def _module(self) -> Any:
        return importlib.import_module(f"harness.data.readers.{self.reader}")

    def _function(self, name: str) -> Any:
        return getattr(self._module(), f"{name}_{self.part}" if self.part else name)


PERCENTAGES = (1, 2, 5, 10, 20, 50)  # the percentages in the paper's Figures 4 and 5
CATALOGUE = {
    "digits": Entry("handwritten digits", "", "digits", subsets=PERCENTAGES),
    "imagenet": Entry(
        "ImageNet, ILSVRC 2012",
        "ILSVRC2012_img_train.tar, ILSVRC2012_img_val.tar and ILSVRC2012_devkit_t12.tar.gz, "
        "or train/<synset>/*.JPEG and val/<synset>/*.JPEG, or Kaggle's ILSVRC/ and LOC_val_solution.csv, "
        "or parquet shards train-*.parquet and validation-*.parquet",
        "imagenet",
        subsets=PERCENTAGES,
    ),
    "food101": Entry(
        "Food-101", "food-101/images/<class>/*.jpg and food-101/meta, or food-101.tar.gz", "fine_grained", "food101"
    ),
    "cifar10": Entry(
        "CIFAR-10",
        "cifar-10-batches-py or cifar-10-python.tar.gz, or parquet files named train* and test*",
        "cifar",
        "cifar10",
        subsets=PERCENTAGES,
    ),
    "cifar100": Entry(
        "CIFAR-100",
        "cifar-100-python or cifar-100-python.tar.gz, or parquet files named train* and test*",
        "cifar",
        "cifar100",
    ),
    "birdsnap": Entry(
        "Birdsnap",
        "birdsnap/images/<species>/*.jpg as get_birdsnap.py leaves them, with images.txt, test_images.txt, species.txt",
        "fine_grained",
        "birdsnap",
    ),
    "sun397": Entry(
        "SUN397",
        "SUN397/<letter>/<scene>/*.jpg and Partitions/, or SUN397.tar.gz and Partitions.zip",
        "sun397",
    ),
    "cars": Entry(
        "Stanford Cars",
        "stanford_cars/ with cars_train, cars_test, devkit (or their .tgz) and cars_test_annos_withlabels.mat",
        "fine_grained",
        "cars",
    ),
    "aircraft": Entry(
        "FGVC-Aircraft",
        "fgvc-aircraft-2013b/data with images/ and the lists of variants, or fgvc-aircraft-2013b.tar.gz",
        "fine_grained",
        "aircraft",
    ),
    "voc2007": Entry(
        "PASCAL VOC 2007, classes in each image",
        "VOCdevkit/VOC2007, or VOCtrainval_06-Nov-2007.tar and VOCtest_06-Nov-2007.tar",
        "voc",
        "classes",
    ),
    "voc2007-boxes": Entry(
        "PASCAL VOC 2007, boxes",
        "VOCdevkit/VOC2007, or VOCtrainval_06-Nov-2007.tar and VOCtest_06-Nov-2007.tar",
        "voc",
        "boxes",
    ),
    "voc2012": Entry(
        "PASCAL VOC 2012, segmentation with the SBD's masks",
        "VOCdevkit/VOC2012, with SegmentationClassAug and trainaug.txt in it or benchmark_RELEASE beside VOCdevkit",
        "voc",
        "masks",
    ),
    "dtd": Entry("Describable Textures", "dtd/images/<class>/*.jpg and dtd/labels, or dtd-r1.0.1.tar.gz", "dtd"),
    "pets": Entry(
        "Oxford-IIIT Pets",
        "images/*.jpg and annotations/, or images.tar.gz and annotations.tar.gz",
        "fine_grained",
        "pets",
    ),
    "caltech101": Entry(
        "Caltech-101",
        "101_ObjectCategories/<class>/*.jpg, 101_ObjectCategories.tar.gz or caltech-101.zip",
        "caltech101",
    ),
    "flowers": Entry(
        "Oxford 102 Flowers",
        "jpg/*.jpg or 102flowers.tgz, with imagelabels.mat and setid.mat",
        "fine_grained",
        "flowers",
    ),
    "places365": Entry(
        "Places365-Standard",
        "places365_train_standard.txt, places365_val.txt, categories_places365.txt, and the folders of images",
        "places365",
    ),
    "nyu-depth": Entry("NYU Depth v2", "nyudepthv2/train/<scene>/*.h5 and nyudepthv2/val/official/*.h5", "nyu_depth"),
    "nyu-depth-labelled": Entry(
        "NYU Depth v2, the labelled frames alone", "nyu_depth_v2_labeled.mat and splits.mat", "nyu_depth", "labelled"
    ),
    "imagenette": Entry(
        "Imagenette",
        "imagenette2/train/<synset>/*.JPEG and imagenette2/val/<synset>/*.JPEG",
        "imagenet",
        "imagenette",
        subsets=PERCENTAGES,
    ),
}


# the entry of all datasets that users have prepared from their own images
OWN = Entry("your own images", "a folder for each class, or parquet files", reader="own", subsets=PERCENTAGES)
OWN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}")


def check_own_name(name: str) -> None:
    """Raise DataError if a user's own dataset cannot have this name."""
    if not OWN_NAME.fullmatch(name):
        raise DataError(f"a dataset cannot be named {name!r}; use up to 100 letters, digits, dashes, dots and _")
    if name.endswith(STAND_IN) or (name in DATASETS and not DATASETS[name].own):
        raise DataError(f"{name} is the name of a public dataset; choose another name for your own images")


def full_name(name: str, stand_in: bool = False, longest_side: int | None = None) -> str:
    """Return a dataset's name with the suffixes for a stand-in and for a limited image size.

    Raises DataError if the dataset does not exist.
    """
    for wanted, suffix in ((longest_side is not None, f"-{longest_side}px"), (stand_in, STAND_IN)):
        name += suffix if wanted and not name.endswith(suffix) else ""
    facts_of(name)
    return name


def facts_of(name: str) -> Facts:
    """Return a dataset's properties, such as its number of classes; raise DataError if the dataset does not exist."""
    if name not in DATASETS:
        remedy = "`harness prepare` lists them, and --imagefolder or --parquet adds your own"
        raise DataError(f"{unknown(name, DATASETS, 'dataset')} ({remedy})")
    return DATASETS[name]


def entry_of(name: str) -> Entry:
    """Return the catalogue's entry for a dataset.

    A stand-in, or a copy with smaller images, shares the catalogue entry of the original dataset.
    """
    if name in DATASETS and DATASETS[name].own:
        return OWN
    return CATALOGUE[max((real for real in CATALOGUE if name == real or name.startswith(f"{real}-")), key=len)]


def generated(name: str) -> bool:
    """Return whether a dataset can be prepared without original files, like scikit-learn's digits and all stand-ins."""
    return name.endswith(STAND_IN) or entry_of(name).built_in


def prepare_command(name: str) -> str:
    """Return the command that prepares a dataset, in backticks."""
    option = " --imagefolder FOLDER" if entry_of(name) is OWN else " --source FOLDER"
    return f"`harness prepare {name}{'' if generated(name) else option}`"
