"""Test the checks of memory and shared memory."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from harness.launch.doctor import memory as subject
from harness.launch.doctor.memory import check_memory, check_shared_memory


def test_shared_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the reported size of shared memory, and the warning if it is too small for NCCL and Ray."""
    room = os.statvfs("/dev/shm")
    monkeypatch.setattr(subject, "MIN_SHARED_MEMORY_BYTES", 1)
    assert f"of {room.f_blocks * room.f_frsize / 1e9:.1f} GB free at /dev/shm" in check_shared_memory().found
    assert check_shared_memory().state == "ok"
    monkeypatch.setattr(subject, "MIN_SHARED_MEMORY_BYTES", room.f_blocks * room.f_frsize + 1)
    found = check_shared_memory()
    assert (found.state, "NCCL and Ray" in found.found, "--shm-size" in found.remedy) == ("warn", True, True)
    monkeypatch.setattr(subject, "SHARED_MEMORY_PATH", tmp_path / "nothing")
    assert "cannot be checked (No such file or directory)" in check_shared_memory().found


def test_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the reported free memory is plausible, and that too little free memory gives a warning."""
    monkeypatch.setattr(subject, "MIN_MEMORY_BYTES", 1)
    free = float(check_memory().found.split()[0])
    assert 0 < free <= os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9 + 0.1
    assert check_memory().state == "ok"
    monkeypatch.setattr(subject, "MIN_MEMORY_BYTES", 10**15)
    assert check_memory().state == "warn"


def test_the_memory_limit_of_a_container(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the free memory of a container is its limit minus the memory in use.

    The file cache does not count as memory in use. The limit `max` means that there is no limit.
    """
    monkeypatch.setattr(subject, "CGROUP_ROOT", tmp_path)
    own = tmp_path / Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    own.mkdir(parents=True, exist_ok=True)
    (own / "memory.max").write_text("max\n")
    assert not check_memory().found.startswith("0.1 GB")
    (own / "memory.max").write_text("1000000000\n")
    (own / "memory.current").write_text("950000000\n")
    (own / "memory.stat").write_text("anon 900000000\ninactive_file 50000000\n")
    assert (check_memory().state, check_memory().found) == ("warn", "0.1 GB of memory free; Ray and two runs need 4 GB")
