"""Check which errors of a read are retried, and that files are written completely or not at all."""

import errno
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.core import files
from harness.core.files import (
    DAY_SECONDS,
    open_durably,
    pid_namespace_id,
    retry_read,
    stale_temporary_files,
    write_durably,
    write_json,
    write_user_file,
)


def test_a_process_waits_once_for_each_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a report on a thousand runs does not wait for each, and that the error names the file."""
    pauses: list[float] = []
    clock = Mock(sleep=pauses.append)
    monkeypatch.setattr(files, "time", clock)
    monkeypatch.setattr(files, "RETRY_PAUSES_S", (1, 2))
    monkeypatch.setattr(files._pauses, "allowed_from", 0.0)
    for now, expected in ((0, [1, 2]), (10, [1, 2]), (100, [1, 2, 1, 2])):
        clock.monotonic.return_value = now
        with pytest.raises(OSError, match="Stale: 'record'"):
            retry_read(Mock(side_effect=OSError(errno.ESTALE, "Stale")), "record")
        assert pauses == expected


@pytest.mark.parametrize("error", [ValueError("damaged"), OSError("truncated"), OSError(errno.ENOENT, "missing")])
def test_a_damaged_or_missing_file_is_read_once(error: Exception) -> None:
    """Check this while the caller handles a failure of another read, which Python links to the new error."""
    read = Mock(side_effect=error)
    try:
        raise OSError(errno.EIO, "unrelated")
    except OSError:
        with pytest.raises(type(error)) as raised:
            retry_read(read, "file")
    assert (raised.value, read.call_count) == (error, 1)


def _names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def test_a_failed_write_keeps_the_old_file_and_leaves_no_other(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_durably(path, b"old")

    def write_half() -> None:
        with open_durably(path) as file:
            file.write(b"ne")
            raise OSError("disk full")

    with pytest.raises(OSError, match="disk full"):
        write_half()
    with pytest.raises(TypeError):
        write_json(path, {"a": object()})
    assert _names(tmp_path) == ["file"]
    assert path.read_bytes() == b"old"


STOPS = """
import sys
from pathlib import Path
from harness.core.files import open_durably

with open_durably(Path(sys.argv[1])) as file:
    file.write(b"ha")
    print("half", flush=True)
    sys.stdin.read()
"""


def test_temporary_files_of_killed_processes_are_found(tmp_path: Path) -> None:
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
    path = tmp_path / "encoder.pth"
    synced = list[tuple[int, bytes]]()
    path.write_bytes(b"old")
    monkeypatch.setattr(os, "fsync", lambda file: synced.append((os.fstat(file).st_ino, path.read_bytes())))
    write_user_file(path, b"new", "")
    assert synced == [(path.stat().st_ino, b"old"), (tmp_path.stat().st_ino, b"new")]
