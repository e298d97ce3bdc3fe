"""List a user's images, and show each as a viewer does.

The images may or may not have a folder for each class; every file that is not used is accounted for. An image is shown
upright, on white, and with more than 8 bits scaled alike for a whole set.
"""

import hashlib
import math
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import ExifTags, Image, ImageOps

from harness.core.errors import DataError
from harness.core.files import is_folder
from harness.core.text import Say, escape_controls, pluralize
from harness.data.raw_files.images import load_pixels, open_image, refuse_undecodable
from harness.data.raw_files.split_names import split_of_name

IMAGE_SUFFIXES = (
    *(".jpg", ".jpeg", ".jpe", ".jfif", ".pjpeg", ".mpo"),
    *(".png", ".gif", ".bmp", ".tif", ".tiff", ".webp", ".ppm", ".pgm", ".pbm", ".pnm"),
)
IGNORE_LABELS = "to use no labels, pass `--no-labels` to `harness prepare`, or `--evaluate none` with `--data`"
LAYOUT = f"images must be in FOLDER/<class>, or in FOLDER/train/<class> and FOLDER/test/<class>; {IGNORE_LABELS}"
# what is left out of a dataset
HIDDEN = "hidden files or folders"
WITHOUT_CLASS = "files outside the class folders"
LINKED_FOLDERS = "links to folders inside a class"
NO_IMAGES = "files without a supported image extension"
MAX_SUFFIXES_SHOWN = 5
CLASS_LEVELS = 2  # the folder of a class is at most this deep, as in FOLDER/train/<class>

# the conversions by which an image is shown
TURNED = "rotated according to the EXIF orientation"
FLATTENED = "with transparency replaced by white"
SCALED = "with more than 8 bits"
OUTLIERS = 0.001  # this share of an image's values at each end does not count for its range: hot and dead pixels
HASHED_ROWS = 256  # pixels are hashed in strips, so that a large image is not in memory twice
_DEEP_COLOURS = re.compile(r"(RGB[AX]?;16)([BLN])")  # Pillow's names for 16 bits a channel, with the order of the bytes

_LeftOut = defaultdict[str, list[Path]]
ImageFile = bytes | Image.Image


def has_subfolders(root: Path) -> bool:
    """Return whether a folder contains folders that could be classes or splits."""
    return any(not folder.name.startswith(".") and is_folder(folder) for folder in root.glob("*"))


def list_class_folders(root: Path, say: Say) -> dict[Path, list[Path]]:
    """Return the images in the folder of each class; images in its subfolders belong to this class."""
    left_out: _LeftOut = defaultdict(list)
    images = {}
    try:
        tops = _find_split_folders(root)
        if root not in tops:
            _list_classes(root, left_out)  # counts the files beside the folders of splits
        for top in tops:
            for folder in _list_classes(top, left_out):
                images[folder] = list(_walk_images(folder, left_out))
    except OSError as error:
        raise DataError(f"{error.filename} cannot be read ({error.strerror})") from error
    _tell_of_left_out(root, left_out, say)
    for folder, files in images.items():
        if not files:
            raise DataError(f"{folder} contains no images", LAYOUT)
    if root in tops:
        _refuse_unknown_splits(images)
        _tell_of_classes_named_like_splits(images, say)
    deep = [file for folder, files in images.items() for file in files if file.parent != folder]
    if deep:
        say(f"{len(deep)} images are in subfolders of their class, such as {deep[0].relative_to(root)}")
    return images


def list_image_names(root: Path, say: Say) -> list[str]:
    """Return the paths of all images in a folder and its subfolders, relative to it and sorted within each folder."""
    left_out: _LeftOut = defaultdict(list)
    try:
        names = [str(file.relative_to(root)) for file in _walk_images(root, left_out, CLASS_LEVELS)]
    except OSError as error:
        raise DataError(f"{error.filename} cannot be read ({error.strerror})", "pass a folder of images") from error
    _tell_of_left_out(root, left_out, say)
    if not names:
        raise DataError(f"{root} contains no images", "pass a folder with files such as .jpg or .png")
    return names


def _tell_of_left_out(root: Path, left_out: _LeftOut, say: Say) -> None:
    for reason, paths in left_out.items():
        suffixes = f" ({_count_suffixes(paths)})" if reason == NO_IMAGES else ""
        say(f"left out: {len(paths)} {reason}{suffixes}, such as {paths[0].relative_to(root)}")


def _tell_of_classes_named_like_splits(folders: Iterable[Path], say: Say) -> None:
    for folder in folders:
        if split_of_name(folder.name) in ("valid", "test"):
            say(f"{escape_controls(folder.name)}/ is a class and not a split, because it has no folders of classes")


def _find_split_folders(root: Path) -> list[Path]:
    """Return the folders that contain the folders of classes: those of the splits, or else the root itself."""
    splits = {folder: split_of_name(folder.name) for folder in _subfolders(root)}
    others = [folder for folder, split in splits.items() if split is None]
    has_only_splits = not others and len(set(splits.values())) > 1
    # a folder without subfolders can also be a class, such as `bullet_train` or `test_tube`
    if not has_only_splits and not any(_subfolders(folder) for folder, split in splits.items() if split):
        return [root]
    if others:
        problem = f"{root} has the folder {others[0].name} next to the split folders"
        raise DataError(problem, "remove it, or put train, validation or test into its name")
    return list(splits)


def _subfolders(path: Path) -> list[Path]:
    return sorted(child for child in path.iterdir() if not child.name.startswith(".") and is_folder(child))


def _list_classes(top: Path, left_out: _LeftOut) -> list[Path]:
    """Return the folders in `top`, and add everything else to `left_out`."""
    folders = _subfolders(top)
    for other in sorted(set(top.iterdir()).difference(folders)):
        left_out[HIDDEN if other.name.startswith(".") else WITHOUT_CLASS].append(other)
    return folders


def _walk_images(folder: Path, left_out: _LeftOut, linked_levels: int = 0) -> Iterator[Path]:
    """Yield the images in a folder and in its subfolders, and add everything else to `left_out`.

    Links to folders are followed only in the first `linked_levels` levels, where they may be splits or classes.
    """
    for path in sorted(folder.iterdir()):
        if path.name.startswith("."):
            left_out[HIDDEN].append(path)
        elif path.suffix.lower() in IMAGE_SUFFIXES:
            yield path
        elif not is_folder(path):
            left_out[NO_IMAGES].append(path)
        elif path.is_symlink() and (linked_levels <= 0 or folder.resolve().is_relative_to(path.resolve())):
            left_out[LINKED_FOLDERS].append(path)  # it may lead in a circle, or into another class
        else:
            yield from _walk_images(path, left_out, linked_levels - 1)


def _refuse_unknown_splits(images: dict[Path, list[Path]]) -> None:
    """Raise DataError for folders such as `seen/rose` and `unseen/rose`, whose splits would become classes.

    Such a folder has no images of its own, and one of its subfolders is named like a class, or like a subfolder of
    another such folder.
    """
    subfolders = {}
    uses = Counter(folder.name for folder in images)
    for folder, files in images.items():
        if all(file.parent != folder for file in files):
            subfolders[folder] = {file.relative_to(folder).parts[0] for file in files}
            uses.update(subfolders[folder])
    for folder, names in subfolders.items():
        if any(uses[name] > 1 for name in names):
            raise DataError(f"{folder} contains no images, only folders that look like classes", LAYOUT)


def _count_suffixes(files: Iterable[Path]) -> str:
    counts = Counter(file.suffix.lower() or "without an extension" for file in files)
    shown = ", ".join(f"{count} {suffix}" for suffix, count in counts.most_common(MAX_SUFFIXES_SHOWN))
    return shown + (", ..." if len(counts) > MAX_SUFFIXES_SHOWN else "")


@dataclass(frozen=True)
class ImageSurvey:
    """How many images need each conversion, and the extreme values of those that have more than 8 bits."""

    conversions: Counter[str] = field(default_factory=Counter)
    lowest: float = math.inf
    highest: float = -math.inf

    def __add__(self, other: ImageSurvey) -> ImageSurvey:
        lowest = min(self.lowest, other.lowest)
        highest = max(self.highest, other.highest)
        return ImageSurvey(self.conversions + other.conversions, lowest, highest)

    @property
    def value_range(self) -> tuple[float, float]:
        """Return the values that become black and white.

        If that wastes few levels, they are 0 and a round number such as 1.0 or 4095, so that other images from the same
        sensor get the same scale.
        """
        low, high = self.lowest, self.highest
        if low < high and not 0 <= low <= high / 2:
            return low, high
        if high > 2:
            return 0.0, 2.0 ** math.ceil(math.log2(high + 1)) - 1
        if high > 0:
            return 0.0, 2.0 ** math.ceil(math.log2(high))
        return 0.0, 1.0

    def describe(self) -> list[str]:
        lines = []
        for conversion, count in sorted(self.conversions.items()):
            line = f"{pluralize(count, 'image')} {conversion}"
            if conversion == SCALED:
                black, white = self.value_range
                line += f" scaled so that {black:g} is black and {white:g} is white"
            lines.append(line)
        return lines


def survey_image(file: ImageFile) -> ImageSurvey:
    """Find what showing an image takes; of an ordinary JPEG file, only the header is read."""
    picture, values = _open_with_all_bits(file)
    conversions = Counter(_list_conversions(picture, values))
    if values is None:
        return ImageSurvey(conversions)
    finite = values[np.abs(values) < 1e30]  # no NaN, and no mark for missing data
    if not finite.size:
        return ImageSurvey(conversions)
    low, high = np.quantile(finite, [OUTLIERS, 1 - OUTLIERS], method="nearest").tolist()
    if low < high:
        return ImageSurvey(conversions, low, high)
    return ImageSurvey(conversions, float(finite.min()), float(finite.max()))


def show_image(file: ImageFile, survey: ImageSurvey) -> Image.Image:
    """Return a picture as a viewer shows it, given the survey of its set. It keeps its `format` if it is unchanged."""
    picture, values = _open_with_all_bits(file)
    conversions = _list_conversions(picture, values)
    shown = picture
    if values is not None:
        low, high = survey.value_range
        levels = (np.nan_to_num(values, nan=low).clip(low, high) - low) * (255 / (high - low))
        shown = Image.fromarray(levels.round().astype(np.uint8))
    with refuse_undecodable():
        if FLATTENED in conversions:
            white = Image.new("RGB", picture.size, "white")
            shown = Image.composite(shown.convert("RGBA").convert("RGB"), white, picture.convert("RGBA"))
        if TURNED in conversions:
            shown = shown.copy()
            shown.info = {}  # Pillow would write the other tags again, and fail if one is damaged
            shown.getexif()[ExifTags.Base.Orientation] = picture.getexif()[ExifTags.Base.Orientation]
            ImageOps.exif_transpose(shown, in_place=True)
    return shown


def hash_pixels(file: bytes) -> str:
    """Return the SHA-256 of an image's size and pixels; raise DataError if the image cannot be decoded."""
    picture, values = _open_with_all_bits(file)
    if values is not None:  # the scale of the set is not known yet
        return hashlib.sha256(repr(values.shape).encode() + values.tobytes()).hexdigest()
    picture = load_pixels(show_image(picture, ImageSurvey()))
    digest = hashlib.sha256(repr(picture.size).encode())
    for top in range(0, picture.height, HASHED_ROWS):
        strip = picture.crop((0, top, picture.width, min(top + HASHED_ROWS, picture.height)))
        digest.update(strip.convert("RGB").tobytes())
    return digest.hexdigest()


def refuse_blank_images(images: Iterable[NDArray[np.uint8]], where: str) -> None:
    """Raise DataError if all RGB pixels of all images are equal; usually the first image shows that they are not."""
    colour = None
    for pixels in images:
        if colour is None:
            colour = pixels[0, 0]
        if (pixels != colour).any():
            return
    if colour is not None:
        problem = f"{where}: all images are blank, in the colour #{colour.tobytes().hex()}"
        raise DataError(problem, "check how they were saved, and note that transparency becomes white")


def _list_conversions(picture: Image.Image, values: NDArray[Any] | None) -> list[str]:
    with refuse_undecodable():
        if picture.format == "TIFF":  # Pillow turns these itself, as it loads them
            picture.load()
        needs = {
            TURNED: picture.getexif().get(ExifTags.Base.Orientation) in range(2, 9),
            FLATTENED: picture.has_transparency_data and picture.convert("RGBA").getextrema()[-1] != (255, 255),
            SCALED: values is not None,
        }
    return [conversion for conversion, is_needed in needs.items() if is_needed]


def _open_with_all_bits(file: ImageFile) -> tuple[Image.Image, NDArray[np.float32] | None]:
    """Return a picture, and its grey values or colours if they have more than 8 bits."""
    picture = file if isinstance(file, Image.Image) else open_image(file)
    if picture.mode.startswith(("I", "F")):
        return picture, np.asarray(load_pixels(picture), dtype=np.float32)
    tiles = getattr(picture, "tile", ())
    if isinstance(file, Image.Image) or not tiles:
        return picture, None
    deep = _DEEP_COLOURS.search(str(tiles[0].args))
    if not deep:
        return picture, None
    # Pillow keeps only the high byte of such colours. With the opposite order of bytes, it gives the low one.
    mode, byte_order = deep.groups()
    is_big_endian = byte_order == "B" or (byte_order == "N" and sys.byteorder == "big")
    opposite = f"{mode}L" if is_big_endian else f"{mode}B"
    again = open_image(file)
    again.tile = [
        tile._replace(args=opposite if isinstance(tile.args, str) else (opposite, *tile.args[1:])) for tile in tiles
    ]
    high = np.asarray(load_pixels(picture), dtype=np.float32)[..., :3]
    low = np.asarray(load_pixels(again), dtype=np.float32)[..., :3]
    return picture, 256 * high + low
