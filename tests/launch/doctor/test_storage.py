"""Test how `harness doctor` checks storage: it creates real files and removes them."""

from __future__ import annotations

import errno
import json
import shutil
import time
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.launch.doctor import storage
from harness.launch.doctor.storage import check_local_folder, check_probed_folder, open_folder_probe, reply_path


def test_a_working_folder(tmp_path: Path) -> None:
    """Check that a usable or missing folder is reported with its response time, and that no file is left behind."""
    found = check_local_folder("HARNESS_HOME", tmp_path)
    assert (found.name, found.state) == ("HARNESS_HOME", "ok")
    assert found.found.startswith(f"{tmp_path}: ")
    later = check_local_folder("HARNESS_HOME", tmp_path / "not" / "yet")
    assert (later.state, "(will be created)" in later.found) == ("ok", True)
    assert list(tmp_path.iterdir()) == []


def test_a_folder_without_write_access(tmp_path: Path) -> None:
    """Check that a folder in which not even root can write is reported as a failure, and so is a path below a file."""
    kernel = check_local_folder("HARNESS_HOME", Path("/sys/kernel"))
    assert (kernel.state, kernel.remedy.startswith("set HARNESS_HOME to another folder")) == ("fail", True)
    assert kernel.found.startswith("/sys/kernel cannot be written (")
    (tmp_path / "file").write_text("")
    assert check_local_folder("HARNESS_DATA", tmp_path / "file" / "data").state == "fail"


def test_storage_that_is_not_shared_is_reported(tmp_path: Path) -> None:
    """Check that a node without the shared folder is reported, because the test file is missing or different there."""
    (tmp_path / "driver").mkdir()
    with open_folder_probe("HARNESS_HOME", tmp_path / "driver") as place:
        other = check_probed_folder(replace(place, path=tmp_path / "node"), "node")
        assert (other.state, "is not shared" in other.found) == ("fail", True)
        assert check_probed_folder(replace(place, token="another"), "node").state == "fail"
        assert not reply_path(place, "node").exists()


def test_only_one_visitor_creates_the_common_file(tmp_path: Path) -> None:
    """Check that each node can write its own file, but only one can create the file that all of them try to create."""
    with open_folder_probe("HARNESS_HOME", tmp_path) as place:
        assert [check_probed_folder(place, name).state for name in ("one", "two")] == ["ok", "ok"]
        told = [json.loads(reply_path(place, name).read_text()) for name in ("one", "two")]
    assert [one["first"] for one in told] == [True, False]
    assert {one["token"] for one in told} == {place.token}
    assert list(tmp_path.iterdir()) == []


def test_slow_storage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that `harness doctor` warns of storage on which fsync is slow."""
    real = storage.os.fsync

    def slow(number: int) -> None:
        time.sleep(0.05)
        real(number)

    monkeypatch.setattr(storage.os, "fsync", slow)
    monkeypatch.setattr(storage, "SLOW_WRITE_S", 0.09)
    found = check_local_folder("HARNESS_HOME", tmp_path)
    assert (found.state, "delays leases" in found.found) == ("warn", True)


@pytest.mark.parametrize(("ahead", "said"), [(-90.0, "90 s behind"), (7.0, "7 s ahead")])
def test_a_difference_between_clocks(ahead: float, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that `harness doctor` warns if the clocks of the storage server and of the node differ.

    The records of runs contain times from the clock of the node.
    """
    monkeypatch.setattr(storage, "storage_time", lambda _: time.time() + ahead)
    found = check_local_folder("HARNESS_HOME", tmp_path)
    assert (found.state, said in found.found, "NTP" in found.remedy) == ("warn", True, True)


def test_storage_without_exclusive_creation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that storage on which O_EXCL does not work is a failure, since two sweeps could train the same run."""
    real, excl = storage.os.open, storage.os.O_EXCL
    monkeypatch.setattr(storage.os, "open", lambda path, flags, *mode, **at: real(path, flags & ~excl, *mode, **at))
    found = check_local_folder("HARNESS_HOME", tmp_path)
    assert (found.state, "created twice" in found.found) == ("fail", True)


@pytest.mark.parametrize("fault", ["no links", "links replace", "folders replace"])
def test_storage_that_gives_a_run_to_two_processes(fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that storage that lets two processes work on the same run is refused for runs, but not for datasets."""
    if fault == "folders replace":
        monkeypatch.setattr(Path, "rename", lambda path, target: shutil.rmtree(target))
        said = "a renamed folder can replace an existing folder"
    else:
        error = PermissionError(errno.EPERM, "Operation not permitted") if fault == "no links" else None
        monkeypatch.setattr(storage.os, "link", Mock(side_effect=error))
        said = "files cannot have a second name (Operation not permitted)" if error else "a new link can replace"
    found = check_local_folder("HARNESS_HOME", tmp_path)
    assert (found.state, said in found.found, "POSIX" in found.remedy) == ("fail", True, True)
    assert check_local_folder("HARNESS_DATA", tmp_path).state == "ok"
