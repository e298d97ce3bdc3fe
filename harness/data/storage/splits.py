"""Select the images of validation splits and of subsets.

The sha256 of an image's name decides whether the image is held out or belongs to a subset. Splits and subsets are the
same on every machine and never change, because they depend neither on random numbers of a library nor on the order in
which a disk lists files. All functions choose from `numbers`, which are positions in `names` and `labels`, and return
positions in ascending order. `salt` is a text that is hashed together with each name, so that selections with different
texts are independent.
"""

import hashlib
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.files import read_file


def hold_out_random(names: Sequence[str], numbers: Integers, count: int, salt: str) -> tuple[Integers, Integers]:
    """Hold out `count` images at random, regardless of their classes.

    Return first the images that remain, and then the images that are held out.
    """
    return _hold_out_first(_shuffle_by_name(names, numbers, salt), count, salt)


def hold_out_balanced(
    names: Sequence[str], labels: Integers, numbers: Integers, per_class: int, salt: str
) -> tuple[Integers, Integers]:
    """Hold out `per_class` images of every class; return the remaining images and the validation images.

    Raises DataError if a class would have no images left.
    """
    shuffled = _shuffle_by_name(names, numbers, salt)
    class_sizes = np.bincount(labels[shuffled], minlength=int(labels.max(initial=-1)) + 1)
    too_small = np.flatnonzero(class_sizes <= per_class)
    if too_small.size:
        label = too_small[0]
        problem = f"class {label} has {class_sizes[label]} images, but holding out {per_class} requires {per_class + 1}"
        raise DataError(f"{salt}: {problem}")
    chosen = _rank_within_class(labels[shuffled]) < per_class
    return np.sort(shuffled[~chosen]), np.sort(shuffled[chosen])


def hold_out_last_by_md5(names: Sequence[str], numbers: Integers, count: int, prefix: str) -> tuple[Integers, Integers]:
    """Hold out the `count` images whose md5 of prefix + name is highest; return the others, and these.

    TensorFlow Datasets sorts the images of ImageNet by the md5 of `train` + name, where names do not include folders.
    The validation images are therefore the last images in the order of TensorFlow Datasets.
    """

    def md5(name: str) -> bytes:
        return hashlib.md5((prefix + name).encode(), usedforsecurity=False).digest()

    ordered = _sort_by_digest(names, numbers, md5)
    return _hold_out_first(ordered[::-1], count, prefix)


def balanced_subset(names: Sequence[str], labels: Integers, numbers: Integers, percent: float, salt: str) -> Integers:
    """Return `percent` of the images, distributed over the classes as evenly as possible.

    The subset first takes the image with the lowest hash from every class, then the image with the second lowest hash
    from every class, and so on until it is full. A smaller subset is therefore part of every larger one.
    """
    shuffled = _shuffle_by_name(names, numbers, salt)
    size = round(percent / 100 * len(shuffled))
    return np.sort(shuffled[np.argsort(_rank_within_class(labels[shuffled]), kind="stable")[:size]])


def read_image_list(path: Path, names: Sequence[str], numbers: Integers) -> Integers:
    """Return the images named in a text file with one name per line, such as SimCLR's list of 1 % of ImageNet.

    Raises DataError if the file names an unknown image, names an image twice, or is empty.
    """
    try:
        lines = read_file(path).decode().splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise DataError(f"the list of images {path} cannot be read ({error})") from error
    known = {names[number]: number for number in numbers}
    chosen: dict[int, int] = {}  # for each chosen image, the number of the line that names it
    unknown_lines: list[int] = []  # the numbers of the lines with unknown names
    for place, name in enumerate(map(str.strip, lines), start=1):
        if not name:
            continue
        if name not in known:
            unknown_lines.append(place)
            continue
        first = chosen.setdefault(known[name], place)
        if first != place:
            raise DataError(f"{path}, line {place}: {name!r} is already on line {first}; remove one of the two")
    if unknown_lines:
        shown = ", ".join(f"line {place}: {lines[place - 1].strip()[:200]!r}" for place in unknown_lines[:3])
        more = f" (and {len(unknown_lines) - 3} more)" if len(unknown_lines) > 3 else ""
        are = "is" if len(unknown_lines) == 1 else "are"
        raise DataError(f"{path}, {shown}{more} {are} not among the {len(known)} available images")
    if not chosen:
        raise DataError(f"{path} lists no images; write one file name per line")
    return np.sort(np.fromiter(chosen, dtype=np.int64))


def _shuffle_by_name(names: Sequence[str], numbers: Integers, salt: str) -> Integers:
    return _sort_by_digest(names, numbers, lambda name: hashlib.sha256(f"{salt}/{name}".encode()).digest())


def _sort_by_digest(names: Sequence[str], numbers: Integers, digest: Callable[[str], bytes]) -> Integers:
    ordered = sorted(np.asarray(numbers).tolist(), key=lambda number: digest(names[number]))
    return np.array(ordered, dtype=np.int64)


def _hold_out_first(ordered: Integers, count: int, what: str) -> tuple[Integers, Integers]:
    """Hold out the first `count` images of `ordered`; return the remaining and the validation images, both sorted."""
    if count > len(ordered):
        raise DataError(f"{what}: cannot hold out {count} images, because there are only {len(ordered)}")
    return np.sort(ordered[count:]), np.sort(ordered[:count])


def _rank_within_class(labels: Integers) -> Integers:
    """Return for each image how many earlier images have the same class."""
    by_class = np.argsort(labels, kind="stable")
    _, starts, sizes = np.unique(labels[by_class], return_index=True, return_counts=True)
    ranks = np.empty(len(labels), dtype=np.int64)
    ranks[by_class] = np.arange(len(labels)) - np.repeat(starts, sizes)
    return ranks
