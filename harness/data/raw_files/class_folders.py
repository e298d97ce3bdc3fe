"""List a user's images, with or without a folder for each class, and account for every file that is not used."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from harness.core.errors import DataError

# the names of folders and files that contain a split
SPLIT_BY_FOLDER_NAME = {"train": "train", "val": "valid", "valid": "valid", "validation": "valid", "test": "test"}
IMAGE_SUFFIXES = (
    *(".jpg", ".jpeg", ".jpe", ".jfif", ".pjpeg", ".mpo"),
    *(".png", ".gif", ".bmp", ".tif", ".tiff", ".webp", ".ppm", ".pgm", ".pbm", ".pnm"),
)
LAYOUT = "images must be in FOLDER/<class>, or in FOLDER/train/<class> and FOLDER/test/<class>; or give --no-labels"
# what is left out of a dataset
HIDDEN = "hidden files or folders"
WITHOUT_CLASS = "files outside the folders of classes"
LINKED_FOLDERS = "links to folders inside a class"
NO_IMAGES = "files without the ending of a supported image format"
MAX_SUFFIXES_SHOWN = 5
CLASS_LEVELS = 2  # the folder of a class is at most this deep, as in FOLDER/train/<class>

_LeftOut = defaultdict[str, list[Path]]


def has_subfolders(root: Path) -> bool:
    """Return whether a folder contains folders that could be classes or splits."""
    return any(not folder.name.startswith(".") and folder.is_dir() for folder in root.glob("*"))


def list_class_folders(root: Path, say: Callable[[str], None]) -> list[tuple[str, str, Path]]:
    """Return the split, class and file of each image; images in subfolders of a class belong to this class."""
    left_out: _LeftOut = defaultdict(list)
    try:
        tops = _find_split_folders(root)
        if root not in tops:
            _list_classes(root, left_out)  # counts the files beside the folders of splits
        images = {
            folder: list(_walk_images(folder, left_out)) for top in tops for folder in _list_classes(top, left_out)
        }
    except OSError as error:
        raise DataError(f"{error.filename} cannot be read ({error.strerror})") from error
    _tell_of_left_out(root, left_out, say)
    for folder, files in images.items():
        if not files:
            raise DataError(f"{folder} contains no images", LAYOUT)
    if root in tops:
        _refuse_unknown_splits(images)
    if deep := [file for folder, files in images.items() for file in files if file.parent != folder]:
        say(f"{len(deep)} images are in subfolders of their class, such as {deep[0].relative_to(root)}")
    return [(tops[folder.parent], folder.name, file) for folder, files in images.items() for file in files]


def list_image_names(root: Path, say: Callable[[str], None]) -> list[str]:
    """Return the paths of all images in a folder and its subfolders, relative to it and sorted within each folder."""
    left_out: _LeftOut = defaultdict(list)
    try:
        names = [str(file.relative_to(root)) for file in _walk_images(root, left_out, CLASS_LEVELS)]
    except OSError as error:
        raise DataError(f"{error.filename} cannot be read ({error.strerror})", "name a folder of images") from error
    _tell_of_left_out(root, left_out, say)
    if not names:
        raise DataError(f"{root} contains no images", "name a folder with files such as .jpg or .png")
    return names


def _tell_of_left_out(root: Path, left_out: _LeftOut, say: Callable[[str], None]) -> None:
    for reason, paths in left_out.items():
        suffixes = f" ({_count_suffixes(paths)})" if reason == NO_IMAGES else ""
        say(f"left out: {len(paths)} {reason}{suffixes}, such as {paths[0].relative_to(root)}")


def _find_split_folders(root: Path) -> dict[Path, str]:
    """Return the folders that contain the folders of classes, each with its split."""
    folders = {folder.name: folder for folder in _subfolders(root)}
    # `train` can also be a class, such as a class of vehicles
    has_splits = folders.keys() <= SPLIT_BY_FOLDER_NAME.keys() or any(
        _subfolders(folders[name]) for name in SPLIT_BY_FOLDER_NAME if name in folders
    )
    if not has_splits:
        return {root: "train"}
    if others := folders.keys() - SPLIT_BY_FOLDER_NAME:
        problem = f"{root} has the folder {min(others)} beside folders of splits"
        raise DataError(problem, f"remove it, or rename it to one of {', '.join(SPLIT_BY_FOLDER_NAME)}")
    return {folder: SPLIT_BY_FOLDER_NAME[name] for name, folder in folders.items()}


def _subfolders(path: Path) -> list[Path]:
    return sorted(child for child in path.iterdir() if child.is_dir() and not child.name.startswith("."))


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
        elif not path.is_dir():
            left_out[NO_IMAGES].append(path)
        elif path.is_symlink() and (linked_levels <= 0 or folder.resolve().is_relative_to(path.resolve())):
            left_out[LINKED_FOLDERS].append(path)  # it may lead in a circle, or into another class
        else:
            yield from _walk_images(path, left_out, linked_levels - 1)


def _refuse_unknown_splits(images: dict[Path, list[Path]]) -> None:
    """Raise DataError for folders such as `Training/rose` and `Testing/rose`, whose splits would become classes.

    Such a folder has no images of its own, and one of its subfolders is named like a class, or like a subfolder of
    another such folder.
    """
    subfolders = {
        folder: {file.relative_to(folder).parts[0] for file in files}
        for folder, files in images.items()
        if all(file.parent != folder for file in files)
    }
    uses = Counter(name for names in subfolders.values() for name in names) + Counter(folder.name for folder in images)
    for folder, names in subfolders.items():
        if any(uses[name] > 1 for name in names):
            raise DataError(f"{folder} contains no images, but folders that look like classes", LAYOUT)


def _count_suffixes(files: Iterable[Path]) -> str:
    counts = Counter(file.suffix.lower() or "without ending" for file in files)
    shown = ", ".join(f"{count} {suffix}" for suffix, count in counts.most_common(MAX_SUFFIXES_SHOWN))
    return shown + (", ..." if len(counts) > MAX_SUFFIXES_SHOWN else "")
