"""Read NYU Depth v2 in its two usual forms.

NYU Depth v2 (Silberman et al., 2012) from the h5 files that most research on depth estimation uses. There are 47584
images for training and 654 for testing. Each file contains one image as `rgb` (3, height, width), and the distance of
each pixel in metres as `depth` (height, width).

The 1449 images of NYU Depth v2 (Silberman et al., 2012) that have labels, from the official MATLAB files. The images
are in a MATLAB 7.3 file, which is an HDF5 file whose axes are in reverse order. `images` has the shape (images, 3,
width, height). `depths` (images, width, height) is in metres, and missing measurements are filled in. `splits.mat`
lists which images are for training and which for testing; the first image has the number 1.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.data.raw_files.archives import located
from harness.data.raw_files.folders import Folder, Numbers, joined
from harness.data.raw_files.matlab import array_of, check_size
from harness.data.raw_files.synthetic import picture, samples
from harness.data.storage.source import SPLITS, Source, hold_out_random
from harness.data.storage.targets import encode_depth
from harness.specs.datasets import Facts

WHERE = "the h5 archive nyudepthv2.tar.gz of MIT's FastDepth (http://datasets.lids.mit.edu/nyudepthv2/)"

WHERE_LABELLED = (
    "the owners' page (https://cs.nyu.edu/~fergus/datasets/nyu_depth_v2.html), "
    "and splits.mat from http://horatio.cs.nyu.edu/mit/silberman/indoor_seg_sup/splits.mat"
)
FRAMES, LISTS = "nyu_depth_v2_labeled.mat", "splits.mat"
PARTS = ("trainNdxs", "testNdxs")
HEIGHT, WIDTH = 60, 80  # size in pixels of the images that `stand_in_labelled` generates, an eighth of the real size
HEADER = 512  # number of bytes before the HDF5 content; they identify the file as a MATLAB file


def read(source: Path, facts: Facts) -> Source:
    """Return the official training and test images; some training images are held out at random for validation."""
    folder = Folder(located(source, "nyudepthv2", ("nyudepthv2.tar.gz",), WHERE), facts, WHERE)
    listing = joined({"train": _frames(folder, "train"), "test": _frames(folder, "val")})
    train, valid = hold_out_random(listing.names, listing.splits["train"], facts.valid_images, "nyu-depth")
    found = folder.source(listing, (), {"train": train, "valid": valid, "test": listing.splits["test"]})
    return replace(found, image=partial(_image, folder, listing.names), target=partial(_target, folder, listing.names))


def stand_in(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one.

    Brighter pixels are closer to the camera, so that a network can learn the depth from the picture.
    """
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    scenes = ("basement_0001a", "office_0003")
    for label, number, split in samples(facts):
        pixels = picture(label, number)
        depth = (1 + 8 * (1 - pixels.mean(axis=2) / 255)).astype(np.float32)
        scene = "val/official" if split == "test" else f"train/{scenes[number % len(scenes)]}"
        path = target / f"nyudepthv2/{scene}/{number + 1:05d}.h5"
        path.parent.mkdir(parents=True, exist_ok=True)
        with h5py.File(path, "w") as file:
            file["rgb"] = pixels.transpose(2, 0, 1)
            file["depth"] = depth


def _frames(folder: Folder, part: str) -> list[tuple[str, int]]:
    """Return all images in the folder `part`, each with the class number -1, because these images have no classes."""
    root = folder.root / part
    if not root.is_dir():
        raise folder.wrong(f"the folder {root} is missing")
    scenes = sorted(scene.name for scene in os.scandir(root) if scene.is_dir())
    return [
        (f"{part}/{scene}/{file}", -1)
        for scene in scenes
        for file in sorted(os.listdir(root / scene))
        if file.endswith(".h5")
    ]


def _image(folder: Folder, names: Sequence[str], number: int) -> NDArray[np.uint8]:
    rgb = _values(folder, names[number], "rgb")
    if rgb.ndim != 3 or rgb.shape[0] != 3 or rgb.dtype != np.uint8:
        raise DataError(f"rgb in {folder.root / names[number]} is {rgb.dtype} {rgb.shape}, not uint8 (3, ., .)")
    return np.ascontiguousarray(rgb.transpose(1, 2, 0))


def _target(folder: Folder, names: Sequence[str], number: int) -> bytes:
    depth = _values(folder, names[number], "depth")
    if depth.ndim != 2 or depth.dtype.kind != "f":  # depths stored as whole numbers would be in millimetres
        raise DataError(f"depth in {folder.root / names[number]} is {depth.dtype} {depth.shape}, not float (., .)")
    return encode_depth(depth.astype(np.float32))


def _values(folder: Folder, name: str, field: str) -> NDArray[Any]:
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    try:
        with h5py.File(folder.root / name) as file:
            found = array_of(file, field)
            check_size(found)
            return np.asarray(found)
    except (OSError, KeyError, ValueError, RuntimeError) as error:
        raise DataError(f"{field} in {folder.root / name} cannot be read ({error})") from error


def read_labelled(source: Path, facts: Facts) -> Source:
    """Return the official training and test images; some training images are held out at random for validation."""
    folder = Folder(source, facts, WHERE_LABELLED)
    count = sum(facts.images(split) for split in SPLITS)
    _check_shapes(folder, count)
    names = [f"{FRAMES}/{number:04d}" for number in range(1, count + 1)]
    listed, test = _lists(folder, count)
    train, valid = hold_out_random(names, listed, facts.valid_images, "nyu-depth-labelled")
    splits = {"train": train, "valid": valid, "test": test}
    folder.check_splits(splits)
    return Source(
        names, np.full(count, -1), (), splits, partial(_labelled_image, folder), partial(_labelled_target, folder)
    )


def stand_in_labelled(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the layout of the real one; test and training images alternate.

    Brighter pixels are closer to the camera, so that a network can learn the depth from the picture.
    """
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it
    from scipy.io import savemat  # noqa: PLC0415 - slow to import

    rows = sorted(samples(facts), key=lambda sample: sample[1] % 4)
    pixels = np.stack([picture(label, number, side=90)[:HEIGHT, :WIDTH] for label, number, _ in rows])
    depths = (1 + 8 * (1 - pixels.mean(axis=3) / 255)).astype(np.float32)
    with h5py.File(target / FRAMES, "w", userblock_size=HEADER) as file:
        file["images"] = pixels.transpose(0, 3, 2, 1)
        file["depths"] = depths.transpose(0, 2, 1)
    with (target / FRAMES).open("r+b") as raw:
        raw.write(b"MATLAB 7.3 MAT-file".ljust(124) + b"\x00\x02IM")
    tested = np.array([split == "test" for *_, split in rows])
    lists = (np.flatnonzero(part)[:, None] + 1.0 for part in (~tested, tested))
    savemat(target / LISTS, dict(zip(PARTS, lists, strict=True)))


def _check_shapes(folder: Folder, count: int) -> None:
    """Raise DataError if the file does not contain `count` images and the depths of each."""
    with _opened(folder) as file:
        size = array_of(file, "images").shape[-2:]
        for field, kind, shape in (("images", "uint8", (count, 3, *size)), ("depths", "float32", (count, *size))):
            found = array_of(file, field)
            check_size(found, count)
            if (found.dtype, found.shape) != (kind, shape):
                path = folder.root / FRAMES
                raise folder.wrong(f"{field} in {path} is {found.dtype} {found.shape}, not {kind} {shape}")


def _lists(folder: Folder, count: int) -> tuple[Numbers, Numbers]:
    """Return the indices of the training and test images; raise DataError if one is invalid or listed twice."""
    train, test = (np.sort(folder.matlab(LISTS, part).astype(np.int64)) - 1 for part in PARTS)
    found, times = np.unique(np.concatenate([train, test]), return_counts=True)
    path = folder.root / LISTS
    strange, twice = found[(found < 0) | (found >= count)], found[times > 1]
    if strange.size:
        raise folder.wrong(f"{path} lists frame {strange[0] + 1}; the frames are 1 to {count}")
    if twice.size:
        raise folder.wrong(f"{path} lists frame {twice[0] + 1} more than once")
    return train, test


def _labelled_image(folder: Folder, number: int) -> NDArray[np.uint8]:
    return np.ascontiguousarray(_frame(folder, "images", number).transpose(2, 1, 0))


def _labelled_target(folder: Folder, number: int) -> bytes:
    return encode_depth(_frame(folder, "depths", number).transpose())


def _frame(folder: Folder, field: str, number: int) -> NDArray[Any]:
    with _opened(folder) as file:
        return np.asarray(array_of(file, field)[number])


@contextmanager
def _opened(folder: Folder) -> Iterator[Any]:
    """Open the file of images for reading; if it cannot be read, raise DataError."""
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    path = folder.root / FRAMES
    if not path.is_file():
        raise folder.wrong(f"{path} is missing")
    try:
        with h5py.File(path) as file:
            yield file
    except (OSError, KeyError, ValueError, RuntimeError) as error:
        raise folder.wrong(f"{path} cannot be read ({error})") from error
