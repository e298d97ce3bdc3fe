"""Read arrays from HDF5 files that are not trusted; MATLAB files are HDF5 files since version 7.3."""

from __future__ import annotations

from math import prod
from typing import Any

# the largest allowed number of bytes of an image with its depths, about 30 times as many as real images have
MAX_FRAME_BYTES = 64_000_000


def open_array(file: Any, field: str) -> Any:
    """Return the array with this name in an open HDF5 file.

    Raises KeyError if the array does not exist. Raises ValueError if the array is a link, or refers to data in another
    file or array.
    """
    import h5py  # noqa: PLC0415 - slow to import, and only preparation needs it

    link = file.get(field, getlink=True)
    if link is None:
        raise KeyError(f"it has no {field}")
    if not isinstance(link, h5py.HardLink):
        raise ValueError(f"{field} is a link")
    array = file[field]
    if not isinstance(array, h5py.Dataset) or array.external or array.is_virtual:
        raise ValueError(f"{field} is not an array stored in the file")
    return array


def check_array_size(array: Any, count: int = 1) -> None:
    """Raise ValueError if an array is too large for `count` images: a tiny file can claim to contain a huge array."""
    claimed = max(array.nbytes, prod(array.chunks or ()) * array.dtype.itemsize)  # a chunk can be larger than the array
    if claimed > count * MAX_FRAME_BYTES:
        raise ValueError(f"an array claims {claimed / 1e6:.0f} MB, more than the limit for its images")
