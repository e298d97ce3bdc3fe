"""Read PASCAL VOC 2012 (Everingham et al.) for segmentation, with the additional masks of the SBD.

The Semantic Boundaries Dataset (SBD, Hariharan et al., 2011) provides masks for 11355 images of VOC. The 10582
training images known as train_aug are the official train split and all images with SBD masks, without the
official validation split.
"""

from dataclasses import replace
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, hold_out_valid
from harness.data.raw_files.voc import (
    CLASSES,
    SBD_FOLDER,
    VOC2012_FOLDER,
    VOC_WHERE,
    read_image_ids,
    unlabelled_rows,
    write_voc2012,
)
from harness.data.storage.source import SourceDataset
from harness.data.storage.targets import decode_mask, encode_mask
from harness.specs.datasets import DatasetFacts

# the training images include those of the SBD; class 0 is the background
FACTS = DatasetFacts(
    classes=21,
    train_images=8_463,
    valid_images=2_119,
    test_images=1_449,
    split_id="random-2119",
    record="mask",
    metric="miou",
)
TITLE = "VOC 2012 with masks"
LAYOUT = "VOCdevkit/VOC2012, with SegmentationClassAug and trainaug.txt in it or benchmark_RELEASE beside VOCdevkit"
WHERE = VOC_WHERE
_SBD = "https://www2.eecs.berkeley.edu/Research/Projects/CS/vision/grouping/semantic_contours"
# the files of VOC have left the host that torchvision 0.26 names
OWNER_FILES = {
    "https://thor.robots.ox.ac.uk/pascal/VOC/voc2012/VOCtrainval_11-May-2012.tar": "6cd6e144f989b92b3379bac3b3de84fd",
    f"{_SBD}/benchmark.tgz": "82b4d87ceb2ed10f6038a1cba92111cb",
}
Mask = NDArray[np.uint8]


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return VOC 2012 with its masks.

    Some of the 10582 training images are held out at random for validation. The official validation split is used for
    testing.

    If an image has both an official mask and a mask of the SBD, the official mask is used. The masks of the SBD are
    read from its own files, or from the PNG files to which they are often converted.
    """
    root = find_or_unpack(source, VOC2012_FOLDER, "VOCtrainval_11-May-2012.tar", WHERE)
    folder = DatasetFolder(root, facts, WHERE)
    official = read_image_ids(folder, "ImageSets/Segmentation/train.txt")
    tests = read_image_ids(folder, "ImageSets/Segmentation/val.txt")
    added, sbd, sbd_pattern = _find_sbd_masks(source, folder)
    train_aug = sorted({*official, *added} - {*tests})
    listing = concatenate_splits({"train": unlabelled_rows(train_aug), "test": unlabelled_rows(tests)})
    with_official_mask = {*official, *tests}
    images = [Path(name).stem for name in listing.names]
    files = [
        f"SegmentationClass/{image}.png" if image in with_official_mask else sbd_pattern.format(image)
        for image in images
    ]

    def target(number: int) -> bytes:
        file = files[number]
        mask = _read_sbd_mask(sbd, file) if file.endswith(".mat") else _read_png_mask(root / file)
        return encode_mask(mask)

    splits = hold_out_valid(listing, facts, "voc2012")
    classes = ("background", *CLASSES)[: facts.classes]
    dataset = folder.to_source_dataset(listing, classes, splits)
    return replace(dataset, target=target, target_file=files.__getitem__)


write_synthetic = write_voc2012


def _find_sbd_masks(source: Path, folder: DatasetFolder) -> tuple[list[str], DatasetFolder, str]:
    """Return the images with masks from the SBD, the folder of these masks, and the pattern of their file names."""
    if (folder.root / "SegmentationClassAug").is_dir():
        return read_image_ids(folder, "ImageSets/Segmentation/trainaug.txt"), folder, "SegmentationClassAug/{}.png"
    sbd = DatasetFolder(find_or_unpack(source, SBD_FOLDER, "benchmark.tgz", WHERE), folder.facts, WHERE)
    return [*read_image_ids(sbd, "train.txt"), *read_image_ids(sbd, "val.txt")], sbd, "cls/{}.mat"


def _read_png_mask(path: Path) -> Mask:
    try:
        return decode_mask(path.read_bytes())
    except OSError as error:
        raise DataError(f"{path} cannot be read ({error.strerror})") from error
    except DataError as error:
        raise DataError(f"{path}: {error}") from error


def _read_sbd_mask(sbd: DatasetFolder, file: str) -> Mask:
    ground_truth = sbd.read_matlab_variable(file, "GTcls")[0]
    if "Segmentation" not in (ground_truth.dtype.names or ()):
        raise DataError(f"{sbd.root / file} has no Segmentation")
    mask = np.asarray(ground_truth["Segmentation"])
    if mask.dtype != np.uint8 or mask.ndim != 2:
        raise DataError(f"Segmentation in {sbd.root / file} is {mask.dtype} {mask.shape}, not uint8 (., .)")
    return mask
