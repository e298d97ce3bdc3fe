"""Tell a folder that this user has created or accepted from one that came with a download.

An archive can bring any file with any content, and its files belong to whoever unpacks it. But it cannot choose a
file's inode or its time of change (ctime). A trusted folder's home therefore has an empty file, and a second one that
states these two numbers of the first. A copy loses the trust, and nothing is kept in the user's own home directory.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from harness.core.atomic_write import write_durably

HOME_NAME = ".harness"
STAMP_FILE, PROOF_FILE = ".trusted", ".trusted-proof"


def is_trusted(folder: Path) -> bool:
    """Return whether `record_trust` was called for this very folder, and not for one of which it is a copy."""
    home = folder / HOME_NAME
    if not ((home / STAMP_FILE).is_file() and (home / PROOF_FILE).is_file() and is_owned(home)):
        return False
    expected = _describe_stamp(folder)
    with (home / PROOF_FILE).open("rb") as proof:
        return proof.read(len(expected) + 1) == expected


def record_trust(folder: Path) -> None:
    """Create the folder's home if necessary, and leave the proof in it; several processes may do so at once."""
    home = folder / HOME_NAME
    home.mkdir(exist_ok=True)
    with suppress(FileExistsError):
        (home / STAMP_FILE).touch(exist_ok=False)
    write_durably(home / PROOF_FILE, lambda file: file.write(_describe_stamp(folder)))


def has_unused_home(folder: Path) -> bool:
    """Return whether the folder has no home, or one of this user with at most the files of `record_trust`."""
    home = folder / HOME_NAME
    if not os.path.lexists(home):
        return True
    # a link could lead to any empty folder of the user
    return not home.is_symlink() and is_owned(home) and all(STAMP_FILE in name for name in os.listdir(home))


def is_owned(path: Path) -> bool:
    """Return whether a path belongs to this user, or to root, as a container's volumes do."""
    return path.stat().st_uid in (os.geteuid(), 0)


def _describe_stamp(folder: Path) -> bytes:
    stamp = (folder / HOME_NAME / STAMP_FILE).lstat()
    # without the folder's own inode, a link to a trusted home would make any checkout trusted
    return f"{folder.stat().st_ino} {stamp.st_ino} {stamp.st_ctime_ns}\n".encode()
