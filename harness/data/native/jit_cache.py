"""Compile functions with numba, cache the machine code on disk, and release Python's GIL while a function runs."""

import hashlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

from numba import njit
from numba.core.caching import FunctionCache

# These files contain constants or functions that may become part of compiled code.
SOURCES = (
    "augmentation/augment_numba.py",
    "augmentation/crop_numba.py",
    "augmentation/filters.py",
    "augmentation/resample_numba.py",
    "native/jit_cache.py",
    "native/simd.py",
    "native/turbojpeg.py",
)
# numba takes options that a function leaves open from the first caller that compiles it, and caches the result for all
# callers. FFCV compiles with fast math, so crops would be rounded differently wherever FFCV was the first to run.
DEFAULT_OPTIONS: dict[str, Any] = {"nogil": True, "fastmath": False, "error_model": "python"}


def _hash_sources() -> str:
    content = b"".join((Path(__file__).parents[1] / name).read_bytes() for name in SOURCES)
    return hashlib.sha256(content).hexdigest()


SOURCES_SHA256 = _hash_sources()


class SourceAwareCache(FunctionCache):
    """Numba's cache on disk, changed so that its content becomes invalid when any file in SOURCES changes."""

    def _index_key(self, signature: Any, codegen: Any) -> tuple[Any, ...]:
        return (*super()._index_key(signature, codegen), SOURCES_SHA256)


def kernel(function: Callable[..., Any] | None = None, **options: Any) -> Any:
    """Compile a function that works only on numbers and arrays.

    The machine code is cached on disk. If no cache folder is writable, each process compiles the function again.
    `options` are passed to `numba.njit`.
    """
    if function is None:
        return lambda decorated: kernel(decorated, **options)
    compiled = njit(**(DEFAULT_OPTIONS | options))(function)
    try:
        compiled._cache = SourceAwareCache(function)
    except RuntimeError:  # neither the folder of the package nor the user's cache folder is writable
        return compiled
    return compiled
