"""Read NYU Depth v2 (Silberman et al., 2012) from the h5 files that most research on depth estimation uses.

There are 47584 images for training and 654 for testing. Each file contains one image as `rgb` (3, height, width), and
the distance of each pixel in metres as `depth` (height, width). Hugging Face has the same files in several archives.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, dataset_root, hold_out_valid
from harness.data.raw_files.matlab import open_array
from harness.data.raw_files.synthetic import generate_picture, synthetic_samples
from harness.data.storage.source import SourceDataset
from harness.data.storage.targets import encode_depth
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=0,
    train_images=46_584,
    valid_images=1_000,
    test_images=654,
    split_id="random-1000",
    record="depth",
    metric="depth",
)
TITLE = "NYU Depth v2"
LAYOUT = "nyudepthv2/train/<scene>/*.h5 and nyudepthv2/val/official/*.h5, or train-*.tar and val-*.tar"
WHERE = (
    "the h5 archive nyudepthv2.tar.gz of MIT's FastDepth (http://datasets.lids.mit.edu/nyudepthv2/), or its parts in "
    "sayakpaul/nyu_depth_v2 on Hugging Face"
)
HUB_COPY = ("sayakpaul/nyu_depth_v2", "50579a0b591445f91bf7269b28611ad1cc6a05d2")


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official training and test images; some training images are held out at random for validation."""
    root = dataset_root(source, "data")
    is_sharded = any(root.glob("train-*.tar"))
    if not is_sharded:
        root = find_or_unpack(source, "nyudepthv2", "nyudepthv2.tar.gz", WHERE)
    folder = DatasetFolder(root, facts, WHERE)
    if is_sharded:
        for shard in (*_find_shards(folder, "train"), *_find_shards(folder, "val")):
            folder = folder.with_unpacked(shard.stem, shard.name)
    list_frames = _list_sharded_frames if is_sharded else _list_frames
    listing = concatenate_splits({"train": list_frames(folder, "train"), "test": list_frames(folder, "val")})
    names = [path.partition("/")[2] if is_sharded else path for path in listing.names]
    splits = hold_out_valid(listing._replace(names=names), facts, "nyu-depth")
    dataset = folder.to_source_dataset(listing, (), splits)
    return replace(
        dataset,
        names=names,
        image=partial(_read_image, folder, listing.names),
        target=partial(_read_depth, folder, listing.names),
    )


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one.

    Brighter pixels are closer to the camera, so that a network can learn the depth from the picture.
    """
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    scenes = ("basement_0001a", "office_0003")
    for label, number, split in synthetic_samples(facts):
        pixels = generate_picture(label, number)
        depth = (1 + 8 * (1 - pixels.mean(axis=2) / 255)).astype(np.float32)
        scene = "val/official" if split == "test" else f"train/{scenes[number % len(scenes)]}"
        path = target / f"nyudepthv2/{scene}/{number + 1:05d}.h5"
        path.parent.mkdir(parents=True, exist_ok=True)
        with h5py.File(path, "w") as file:
            file["rgb"] = pixels.transpose(2, 0, 1)
            file["depth"] = depth


def _find_shards(folder: DatasetFolder, part: str) -> list[Path]:
    return sorted(folder.root.glob(f"{part}-*.tar"))


def _list_sharded_frames(folder: DatasetFolder, part: str) -> list[tuple[str, int]]:
    """Return the images of `part`, which has a folder for each shard, in the order of the whole archive."""
    frames = []
    for shard in _find_shards(folder, part):
        frames += _list_frames(folder, f"{shard.stem}/{part}")
    return sorted(frames, key=lambda frame: frame[0].split("/")[1:])


def _list_frames(folder: DatasetFolder, part: str) -> list[tuple[str, int]]:
    """Return all images in the folder `part`, each with the class number -1, because these images have no classes."""
    root = folder.locate(part)
    if not root.is_dir():
        raise folder.error(f"the folder {root} is missing")
    scenes = sorted(scene.name for scene in os.scandir(root) if scene.is_dir())
    frames = []
    for scene in scenes:
        files = sorted(os.listdir(root / scene))
        frames += [(f"{part}/{scene}/{file}", -1) for file in files if file.endswith(".h5")]
    return frames


def _read_image(folder: DatasetFolder, names: Sequence[str], number: int) -> NDArray[np.uint8]:
    rgb = _read_array(folder, names[number], "rgb")
    if rgb.ndim != 3 or rgb.shape[0] != 3 or rgb.dtype != np.uint8:
        raise DataError(f"rgb in {folder.locate(names[number])} is {rgb.dtype} {rgb.shape}, not uint8 (3, ., .)")
    return np.ascontiguousarray(rgb.transpose(1, 2, 0))


def _read_depth(folder: DatasetFolder, names: Sequence[str], number: int) -> bytes:
    depth = _read_array(folder, names[number], "depth")
    if depth.ndim != 2 or depth.dtype.kind != "f":  # depths stored as whole numbers would be in millimetres
        raise DataError(f"depth in {folder.locate(names[number])} is {depth.dtype} {depth.shape}, not float (., .)")
    return encode_depth(depth.astype(np.float32))


def _read_array(folder: DatasetFolder, name: str, field: str) -> NDArray[Any]:
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    try:
        with h5py.File(folder.locate(name)) as file:
            return np.asarray(open_array(file, field))
    except (OSError, KeyError, ValueError, RuntimeError) as error:
        raise DataError(f"{field} in {folder.locate(name)} cannot be read ({error})") from error
