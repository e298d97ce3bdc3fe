"""Unpack the archives in which datasets are distributed, or read single files from a tar archive.

Archives are not trusted. An archive may contain only folders and regular files, and only inside the target folder. The
size of the unpacked data is limited, because a small archive could otherwise fill the disk. Links are rejected, because
a link could make a later file overwrite something outside the target folder.
"""

import bz2
import gzip
import hashlib
import io
import lzma
import os
import shutil
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from pathlib import Path, PurePosixPath
from typing import Any, BinaryIO, NamedTuple

from harness.core.errors import DataError
from harness.core.files import stale_temporary_files, temporary_path

# These errors mean that an archive is damaged. zipfile raises RuntimeError if a file in the archive is encrypted, or
# compressed by an unknown method. For a damaged archive, gzip raises an OSError, which may also come from the file
# system.
_DAMAGE_ERRORS = (tarfile.TarError, zipfile.BadZipFile, zlib.error, lzma.LZMAError, EOFError, RuntimeError)
_DECOMPRESSORS: dict[bytes, Callable[[Path], Any]] = {
    b"\x1f\x8b": gzip.GzipFile,
    b"BZh": bz2.BZ2File,
    b"\xfd7zXZ": lzma.LZMAFile,
}
_ZIPPED_KINDS = (0, 4, 8)  # file types that a zip archive may contain: unspecified, folder, and regular file
# the unpacked data may have at most MAX_EXPANSION_FACTOR times the size of the archive, plus SPARE_BYTES bytes
MAX_EXPANSION_FACTOR = 50
SPARE_BYTES = 100_000_000
_CHUNK_BYTES = 1 << 20
_destination: ContextVar[Path | None] = ContextVar("unpack_destination", default=None)


@contextmanager
def unpack_into(destination: Path) -> Iterator[None]:
    """Make `find_or_unpack` write below `destination` and not beside the archives, whose folder may be read-only."""
    token = _destination.set(destination)
    try:
        yield
    finally:
        _destination.reset(token)


def find_or_unpack(source: Path, folder: str, archive: str, where: str) -> Path:
    """Return the folder of a dataset, after unpacking it from an archive if necessary.

    The folder is `source`/`folder`, or `source` itself if its path ends in `folder`. If this folder does not exist, the
    file `archive` in `source` is unpacked. The result may be outside `source` (see `unpack_into`), so always use the
    returned path. The archive may contain `folder` or only its content. If nothing is found, DataError is raised, and
    `where` tells the user where to get the dataset.
    """
    if not source.is_dir():
        raise DataError(f"there is no folder {source} with the dataset; get it from {where}")
    target = source / folder
    if target.is_dir():
        return target
    parts = Path(folder).parts
    if source.resolve().parts[-len(parts) :] == parts:
        return source
    if (source / archive).is_file():
        return _unpack(source / archive, folder)
    raise DataError(f"{source} contains neither a folder {folder} nor {archive}; get it from {where}")


def _choose_destination(archive: Path) -> Path:
    """Return the folder into which an archive is unpacked; an archive that was replaced gets a new folder."""
    destination = _destination.get()
    if destination is None:
        return archive.parent
    status = archive.stat()
    identity = repr((str(archive.resolve()), status.st_size, status.st_mtime_ns))
    return destination / f"{archive.name}-{hashlib.sha256(identity.encode()).hexdigest()[:8]}"


def _unpack(archive: Path, folder: str) -> Path:
    """Unpack an archive unless this was done before, and return `folder`, which appears only once it is complete."""
    destination = _choose_destination(archive)
    target = destination / folder
    if target.is_dir():
        return target
    partial = temporary_path(destination / archive.name)
    try:
        # killed processes may have left many gigabytes of unpacked files
        for abandoned in stale_temporary_files(destination):
            shutil.rmtree(abandoned, ignore_errors=True)
        partial.mkdir(parents=True)
        _extract(archive, partial)
        inner = partial / folder
        target.parent.mkdir(parents=True, exist_ok=True)
        if not target.is_dir():  # another process may have unpacked the archive in the meantime
            content = inner if inner.is_dir() else partial
            content.rename(target)
    except (*_DAMAGE_ERRORS, OSError) as error:
        raise DataError(_failure_message(archive, destination, error)) from error
    finally:
        shutil.rmtree(partial, ignore_errors=True)  # after a successful rename, this folder no longer exists
    return target


def _extract(archive: Path, target: Path) -> None:
    limit = MAX_EXPANSION_FACTOR * archive.stat().st_size + SPARE_BYTES
    if archive.suffix == ".zip":
        _extract_zip(archive, target, limit)
        return
    with _open_decompressed(archive) as content, closing(_LimitedReader(content, limit)) as counted:
        with tarfile.TarFile(fileobj=counted) as tar:
            # Python's own filters are not used, because they accept links, and are missing in the Python of Debian 12.
            tar.extraction_filter = lambda member, _target: member
            # Each file is checked just before it is unpacked, because a compressed archive is read only once.
            tar.extractall(target, members=_safe_members(tar))  # noqa: S202
            counted.check_end()
        while counted.read(_CHUNK_BYTES):  # read the archive to its end, where gzip stores a checksum
            continue


def _extract_zip(archive: Path, target: Path, limit: int) -> None:
    """Unpack a zip archive; Python's zipfile module verifies the checksum and the stated size of every file."""
    with zipfile.ZipFile(archive) as zipped:
        if sum(member.file_size for member in zipped.infolist()) > limit:
            raise _too_large_error(limit)
        for member in zipped.infolist():
            if _escapes_folder(member.filename.replace("\\", "/")) or member.external_attr >> 28 not in _ZIPPED_KINDS:
                raise _RefusedError(
                    f"its member {member.filename!r} points outside the archive or is not a regular file"
                )
            zipped.extract(member, target)


class _RefusedError(tarfile.TarError):
    """Raised if unpacking an archive could overwrite other files or fill the disk."""


def _too_large_error(limit: int) -> _RefusedError:
    return _RefusedError(f"it unpacks to more than {limit / 1e6:.0f} MB, the limit for an archive of its size")


def _safe_members(tar: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    """Yield the members of an archive, after giving them safe permissions and the current user as owner.

    Raises _RefusedError for links, and for paths outside the target folder.
    """
    for member in tar:
        if _escapes_folder(member.name) or not (member.isreg() or member.isdir()) or member.issparse():
            raise _RefusedError(f"its member {member.name!r} points outside the archive or is not a regular file")
        member.mode = 0o755 if member.isdir() else 0o644
        member.uid = os.getuid()
        member.gid = os.getgid()
        member.uname = member.gname = ""
        yield member


def _escapes_folder(name: str) -> bool:
    path = PurePosixPath(name)
    return path.is_absolute() or ".." in path.parts


def _open_decompressed(archive: Path) -> BinaryIO:
    """Open an archive and decompress it while reading; the type of compression is recognised by the first bytes."""
    with archive.open("rb") as file:
        start = file.read(6)
    for mark, opened in _DECOMPRESSORS.items():
        if start.startswith(mark):
            return opened(archive)
    return archive.open("rb")


class _LimitedReader(io.RawIOBase):
    """An opened file from which only a limited number of bytes can be read.

    The limit also applies to the headers of an archive, because a header may claim to be 10 GB long.
    """

    def __init__(self, file: BinaryIO, limit: int) -> None:
        self._file = file
        self._limit = limit
        self._last = b""

    def read(self, size: int = -1) -> bytes:
        if not 0 <= size <= self._limit:
            size = self._limit + 1
        self._last = self._file.read(size)
        if self._file.tell() > self._limit:
            raise _too_large_error(self._limit)
        return self._last

    def check_end(self) -> None:
        """Raise ReadError if the archive is cut off: its last header must be a block of zeros.

        tarfile itself does not notice a cut-off archive, because it takes a missing or broken header for the end.
        """
        if len(self._last) != tarfile.BLOCKSIZE or any(self._last):
            raise tarfile.ReadError("a header is broken or missing")

    def seek(self, place: int, whence: int = os.SEEK_SET) -> int:
        return self._file.seek(place, whence)

    def tell(self) -> int:
        return self._file.tell()


def _failure_message(archive: Path, destination: Path, error: Exception) -> str:
    if isinstance(error, _RefusedError):
        return f"{archive} is refused: {error}; get the original archive from its owner"
    if isinstance(error, OSError) and error.errno is not None:
        remedy = "free some space, or set HARNESS_DATA to another folder"
        return f"{archive} cannot be unpacked into {destination} ({error}); {remedy}"
    return f"{archive} is damaged or incomplete ({type(error).__name__}: {error}); download it again"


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
        raise DataError(f"{archive} cannot be read ({error}); download it again") from error
    if not whole:
        raise DataError(
            f"{archive} is damaged or incomplete: there is no file header at byte {tar.offset}; download it again"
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
            raise DataError(f"{self.path} ends within {member.name}; download it again")
        return content
