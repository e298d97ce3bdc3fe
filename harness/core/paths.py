"""Find the folders from which the project is read and to which it writes, and shorten paths for messages."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path

from harness.core.errors import ConfigError

PACKAGE_FOLDER = Path(__file__).resolve().parents[1]


def project_root() -> Path:
    """Return the folder that contains experiments/ and tables/, which is only read.

    If the command does not run in a checkout, this is the checkout from which `harness` is imported, or the installed
    package, which contains copies of the two folders.
    """
    root = _current_checkout() or next(filter(_is_checkout, (PACKAGE_FOLDER, PACKAGE_FOLDER.parent)), None)
    if root is None:
        raise ConfigError(f"{PACKAGE_FOLDER} has no experiments/ folder; run in a checkout or set HARNESS_ROOT to one")
    return root


def output_root() -> Path:
    """Return the folder below which results are written: the checkout, or the working directory if it is in none."""
    return _current_checkout() or Path.cwd().resolve()


def _current_checkout() -> Path | None:
    """Return the checkout that HARNESS_ROOT names, or else the one that contains the working directory, if any."""
    named = os.environ.get("HARNESS_ROOT")
    if named:
        root = Path(named).resolve()
        if not _is_checkout(root):
            raise ConfigError(f"HARNESS_ROOT={named} contains no experiments/recipes; set it to a checkout")
        return root
    here = Path.cwd().resolve()
    return next((folder for folder in (here, *here.parents) if _is_checkout(folder)), None)


def _is_checkout(folder: Path) -> bool:
    return (folder / "experiments" / "recipes").is_dir()


def display_path(path: Path) -> str:
    """Return a path as a person would type it: relative if it lies below the working directory."""
    return _relative_path(path, os.getcwd())


@cache
def _relative_path(path: Path, folder: str) -> str:
    return str(path.relative_to(folder) if path.is_relative_to(folder) else path)
