"""Read single files from an uncompressed tar archive without unpacking it."""

from __future__ import annotations

import os
import tarfile
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from harness.core.errors import DataError


class TarMember(NamedTuple):
    """A file in an archive: its name without folders, and the position and number of its bytes in the archive."""

    name: str
    start: int
    size: int


def list_members(archive: Path, start: int = 0) -> list[TarMember]:
    """List the files of an archive, or of an archive inside it that begins at byte `start`."""
    try:
        with archive.open("rb") as file:
            file.seek(start)
            with tarfile.TarFile(fileobj=file) as tar:
                members = [
                    TarMember(PurePosixPath(info.name).name, info.offset_data, info.size)
                    for info in tar
                    if info.isreg()
                ]
                # tarfile takes a broken header for the end of the archive, but at the real end there are only zeros
                file.seek(tar.offset)
                whole = file.read(tarfile.BLOCKSIZE) == bytes(tarfile.BLOCKSIZE)
    except (tarfile.TarError, OSError) as error:
        raise DataError(f"{archive} cannot be read ({error}); fetch it again") from error
    if not whole:
        raise DataError(
            f"{archive} is damaged or incomplete: there is no file header at byte {tar.offset}; fetch it again"
        )
    return members


class TarReader:
    """An archive that several threads can read at the same time."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = path.open("rb")

    def read(self, member: TarMember) -> bytes:
        """Return the bytes of a file in the archive."""
        content = os.pread(self._file.fileno(), member.size, member.start)
        if len(content) != member.size:
            raise DataError(f"{self.path} ends within {member.name}; fetch it again")
        return content
