"""Read the 1449 images of NYU Depth v2 (Silberman et al., 2012) that have labels, from the official MATLAB files.

The images are in a MATLAB 7.3 file, which is an HDF5 file whose axes are in reverse order. `images` has the shape
(images, 3, width, height). `depths` (images, width, height) is in metres, and missing measurements are filled in.
`splits.mat` lists which images are for training and which for testing; the first image has the number 1.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.core.array_types import Integers
from harness.data.raw_files.folders import DatasetFolder
from harness.data.raw_files.matlab import open_array
from harness.data.raw_files.synthetic import generate_picture, synthetic_samples
from harness.data.storage.source import SourceDataset
from harness.data.storage.splits import hold_out_random
from harness.data.storage.targets import encode_depth
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=0, train_images=700, valid_images=95, test_images=654, split_id="random-95", record="depth", metric="depth"
)
TITLE = "NYU Depth v2 (labelled frames)"
LAYOUT = "nyu_depth_v2_labeled.mat and splits.mat"
WHERE = (
    "the owners' page (https://cs.nyu.edu/~fergus/datasets/nyu_depth_v2.html), "
    "and splits.mat from http://horatio.cs.nyu.edu/mit/silberman/indoor_seg_sup/splits.mat"
)
# torchvision lacks this dataset; the checksums are those that other projects have recorded
OWNER_FILES = {
    "http://horatio.cs.nyu.edu/mit/silberman/nyu_depth_v2/nyu_depth_v2_labeled.mat": "520609c519fba3ba5ac58c8fefcc3530",
    "http://horatio.cs.nyu.edu/mit/silberman/indoor_seg_sup/splits.mat": "08e3c3aea27130ac7c01ffd739a4535f",
}
FRAMES_FILE = "nyu_depth_v2_labeled.mat"
SPLITS_FILE = "splits.mat"
SYNTHETIC_HEIGHT, SYNTHETIC_WIDTH = 60, 80  # of the images that `write_synthetic` generates; an eighth of the real size
HEADER_BYTES = 512  # number of bytes before the HDF5 content; they identify the file as a MATLAB file


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official training and test images; some training images are held out at random for validation."""
    folder = DatasetFolder(source, facts, WHERE)
    count = facts.images("train+valid+test")
    _check_shapes(folder, count)
    names = [f"{FRAMES_FILE}/{number:04d}" for number in range(1, count + 1)]
    listed, test = _read_splits(folder, count)
    train, valid = hold_out_random(names, listed, facts.valid_images, "nyu-depth-labelled")
    splits = {"train": train, "valid": valid, "test": test}
    folder.check_splits(splits)
    return SourceDataset(
        names, np.full(count, -1), (), splits, partial(_read_image, folder), partial(_read_depth, folder)
    )


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the layout of the real one; test and training images alternate.

    Brighter pixels are closer to the camera, so that a network can learn the depth from the picture.
    """
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it
    from scipy.io import savemat  # noqa: PLC0415 - slow to import

    rows = sorted(synthetic_samples(facts), key=lambda sample: sample[1] % 4)
    pixels = np.stack(
        [generate_picture(label, number, side=90)[:SYNTHETIC_HEIGHT, :SYNTHETIC_WIDTH] for label, number, _ in rows]
    )
    depths = (1 + 8 * (1 - pixels.mean(axis=3) / 255)).astype(np.float32)
    with h5py.File(target / FRAMES_FILE, "w", userblock_size=HEADER_BYTES) as file:
        file["images"] = pixels.transpose(0, 3, 2, 1)
        file["depths"] = depths.transpose(0, 2, 1)
    with (target / FRAMES_FILE).open("r+b") as raw:
        raw.write(b"MATLAB 7.3 MAT-file".ljust(124) + b"\x00\x02IM")
    tested = np.array([split == "test" for *_, split in rows])
    numbers = np.arange(1.0, len(rows) + 1)[:, None]
    savemat(target / SPLITS_FILE, {"trainNdxs": numbers[~tested], "testNdxs": numbers[tested]})


def _check_shapes(folder: DatasetFolder, count: int) -> None:
    """Raise DataError if the file does not contain `count` images and the depths of each."""
    with _open_frames(folder) as file:
        size = open_array(file, "images").shape[-2:]
        for field, kind, shape in (("images", "uint8", (count, 3, *size)), ("depths", "float32", (count, *size))):
            array = open_array(file, field)
            if (array.dtype, array.shape) != (kind, shape):
                path = folder.root / FRAMES_FILE
                raise folder.error(f"{field} in {path} is {array.dtype} {array.shape}, not {kind} {shape}")


def _read_splits(folder: DatasetFolder, count: int) -> tuple[Integers, Integers]:
    """Return the indices of the training and test images; raise DataError if one is invalid or listed twice."""
    train = np.sort(folder.read_matlab_variable(SPLITS_FILE, "trainNdxs").astype(np.int64)) - 1
    test = np.sort(folder.read_matlab_variable(SPLITS_FILE, "testNdxs").astype(np.int64)) - 1
    frames, times = np.unique(np.concatenate([train, test]), return_counts=True)
    path = folder.root / SPLITS_FILE
    strange = frames[(frames < 0) | (frames >= count)]
    twice = frames[times > 1]
    if strange.size:
        raise folder.error(f"{path} lists frame {strange[0] + 1}; the frames are 1 to {count}")
    if twice.size:
        raise folder.error(f"{path} lists frame {twice[0] + 1} more than once")
    return train, test


def _read_image(folder: DatasetFolder, number: int) -> NDArray[np.uint8]:
    return np.ascontiguousarray(_read_frame(folder, "images", number).transpose(2, 1, 0))


def _read_depth(folder: DatasetFolder, number: int) -> bytes:
    return encode_depth(_read_frame(folder, "depths", number).transpose())


def _read_frame(folder: DatasetFolder, field: str, number: int) -> NDArray[Any]:
    with _open_frames(folder) as file:
        return np.asarray(open_array(file, field)[number])


@contextmanager
def _open_frames(folder: DatasetFolder) -> Iterator[Any]:
    """Open the file of images for reading; if it cannot be read, raise DataError."""
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    path = folder.root / FRAMES_FILE
    if not path.is_file():
        raise folder.error(f"{path} is missing")
    try:
        with h5py.File(path) as file:
            yield file
    except (OSError, KeyError, ValueError, RuntimeError) as error:
        raise folder.error(f"{path} cannot be read ({error})") from error
