"""List the public datasets, each with its reader and the addresses from which it can be downloaded without an account.

The owners' addresses and checksums are torchvision's, except where a comment says otherwise. They are repeated here,
because torchvision keeps most of them in private attributes that differ between its versions; a test compares them.
"""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from harness.data.readers import (
    aircraft,
    birdsnap,
    caltech101,
    cars,
    cifar10,
    cifar100,
    dtd,
    flowers,
    food101,
    imagenet,
    imagenet100,
    imagenette,
    nyu_depth,
    nyu_depth_labelled,
    pets,
    places365,
    places365_small,
    sun397,
    voc2007,
    voc2007_boxes,
    voc2012,
)
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DATASETS, DatasetFacts


class DatasetReader(Protocol):
    """The names that the module of a public dataset defines.

    Attributes:
        TITLE: the name of the dataset in the literature.
        LAYOUT: the files that the folder with the original dataset must contain.
        WHERE: where to get these files.

    """

    TITLE: str
    LAYOUT: str
    WHERE: str

    def read(self, source: Path, facts: DatasetFacts) -> SourceDataset:
        """Read the dataset from the original files in the folder `source`."""

    def write_stand_in(self, target: Path, facts: DatasetFacts) -> None:
        """Write a small generated dataset with the same layout as the real one to the folder `target`."""


# The digits and custom images are not listed, because they are not read from the files of a dataset's owner.
READERS: dict[str, DatasetReader] = {
    "imagenet": imagenet,
    "food101": food101,
    "cifar10": cifar10,
    "cifar100": cifar100,
    "birdsnap": birdsnap,
    "sun397": sun397,
    "cars": cars,
    "aircraft": aircraft,
    "voc2007": voc2007,
    "voc2007-boxes": voc2007_boxes,
    "voc2012": voc2012,
    "dtd": dtd,
    "pets": pets,
    "caltech101": caltech101,
    "flowers": flowers,
    "places365": places365,
    "places365-small": places365_small,
    "nyu-depth": nyu_depth,
    "nyu-depth-labelled": nyu_depth_labelled,
    "imagenette": imagenette,
    "imagenet100": imagenet100,
}
# For these datasets, class-balanced subsets of the training images are selected, with the percentages of the paper's
# Figures 4 and 5.
SUBSET_PERCENTS = (1, 2, 5, 10, 20, 50)
DATASETS_WITH_SUBSETS = ("digits", "imagenet", "cifar10", "imagenette", "imagenet100")


def original_name(name: str) -> str:
    """Return the name of the public dataset of which `name` is a stand-in or a copy with smaller images, or itself."""
    fitting = [real for real in ("digits", *READERS) if name == real or name.startswith(f"{real}-")]
    return max(fitting, key=len)  # `voc2007-boxes` also begins with `voc2007-`


def find_reader(name: str) -> DatasetReader:
    """Return the reader of a public dataset, which also reads its stand-in and its copies with smaller images."""
    return READERS[original_name(name)]


def subset_percents(name: str) -> tuple[int, ...]:
    """Return the sizes of a dataset's class-balanced subsets, in percent of its training images."""
    if DATASETS[name].is_custom:
        return SUBSET_PERCENTS if DATASETS[name].classes else ()
    return SUBSET_PERCENTS if original_name(name) in DATASETS_WITH_SUBSETS else ()


_OXFORD = "https://www.robots.ox.ac.uk/~vgg/data"
_VOC = "https://thor.robots.ox.ac.uk/pascal/VOC"  # the files have left the host that torchvision 0.26 names
_SBD = "https://www2.eecs.berkeley.edu/Research/Projects/CS/vision/grouping/semantic_contours"
_PLACES = "http://data.csail.mit.edu/places/places365"
_NYU = "http://horatio.cs.nyu.edu/mit/silberman"
_VOC2007 = {
    f"{_VOC}/voc2007/VOCtrainval_06-Nov-2007.tar": "c52e279531787c972589f7e41ab4ae64",
    f"{_VOC}/voc2007/VOCtest_06-Nov-2007.tar": "b6e924de25625d8de591ea690078ad9f",
}
_PLACES_LISTS = {f"{_PLACES}/filelist_places365-standard.tar": "35a0585fee1fa656440f3ab298f8479c"}

# for each dataset, the address and the MD5 of each of its owner's files
OWNER_FILES = {
    "food101": {"http://data.vision.ee.ethz.ch/cvl/food-101.tar.gz": "85eeb15f3717b99a5da872d97d918f87"},
    "cifar10": {"https://www.cs.toronto.edu/~kriz/cifar-10-python.tar.gz": "c58f30108f718f92721af3b95e74349a"},
    "cifar100": {"https://www.cs.toronto.edu/~kriz/cifar-100-python.tar.gz": "eb9058c3a382ffc7106e4002c42a8d85"},
    # torchvision has no checksum for this file; this is that of its port to R
    "aircraft": {f"{_OXFORD}/fgvc-aircraft/archives/fgvc-aircraft-2013b.tar.gz": "d4acdd33327262359767eeaa97a4f732"},
    "voc2007": _VOC2007,
    "voc2007-boxes": _VOC2007,
    "voc2012": {
        f"{_VOC}/voc2012/VOCtrainval_11-May-2012.tar": "6cd6e144f989b92b3379bac3b3de84fd",
        f"{_SBD}/benchmark.tgz": "82b4d87ceb2ed10f6038a1cba92111cb",
    },
    "dtd": {f"{_OXFORD}/dtd/download/dtd-r1.0.1.tar.gz": "fff73e5086ae6bdbea199a49dfb8a4c1"},
    "pets": {
        f"{_OXFORD}/pets/data/images.tar.gz": "5c4f3ee8e5d25df40f4fd59a7f44e54c",
        f"{_OXFORD}/pets/data/annotations.tar.gz": "95a8c909bbe2e81eed6a22bccdf3f68f",
    },
    "caltech101": {
        "https://data.caltech.edu/records/mzrjq-6wc02/files/caltech-101.zip": "3138e1922a9193bfa496528edbbc45d0"
    },
    "flowers": {
        f"{_OXFORD}/flowers/102/102flowers.tgz": "52808999861908f626f3c1f4e79d11fa",
        f"{_OXFORD}/flowers/102/imagelabels.mat": "e0620be6f572b9609742df49c70aed4d",
        f"{_OXFORD}/flowers/102/setid.mat": "a5357ecc9cb78c4bef273ce3793fc85c",
    },
    "places365": {
        **_PLACES_LISTS,
        f"{_PLACES}/train_large_places365standard.tar": "67e186b496a84c929568076ed01a8aa1",
        f"{_PLACES}/val_large.tar": "9b71c4993ad89d2d8bcbdc4aef38042f",
    },
    "places365-small": {
        **_PLACES_LISTS,
        f"{_PLACES}/train_256_places365standard.tar": "53ca1c756c3d1e7809517cc47c5561c5",
        f"{_PLACES}/val_256.tar": "e27b17d8d44f4af9a78502beb927f808",
    },
    # torchvision lacks this dataset; the checksums are those that other projects have recorded
    "nyu-depth-labelled": {
        f"{_NYU}/nyu_depth_v2/nyu_depth_v2_labeled.mat": "520609c519fba3ba5ac58c8fefcc3530",
        f"{_NYU}/indoor_seg_sup/splits.mat": "08e3c3aea27130ac7c01ffd739a4535f",
    },
    "imagenette": {"https://s3.amazonaws.com/fast-ai-imageclas/imagenette2.tgz": "fe2fc210e6bb7c5664d602c3cd71e612"},
}

# The repository and revision on Hugging Face of each dataset that its owner no longer serves, and of others if their
# copies have the paper's counts. MTEB's revisions are those that its tasks pin.
HUB_COPIES = {
    "birdsnap": ("mteb/birdsnap", "fd23015508be94f0b5b59d61630e4ea2536509e4"),
    "cars": ("mteb/StanfordCars", "09ffe9bc7864d3f1e851529e5c4b7e05601a04fb"),
    "sun397": ("tanganke/sun397", "9c4afd6174afa3974f209a0ef099dbbe244dfd27"),  # MTEB's has other counts
    "nyu-depth": ("sayakpaul/nyu_depth_v2", "main"),
    "food101": ("mteb/food101", "7cca05bfde8fdad4a9b39ed14a881c800cc1dca2"),
    "dtd": ("mteb/dtd", "96726183040de9e64a590d08eaac8de940dfcbdf"),
    "pets": ("mteb/OxfordPets", "557b480fae8d69247be74d9503b378a09425096f"),
    "caltech101": ("mteb/Caltech101", "011e51e5fb01f0c820824734edb7a539ab8e6650"),
}
