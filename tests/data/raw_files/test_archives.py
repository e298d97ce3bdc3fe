"""Test finding and unpacking the archives in which datasets are distributed."""

import errno
import io
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

import numpy as np
import pytest

from harness.core.errors import DataError
from harness.core.files import pid_namespace_id
from harness.data.raw_files import archives
from harness.data.raw_files.archives import find_or_unpack
from tests.support.messages import mentions, raises_naming

pytestmark = pytest.mark.slow
WHERE = "the owner's page"
NOISE = np.random.default_rng(0).integers(0, 256, 5000, dtype=np.uint8).tobytes()
CONTENT = {"set/a/one.jpg": NOISE, "set/a/two.jpg": NOISE[:700], "set/list.txt": b"one\n"}


def _pack(path: Path, content: dict[str, bytes]) -> Path:
    if path.suffix == ".zip":
        with zipfile.ZipFile(path, "w") as zipped:
            for name, data in content.items():
                zipped.writestr(name, data)
        return path
    with tarfile.open(path, "w" if path.suffix == ".tar" else "w:gz") as tar:
        for name, data in content.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    return path


def _is_called_damaged(archive: Path, *names: str) -> bool:
    """Expect an error; return whether it is the one for damage, which alone gives the type of its cause."""
    with raises_naming(DataError, archive, *names) as raised:
        find_or_unpack(archive.parent, "set", archive.name, WHERE)
    return mentions(raised.value, type(raised.value.__cause__).__name__)


def _content(root: Path) -> dict[str, bytes]:
    return {path.relative_to(root.parent).as_posix(): path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.mark.parametrize("name", ["set.tar", "set.tar.gz", "set.tgz", "set.zip"])
def test_an_archive_is_unpacked_once(name: str, tmp_path: Path) -> None:
    archive = _pack(tmp_path / name, CONTENT)
    folder = find_or_unpack(tmp_path, "set", name, WHERE)
    assert folder == tmp_path / "set"
    assert _content(folder) == CONTENT
    archive.unlink()
    assert find_or_unpack(tmp_path, "set", name, WHERE) == folder
    assert {path.name for path in tmp_path.iterdir()} == {"set"}


def test_files_of_a_killed_process_are_removed(tmp_path: Path) -> None:
    """Check that the incomplete files of a killed process are deleted, because they could fill the disk."""
    with subprocess.Popen(["true"]) as killed:
        pass
    abandoned = tmp_path / f".set.tar.{pid_namespace_id()}.{killed.pid}"
    (abandoned / "set").mkdir(parents=True)
    _pack(tmp_path / "set.tar", CONTENT)
    find_or_unpack(tmp_path, "set", "set.tar", WHERE)
    assert {path.name for path in tmp_path.iterdir()} == {"set.tar", "set"}


def test_an_archive_without_a_top_level_folder_gets_one(tmp_path: Path) -> None:
    _pack(tmp_path / "Lists.zip", {"Training_01.txt": b"a\n", "Testing_01.txt": b"b\n"})
    folder = find_or_unpack(tmp_path, "Lists", "Lists.zip", WHERE)
    assert _content(folder) == {"Lists/Training_01.txt": b"a\n", "Lists/Testing_01.txt": b"b\n"}


def test_a_nested_folder_is_found_in_its_archive_or_named_directly(tmp_path: Path) -> None:
    _pack(tmp_path / "voc.tar", {"VOCdevkit/VOC2007/a.txt": b"a"})
    folder = find_or_unpack(tmp_path, "VOCdevkit/VOC2007", "voc.tar", WHERE)
    assert (folder / "a.txt").read_bytes() == b"a"
    assert find_or_unpack(folder, "VOCdevkit/VOC2007", "voc.tar", WHERE) == folder


def test_a_missing_dataset_is_named(tmp_path: Path) -> None:
    with raises_naming(DataError, tmp_path, "set.tar", WHERE):
        find_or_unpack(tmp_path, "set", "set.tar", WHERE)
    with raises_naming(DataError, tmp_path / "nowhere", WHERE):
        find_or_unpack(tmp_path / "nowhere", "set", "set.tar", WHERE)


@pytest.mark.parametrize("name", ["set.tar", "set.tar.gz", "set.zip"])
def test_truncated_archives_are_refused(name: str, tmp_path: Path) -> None:
    """Check that every truncated archive is refused; Python's tarfile accepts some truncated archives."""
    whole = _pack(tmp_path / name, CONTENT).read_bytes()
    # A tar file is complete after an end mark of 512 zeros. Further zeros only fill its last block of 10,240 bytes.
    size = tarfile_end(tmp_path / name) if name == "set.tar" else len(whole) - 1
    for end in {*range(0, size, 97), *range(0, size, 512), size - 1}:
        (tmp_path / name).write_bytes(whole[:end])
        assert _is_called_damaged(tmp_path / name)
        assert [path.name for path in tmp_path.iterdir()] == [name]


def tarfile_end(path: Path) -> int:
    """Return the offset in a tar file at which its first end mark of 512 zeros ends."""
    with tarfile.open(path) as tar:
        last = tar.getmembers()[-1]
        return last.offset_data + -(-last.size // 512) * 512 + 512


@pytest.mark.parametrize("name", ["set.tar", "set.tar.gz", "set.zip"])
def test_a_damaged_archive_is_named(name: str, tmp_path: Path) -> None:
    data = bytearray(_pack(tmp_path / name, CONTENT).read_bytes())
    place = 100 if name == "set.tar" else len(data) // 2
    data[place : place + 40] = bytes(40)
    (tmp_path / name).write_bytes(data)
    assert _is_called_damaged(tmp_path / name)


@pytest.mark.parametrize("code", [errno.EROFS, errno.EACCES, errno.ENOSPC])
def test_a_full_disk_is_not_reported_as_a_damaged_archive(
    code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a full or read-only disk is not reported as a damaged archive, which the user would download again."""
    _pack(tmp_path / "set.tar", CONTENT)

    def refuse(_archive: Path, _target: Path) -> None:
        raise OSError(code, "the disk says no")

    monkeypatch.setattr(archives, "_extract", refuse)
    assert not _is_called_damaged(tmp_path / "set.tar", "the disk says no")
    assert [path.name for path in tmp_path.iterdir()] == ["set.tar"]


def test_an_incomplete_folder_is_unpacked_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _pack(tmp_path / "set.tar", CONTENT)
    with monkeypatch.context() as killed:
        killed.setattr(Path, "rename", lambda *_: (_ for _ in ()).throw(KeyboardInterrupt))
        killed.setattr(shutil, "rmtree", lambda *_, **__: None)
        with pytest.raises(KeyboardInterrupt):
            find_or_unpack(tmp_path, "set", "set.tar", WHERE)
    assert not (tmp_path / "set").exists()
    monkeypatch.setattr(archives.os, "getpid", lambda: 0)  # pretend that this is another process
    assert _content(find_or_unpack(tmp_path, "set", "set.tar", WHERE)) == CONTENT
