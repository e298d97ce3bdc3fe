"""Read arrays from MATLAB files that are not trusted.

Files before version 7.3 are checked for damage that would crash SciPy. Later ones are HDF5 files.
"""

import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# In version 5 of the format, a file is a header and a list of elements; each has a type, a size and its content.
HEADER_BYTES = 128
ARRAY_TYPE, COMPRESSED_TYPE = 14, 15  # the types of elements that contain further elements
NUMERIC_TYPES = (1, 2, 3, 4, 5, 6, 7, 9, 12, 13, 16, 17, 18)  # the types of elements with numbers or characters
# the classes of arrays that contain arrays: cells, structures, objects and functions
CONTAINER_CLASSES = (1, 2, 3, 16, 17)
SPARSE_CLASS = 5
COMPLEX_FLAG = 0x800  # marks arrays with an imaginary part


def read_matlab(path: Path, variable: str) -> Any:
    """Return the value of a variable in a MATLAB file; raise KeyError if the file does not contain the variable."""
    from scipy.io.matlab import loadmat, matfile_version  # noqa: PLC0415 - slow to import, and few readers need it

    if matfile_version(path, appendmat=False)[0] == 1:  # SciPy's number for version 5
        content = memoryview(path.read_bytes())
        order = "<" if content[HEADER_BYTES - 2 : HEADER_BYTES] == b"IM" else ">"
        for kind, element in _elements(content[HEADER_BYTES:], order):
            unpacked = _elements(_decompress(element), order) if kind == COMPRESSED_TYPE else [(kind, element)]
            for _, array in unpacked:
                _check_array(array, order)
    return loadmat(path, squeeze_me=True, variable_names=[variable])[variable]


def _decompress(element: memoryview) -> memoryview:
    return memoryview(zlib.decompressobj().decompress(element))  # MATLAB does not always end the stream


def _elements(content: memoryview, order: str) -> Iterator[tuple[int, memoryview]]:
    """Yield the type and the content of each element in a list."""
    while content:
        kind, size = struct.unpack_from(f"{order}II", content)
        if kind >> 16:  # up to four bytes of content take the place of the size
            yield kind & 0xFFFF, content[4 : 4 + (kind >> 16)]
            size = 0
        elif 8 + size > len(content):
            raise ValueError("it is truncated")
        else:
            yield kind, content[8 : 8 + size]
        padding = 0 if kind == COMPRESSED_TYPE else -size % 8
        content = content[8 + size + padding :]


def _check_array(array: memoryview, order: str) -> None:
    """Raise ValueError if an array lacks dimensions or numbers, because SciPy's reader would crash."""
    if not array:
        return
    (described,) = struct.unpack_from(f"{order}I", array, 8)
    parts = list(_elements(array[16:], order))  # the dimensions, the name, and the values
    if described & 0xFF in CONTAINER_CLASSES:
        for kind, part in parts:
            if kind == ARRAY_TYPE:
                _check_array(part, order)
        return
    required = 5 if described & 0xFF == SPARSE_CLASS else 3
    if described & COMPLEX_FLAG:
        required += 1
    if len(parts) != required or any(kind not in NUMERIC_TYPES for kind, _ in parts) or len(parts[0][1]) < 4:
        raise ValueError("an array is damaged")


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
