"""Read ImageNet-100: a hundred classes of ImageNet, with 126689 training images and 5000 images for testing.

The classes are those of Tian et al. (Contrastive Multiview Coding, arXiv:1906.05849), which solo-learn uses too. They
are read from ImageNet's own files, in any of their layouts.
"""

from pathlib import Path

from harness.data.readers import imagenet
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=100, train_images=121_689, valid_images=5_000, test_images=5_000, split_id="last-5000-of-md5-order"
)
TITLE = "ImageNet-100"
LAYOUT = "the files of imagenet, with all their classes or only these hundred"
WHERE = imagenet.WHERE
READS_PARQUET = True
_WNIDS = """
n01558993 n01692333 n01729322 n01735189 n01749939 n01773797 n01820546 n01855672 n01978455 n01980166
n01983481 n02009229 n02018207 n02085620 n02086240 n02086910 n02087046 n02089867 n02089973 n02090622
n02091831 n02093428 n02099849 n02100583 n02104029 n02105505 n02106550 n02107142 n02108089 n02109047
n02113799 n02113978 n02114855 n02116738 n02119022 n02123045 n02138441 n02172182 n02231487 n02259212
n02326432 n02396427 n02483362 n02488291 n02701002 n02788148 n02804414 n02859443 n02869837 n02877765
n02974003 n03017168 n03032252 n03062245 n03085013 n03259280 n03379051 n03424325 n03492542 n03494278
n03530642 n03584829 n03594734 n03637318 n03642806 n03764736 n03775546 n03777754 n03785016 n03787032
n03794056 n03837869 n03891251 n03903868 n03930630 n03947888 n04026417 n04067472 n04099969 n04111531
n04127249 n04136333 n04229816 n04238763 n04336792 n04418357 n04429376 n04435653 n04485082 n04493381
n04517823 n04589890 n04592741 n07714571 n07715103 n07753275 n07831146 n07836838 n13037406 n13040303
"""
WNIDS = tuple(_WNIDS.split())


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official splits of these classes; training images are held out by ImageNet's rule."""
    return imagenet.read(source, facts, WNIDS[: facts.classes])


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with a folder for each of the first classes."""
    imagenet.write_synthetic(target, facts, WNIDS)
