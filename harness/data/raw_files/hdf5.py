"""Read arrays from HDF5 files that are not trusted; MATLAB files are HDF5 files since version 7.3."""

from __future__ import annotations

from typing import Any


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
