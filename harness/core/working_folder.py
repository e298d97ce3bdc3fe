"""Keep the working folder off the module path and the library path of the processes that the harness starts.

`python -c` and `python -m` look for modules in the working folder first, and multiprocessing, torch, Ray and MLflow all
start Python in this way. In a downloaded folder, they would execute a file such as multiprocessing.py.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from harness.core.paths import PACKAGE_FOLDER

SAFE_PATH_VARIABLE = "PYTHONSAFEPATH"  # has the effect of `python -P` on a process and all processes that it starts
LIBRARY_PATH_VARIABLE = "LD_LIBRARY_PATH"


def runs_from_working_folder() -> bool:
    """Return whether the harness itself was imported from the working folder, as by `python -m harness` in a checkout.

    Such a folder is being executed already, and other processes need it to import the same code as this one.
    """
    root = str(PACKAGE_FOLDER.parent)
    return os.path.samefile(os.curdir, root) and not {"", root}.isdisjoint(sys.path)


@contextmanager
def hide_working_folder() -> Iterator[None]:
    """Keep processes that start within this context from importing modules from the working folder.

    The environment is restored at the end, because the scripts that a notebook starts may need the modules beside them.
    """
    if os.environ.get(SAFE_PATH_VARIABLE) or runs_from_working_folder():
        yield
        return
    os.environ[SAFE_PATH_VARIABLE] = "1"
    try:
        yield
    finally:
        os.environ.pop(SAFE_PATH_VARIABLE, None)


@contextmanager
def keep_library_path() -> Iterator[None]:
    """Undo what imports within this context do to the path on which new processes look for shared libraries.

    OpenCV puts its own folder and a colon before the path. If the path was empty, this leaves an empty entry, which
    means the working folder.
    """
    before = os.environ.get(LIBRARY_PATH_VARIABLE)
    os.environ[LIBRARY_PATH_VARIABLE] = before or os.devnull  # for processes that start before the context ends
    try:
        yield
    finally:
        if before is None:
            del os.environ[LIBRARY_PATH_VARIABLE]
        else:
            os.environ[LIBRARY_PATH_VARIABLE] = before
