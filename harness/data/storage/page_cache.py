"""Find out which parts of a memory-mapped file the operating system has in its page cache."""

import ctypes
import math
import mmap
import os
from pathlib import Path

_mincore = ctypes.PyDLL(None).mincore  # keeps the GIL, because handing it over would take longer than the call
_mincore.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p)


class PageCache:
    """The cached pages of the file `path`, which is mapped at `address`."""

    def __init__(self, path: Path, address: int) -> None:
        self._address = address
        self._is_visible = os.access(path, os.W_OK)  # for any other file, Linux may claim that every page is cached

    def holds(self, start: int, size: int) -> bool:
        """Return whether all these bytes of the file are known to be cached."""
        if not self._is_visible:
            return False
        first = start - start % mmap.PAGESIZE
        length = start + size - first
        flags = (ctypes.c_char * math.ceil(length / mmap.PAGESIZE))()  # one for each page
        return _mincore(self._address + first, length, flags) == 0 and 0 not in flags.raw
