"""Find folders that other users of this machine cannot change.

In a folder such as /tmp, another user can create any name that they can predict before we do. Our folders there end in
random letters, and are found again by their prefix, owner and mode.
"""

import os
import stat
from pathlib import Path

from harness.core.paths import nearest_existing_path


def list_private_folders(parent: Path, prefix: str) -> list[Path]:
    """Return the private folders in `parent` whose names begin with `prefix`, sorted by name."""
    return sorted(filter(is_private, parent.glob(f"{prefix}*")))


def is_private(folder: Path) -> bool:
    """Return whether a path is a folder that only this user can enter, and not a link to such a folder."""
    try:
        status = folder.lstat()
    except FileNotFoundError:  # another user may delete a folder that we have just listed
        return False
    return status.st_uid == os.getuid() and not status.st_mode & 0o077 and stat.S_ISDIR(status.st_mode)


def is_protected(folder: Path) -> bool:
    """Return whether only this user and root can create, fill or replace a folder, which need not exist yet."""
    # a link in a private folder may lead to a public one, and the other way round
    return _is_path_protected(folder.absolute()) and _is_path_protected(Path(os.path.realpath(folder)))


def _is_path_protected(folder: Path) -> bool:
    existing = nearest_existing_path(folder)
    for path in (*reversed(existing.parents), existing):
        if is_private(path):
            return True
        owners = {path.stat().st_uid, path.lstat().st_uid}  # the owner of a link can redirect it
        if owners - {os.getuid(), 0}:
            return False
        mode = path.stat().st_mode
        keeps_entry = path != existing and mode & stat.S_ISVTX  # in /tmp, others can add entries but not replace ours
        if mode & (stat.S_IWGRP | stat.S_IWOTH) and not keeps_entry:
            return False
    return True
