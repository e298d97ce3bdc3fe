"""Keep the package's source files as they were when this process started."""

import os
from functools import cache
from pathlib import Path

from harness.core.files import read_file


@cache
def read_sources(root: Path) -> dict[str, bytes]:
    """Return the content of each Python module below `root`, by its relative path; only the first call reads them."""
    sources = {}
    for folder, subfolders, files in os.walk(root):
        subfolders[:] = [name for name in subfolders if name.isidentifier() and name != "__pycache__"]
        for name in files:
            path = Path(folder, name)
            if path.suffix == ".py" and path.stem.isidentifier():  # editors leave files such as .#loop.py
                sources[path.relative_to(root).as_posix()] = read_file(path)
    return sources
