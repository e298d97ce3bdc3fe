"""Check that untrusted archives cannot write outside their folder or fill the disk."""

import gzip
import io
import stat
import tarfile
import zipfile
from pathlib import Path

import pytest

from harness.core.errors import DataError
from harness.data.raw_files import archives
from harness.data.raw_files.archives import find_or_unpack
from tests.support.messages import raises_naming


def member(name: str, kind: bytes = tarfile.REGTYPE, link: str = "", **facts: int) -> tarfile.TarInfo:
    made = tarfile.TarInfo(name)
    made.type, made.linkname = kind, link
    for fact, value in facts.items():
        setattr(made, fact, value)
    return made


def refused(source: Path, name: str, reason: str) -> None:
    before = {path.relative_to(source.parent) for path in source.parent.rglob("*")}
    with raises_naming(DataError, name, reason) as raised:
        find_or_unpack(source, "set", name, "the owner's page")
    assert isinstance(raised.value.__cause__, archives._RefusedError)
    assert {path.relative_to(source.parent) for path in source.parent.rglob("*")} == before


@pytest.fixture
def source(tmp_path: Path) -> Path:
    folder = tmp_path / "source"
    folder.mkdir()
    return folder


@pytest.mark.parametrize("suffix", ["tar", "tar.gz"])
@pytest.mark.parametrize(
    "hostile",
    [
        member("../outside"),
        member("set/../../outside"),
        member("/tmp/harness-outside"),
        member("set/..", tarfile.DIRTYPE),
        member("set/link", tarfile.SYMTYPE, "/etc"),
        member("set/link", tarfile.SYMTYPE, "../../.."),
        member("set/link", tarfile.SYMTYPE, "list.txt"),
        member("set/link", tarfile.LNKTYPE, "/etc/passwd"),
        member("set/link", tarfile.LNKTYPE, "set/list.txt"),
        member("set/null", tarfile.CHRTYPE, devmajor=1, devminor=3),
        member("set/disk", tarfile.BLKTYPE, devmajor=8),
        member("set/pipe", tarfile.FIFOTYPE),
    ],
    ids=lambda one: f"{one.type.decode()} {one.name} {one.linkname}".strip(),
)
def test_tar_archives_may_only_contain_plain_files(hostile: tarfile.TarInfo, suffix: str, source: Path) -> None:
    name = f"set.{suffix}"
    with tarfile.open(source / name, "w:gz" if suffix.endswith("gz") else "w") as tar:
        tar.addfile(member("set/list.txt"))
        tar.addfile(hostile)
    refused(source, name, repr(hostile.name))
    assert not Path("/tmp/harness-outside").exists()


@pytest.mark.parametrize(
    "name", ["../outside", "set/../../outside", "/tmp/harness-outside", "set\\..\\..\\outside", "link"]
)
def test_zip_archives_may_only_contain_plain_files(name: str, source: Path) -> None:
    with zipfile.ZipFile(source / "set.zip", "w") as zipped:
        info = zipfile.ZipInfo("x")
        info.filename = name  # ZipInfo's constructor would normalise the name
        if name == "link":
            info.external_attr = (stat.S_IFLNK | 0o777) << 16
        zipped.writestr(info, "/etc/passwd")
    refused(source, "set.zip", repr(name))


@pytest.fixture
def little_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archives, "SPARE_BYTES", 100_000)


@pytest.mark.usefixtures("little_room")
def test_archives_that_unpack_to_too_much_are_refused(source: Path) -> None:
    zeros = io.BytesIO(bytes(20_000_000))
    with tarfile.open(source / "set.tar.gz", "w:gz") as tar:
        tar.addfile(member("set/zeros", size=20_000_000), zeros)
    refused(source, "set.tar.gz", "MB")
    header = member("set/header", tarfile.XHDTYPE, size=20_000_000).tobuf()
    (source / "set.tar.gz").write_bytes(gzip.compress(header + bytes(20_000_000)))
    refused(source, "set.tar.gz", "MB")
    names = b"".join(member("set/x").tobuf() for _ in range(2000))
    (source / "set.tar.gz").write_bytes(gzip.compress(names))
    refused(source, "set.tar.gz", "MB")
    with zipfile.ZipFile(source / "set.zip", "w", zipfile.ZIP_DEFLATED) as zipped:
        zipped.writestr("set/zeros", bytes(20_000_000))
    refused(source, "set.zip", "MB")


def test_sparse_files_are_refused(source: Path) -> None:
    """Check that sparse files are refused, which could claim a terabyte without taking space in the archive."""
    sparse = member("set/holes", tarfile.GNUTYPE_SPARSE).tobuf(tarfile.GNU_FORMAT)
    block = bytearray(sparse)
    block[483:495] = b"%011o\0" % (1 << 32)
    block[148:156] = b"        "
    block[148:156] = b"%06o\0 " % sum(block)
    (source / "set.tar").write_bytes(bytes(block) + bytes(1024))
    refused(source, "set.tar", "set/holes")


def test_file_modes_and_owners_are_ignored(source: Path) -> None:
    with tarfile.open(source / "set.tar", "w") as tar:
        tar.addfile(member("set", tarfile.DIRTYPE, mode=0o7777))
        tar.addfile(member("set/tool", mode=0o7777, uid=12345, gid=12345))
    folder = find_or_unpack(source, "set", "set.tar", "the owner's page")
    mode = (folder / "tool").stat().st_mode
    assert not mode & (stat.S_ISUID | stat.S_ISGID | stat.S_IWGRP | stat.S_IWOTH)
    assert (folder / "tool").stat().st_uid == source.stat().st_uid
