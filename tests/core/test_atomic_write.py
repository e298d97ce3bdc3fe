"""Test that files are written atomically: completely or not at all."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import BinaryIO
from unittest.mock import Mock

import pytest

from harness.core.files import (
    DAY_SECONDS,
    pid_namespace_id,
    stale_temporary_files,
    write_atomically,
    write_durably,
    write_json,
    write_user_file,
)


def _names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def test_files_are_written_completely(tmp_path: Path) -> None:
    """Check that each writing function creates the folder and the complete file."""
    path = tmp_path / "new" / "file"
    write_atomically(path, b"whole")
    assert path.read_bytes() == b"whole"
    write_durably(path, lambda file: file.write(b"durable"))
    assert path.read_bytes() == b"durable"
    write_json(path, {"b": 0.1 + 0.2, "a": [None, True]})
    assert json.loads(path.read_text()) == {"a": [None, True], "b": 0.1 + 0.2}
    assert _names(path.parent) == ["file"]


def test_a_failed_write_keeps_the_old_file(tmp_path: Path) -> None:
    """Check that a failed write keeps the old file and leaves no temporary file."""
    path = tmp_path / "file"
    write_durably(path, lambda file: file.write(b"old"))

    def half(file: BinaryIO) -> None:
        file.write(b"ne")
        raise OSError("disk full")

    with pytest.raises(OSError, match="disk full"):
        write_durably(path, half)
    with pytest.raises(TypeError):
        write_json(path, {"a": object()})
    assert _names(tmp_path) == ["file"]
    assert path.read_bytes() == b"old"


def test_readers_see_only_complete_files(tmp_path: Path) -> None:
    """Check that readers see the old content until the new content is complete."""
    path = tmp_path / "file"
    write_atomically(path, b"old")
    seen = []

    def write(file: BinaryIO) -> None:
        file.write(b"new")
        file.flush()
        seen.append(path.read_bytes())

    write_durably(path, write)
    assert (seen, path.read_bytes()) == ([b"old"], b"new")


STOPS = """
import sys
from pathlib import Path
from harness.core.files import write_durably

def half(file):
    file.write(b"ha")
    print("half", flush=True)
    sys.stdin.read()

write_durably(Path(sys.argv[1]), half)
"""


def test_temporary_files_of_killed_processes_are_found(tmp_path: Path) -> None:
    """Check that temporary files of killed processes are found, but no temporary files of running processes."""
    command = [sys.executable, "-c", STOPS, str(tmp_path / "encoder")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        assert writer.stdout is not None
        assert writer.stdout.readline() == b"half\n"
        assert _names(tmp_path) == [f".encoder.{pid_namespace_id()}.{writer.pid}"]
        assert list(stale_temporary_files(tmp_path)) == []
        writer.send_signal(signal.SIGKILL)
    assert [path.name for path in stale_temporary_files(tmp_path)] == _names(tmp_path)


def test_temporary_files_of_other_users_are_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that another user's temporary file is kept if /proc hides the process and a signal to it is refused."""
    (tmp_path / f".encoder.{pid_namespace_id()}.{os.getpid()}").touch()
    monkeypatch.setattr(Path, "exists", lambda _: False)
    monkeypatch.setattr(os, "kill", Mock(side_effect=PermissionError))
    assert list(stale_temporary_files(tmp_path)) == []


def test_temporary_files_of_other_machines_are_kept_for_a_day(tmp_path: Path) -> None:
    """Check that temporary files of other machines are kept for a day, since their processes are not visible here."""
    path = tmp_path / ".encoder.elsewhere.example.1"
    path.touch()
    (tmp_path / ".of-somebody-else").touch()
    assert list(stale_temporary_files(tmp_path)) == []
    os.utime(path, (time.time(), time.time() - DAY_SECONDS - 60))
    assert list(stale_temporary_files(tmp_path)) == [path]


def test_a_users_file_is_on_the_disk_before_it_replaces_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a power failure cannot leave an empty export in the place of an earlier one."""
    path, synced = tmp_path / "encoder.pth", list[tuple[int, bytes]]()
    path.write_bytes(b"old")
    monkeypatch.setattr(os, "fsync", lambda file: synced.append((os.fstat(file).st_ino, path.read_bytes())))
    write_user_file(path, b"new", "")
    assert synced == [(path.stat().st_ino, b"old"), (tmp_path.stat().st_ino, b"new")]
