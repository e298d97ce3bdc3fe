"""Recognise datasets that were written with FFCV's own writer, such as those of ffcv-imagenet."""

import os
from pathlib import Path

from harness.core.errors import DataError

SUFFIXES = (".beton", ".ffcv")


def refuse_ffcv_files(path: Path) -> None:
    """Raise DataError if `path` is a file in FFCV's format, or a folder that contains only such files."""
    files = path.glob("[!.]*") if os.path.isdir(path) else [path]
    suffixes = {file.suffix for file in files}
    if suffixes and suffixes.issubset(SUFFIXES):
        problem = f"{path}: FFCV files cannot be imported, because they have no file names, which define the splits"
        raise DataError(problem, "prepare the dataset from the original images")
