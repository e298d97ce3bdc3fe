"""Replace the files of a publication together, so that a card never stands beside files that it does not describe."""

from __future__ import annotations

import ctypes
import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.core.atomic_write import fsync_folder, stale_temporary_files, temporary_path
from harness.core.errors import ConfigError

CARD_FILE = "README.md"
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2  # arguments of Linux's renameat2


@contextmanager
def stage_publication(out: Path, optional_files: Collection[str]) -> Iterator[Path]:
    """Yield an empty folder for the files of a publication, and put them into `out` once all are written.

    The whole folder is replaced in one step, so a process that is killed leaves the old or the new publication. Where
    that is impossible, the old card is removed first and the new one is added last. Other files in `out` are kept.

    Args:
        out: the folder that the user has named.
        optional_files: files that only some publications have; those of an earlier publication are removed.

    """
    folder = out.resolve()
    try:
        as_a_whole = _can_be_replaced(folder)
        name = (folder.parent if as_a_whole else folder) / f"{folder.name}.publishing"
        for left in stale_temporary_files(name.parent):
            if left.name.startswith(f".{name.name}."):
                shutil.rmtree(left, ignore_errors=True)
        staged = temporary_path(name)
        staged.mkdir(parents=True)
        try:
            yield staged
            new_files = sorted(path.name for path in staged.iterdir())
            for file in new_files:
                with (staged / file).open("rb") as written:
                    os.fsync(written.fileno())
            if not (as_a_whole and _replace_folder(staged, folder, {*new_files, *optional_files})):
                for file in (CARD_FILE, *optional_files):
                    (folder / file).unlink(missing_ok=True)
                for file in sorted(new_files, key=lambda file: file == CARD_FILE):
                    fsync_folder(folder)  # after a power failure too, no step may overtake an earlier one
                    (staged / file).replace(folder / file)
        finally:
            shutil.rmtree(staged, ignore_errors=True)
    except OSError as error:
        raise ConfigError(f"{out} cannot be written ({error.strerror})", "name another folder with --out") from None


def _can_be_replaced(folder: Path) -> bool:
    """Return whether another folder may take the place of this one; not if it has subfolders such as `.git`."""
    if not folder.exists():
        return True
    movable = folder != Path.cwd() and not folder.is_mount() and os.access(folder.parent, os.W_OK)
    return movable and not any(path.is_dir() for path in folder.iterdir())


def _replace_folder(staged: Path, folder: Path, replaced_files: Collection[str]) -> bool:
    """Put `staged` in the place of `folder` in one step; return False if the system cannot, as on NFS or macOS."""
    if not folder.exists():
        fsync_folder(staged)
        staged.rename(folder)
        return True
    try:
        rename = ctypes.CDLL(None).renameat2
        for path in folder.iterdir():
            if path.name not in replaced_files:
                os.link(path, staged / path.name, follow_symlinks=False)
        shutil.copymode(folder, staged)
    except (AttributeError, OSError):
        return False
    fsync_folder(staged)
    return bool(rename(_AT_FDCWD, bytes(staged), _AT_FDCWD, bytes(folder), _RENAME_EXCHANGE) == 0)
