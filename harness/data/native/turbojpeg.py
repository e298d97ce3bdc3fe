"""Call libjpeg-turbo's decoder from compiled code, with the exact DCT, smooth upsampling and four bytes per pixel.

Compiled code refers to the library's functions by symbols that are defined when this module is imported. Numba's cache
therefore contains no addresses, and all processes can share it. The import raises ImportError if the library is
missing.
"""

import ctypes
import sys
from typing import Any

import llvmlite.binding as llvm
import numpy as np
from numba import carray, types
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.data.native.jit_cache import kernel

STATUS_BROKEN, STATUS_WRONG_SIZE = 1, 2  # results of `decode` if an image could not be read
CHANNELS = 4  # red, green, blue and an unused byte, so that later code can load whole pixels into vector registers

_LIBRARIES = ("libturbojpeg.so.0", "libturbojpeg.so", "libturbojpeg.0.dylib", "turbojpeg.dll")
_RGBX = np.int32(2)
_ACCURATE_DCT = np.int32(4096)
_WARNING = 0
# Warnings of libjpeg after which every pixel is still correct. Any other warning means that data is missing or wrong.
_HARMLESS = tuple(
    np.frombuffer(text, np.uint8)
    for text in (b"extraneous bytes", b"unknown JFIF revision", b"Unknown Adobe color", b"Invalid SOS parameters")
)
_LONGEST_MESSAGE = 200


def _load_library() -> ctypes.CDLL:
    """Load the libjpeg-turbo of this Python environment, where a setup without root puts it, or else the system's."""
    for name in (f"{sys.prefix}/lib/{_LIBRARIES[0]}", *_LIBRARIES):
        try:
            library = ctypes.CDLL(name)
        except OSError:
            continue
        library.tjGetErrorStr2.argtypes = [ctypes.c_void_p]
        library.tjGetErrorStr2.restype = ctypes.c_char_p
        return library
    raise ImportError("libjpeg-turbo is not installed (libturbojpeg.so.0; on Debian the package libturbojpeg0)")


_LIBRARY = _load_library()


def _bind_function(name: str, result: Any, *arguments: Any) -> types.ExternalFunction:
    """Make a function of the library callable from compiled code, under a name that is unique in this process."""
    symbol = f"harness_{name}"
    llvm.add_symbol(symbol, ctypes.cast(getattr(_LIBRARY, name), ctypes.c_void_p).value)
    return types.ExternalFunction(symbol, result(*arguments))


_P, _I, _N = types.intp, types.int32, types.uintp
_init_decompress = _bind_function("tjInitDecompress", _P)
_destroy = _bind_function("tjDestroy", _I, _P)
_read_header = _bind_function("tjDecompressHeader3", _I, _P, _P, _N, _P, _P, _P, _P)
_decompress = _bind_function("tjDecompress2", _I, _P, _P, _N, _P, _I, _I, _I, _I, _I)
_error_code = _bind_function("tjGetErrorCode", _I, _P)
_error_text = _bind_function("tjGetErrorStr2", types.voidptr, _P)


@kernel
def create_decoder() -> int:
    """Create a decoder for use by one thread at a time.

    Returns 0 if there is not enough memory; `decode` then fails, because 0 is not a valid decoder.
    """
    return _init_decompress()


@kernel
def destroy_decoder(handle: int) -> None:
    """Free a decoder."""
    _destroy(handle)


@kernel
def read_size(handle: int, data: NDArray[np.uint8]) -> tuple[int, int]:
    """Return the height and width of a JPEG file, or (0, 0) if the data is not a JPEG file."""
    header = np.zeros(4, np.int32)  # the array receives the width, the height, and two values that are not used
    where = header.ctypes.data
    failed = _read_header(handle, data.ctypes.data, np.uintp(data.size), where, where + 4, where + 8, where + 12)
    # without a valid header, libjpeg-turbo 3 reports -1, or the size of the previous image
    if min(header[0], header[1]) < 0 or (failed and _error_code(handle) != _WARNING):
        header[:] = 0
    return header[1], header[0]


@kernel
def decode(handle: int, data: NDArray[np.uint8], height: int, width: int, out: NDArray[np.uint8]) -> int:
    """Decode a colour or grey JPEG file of `height` x `width` pixels into `out`.

    Returns 0 if the image was decoded, and otherwise STATUS_BROKEN or STATUS_WRONG_SIZE.
    """
    if out.size < height * width * CHANNELS:
        raise ValueError("the memory for a decoded image is smaller than the image")
    actual = read_size(handle, data)
    if actual[0] == 0:
        return STATUS_BROKEN
    if actual[0] != height or actual[1] != width:
        return STATUS_WRONG_SIZE
    pitch = np.int32(CHANNELS * width)
    rows = np.int32(height)
    columns = np.int32(width)
    start = data.ctypes.data
    count = np.uintp(data.size)
    failed = _decompress(handle, start, count, out.ctypes.data, columns, pitch, rows, _RGBX, _ACCURATE_DCT)
    if failed and not (_is_harmless_warning(handle) and _has_end_marker(data)):
        return STATUS_BROKEN
    return 0


def error_message(handle: int, status: int) -> str:
    """Say why this decoder rejected the last image, for which `decode` returned `status`."""
    if status == STATUS_WRONG_SIZE:
        return "its size differs from the recorded one"
    return str(_LIBRARY.tjGetErrorStr2(handle).decode(errors="replace"))


def decode_rgb(data: bytes) -> NDArray[np.uint8]:
    """Return the RGB pixels of a JPEG file (height, width, 3); raise DataError if any pixel is missing or wrong."""
    file = np.frombuffer(data, np.uint8)
    handle = create_decoder()
    try:
        height, width = read_size(handle, file)
        out = np.empty((height, width, CHANNELS), np.uint8)
        status = decode(handle, file, height, width, out.reshape(-1))
        if status:
            raise DataError(f"an image cannot be decoded as JPEG: {error_message(handle, status)}")
        return out[..., :3]  # a copy without the unused bytes would take as long as the decoding
    finally:
        destroy_decoder(handle)


@kernel
def _is_harmless_warning(handle: int) -> bool:
    """Return whether the decoder's last error is only a warning after which every pixel is still correct."""
    if _error_code(handle) != _WARNING:
        return False
    message = carray(_error_text(handle), _LONGEST_MESSAGE, np.uint8)
    for text in _HARMLESS:
        for start in range(_LONGEST_MESSAGE - len(text)):
            if message[start] == 0:
                break
            if np.all(message[start : start + len(text)] == text):
                return True
    return False


@kernel
def _has_end_marker(data: NDArray[np.uint8]) -> bool:
    """Return whether the file's last marker is the end of the image and not the start of another scan.

    Without this check, missing data might go unnoticed, because libjpeg reports only the first of several warnings.
    """
    for i in range(len(data) - 2, -1, -1):
        if data[i] == 0xFF and data[i + 1] in (0xD9, 0xDA):
            return bool(data[i + 1] == 0xD9)
    return False
