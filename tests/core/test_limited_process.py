"""Test functions that run in a child process with limited memory: their results, output and errors."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from harness.core.errors import DataError, UserError
from harness.core.limited_process import BASE_LIMIT_BYTES, BYTES_PER_FILE_BYTE, memory_limit_for, run_with_memory_limit
from harness.core.processes import process_exists
from tests.support import CHECKOUT, python_path
from tests.support.processes import Child

ROOM_HERE = 200_000_000


def allocate(count: int) -> int:
    print("here")
    return len(bytearray(count))


def refuse() -> None:
    raise DataError("a.jpg is broken", "fetch it again")


def divide(number: int) -> float:
    return number / 0


def wait_for_ever(told: Path) -> None:
    told.write_text(str(os.getpid()))
    signal.pause()


def test_results_prints_and_errors_get_through(capfd: pytest.CaptureFixture[str]) -> None:
    """Check that results, output, errors and tracebacks of a child process reach the process that started it."""
    assert run_with_memory_limit(allocate, 1000, limit_bytes=ROOM_HERE, files="x") == 1000
    assert capfd.readouterr().out == "here\n"
    with pytest.raises(DataError, match=r"a\.jpg is broken; fetch it again"):
        run_with_memory_limit(refuse, limit_bytes=ROOM_HERE, files="x")
    with pytest.raises(ZeroDivisionError) as caught:
        run_with_memory_limit(divide, 1, limit_bytes=ROOM_HERE, files="x")
    assert "return number / 0" in caught.value.__notes__[0]


def test_memory_ends_at_the_limit() -> None:
    """Check that a child process that crashes or exceeds its memory limit gives a one-sentence error.

    The memory of imported modules does not count towards the limit.
    """
    with pytest.raises(UserError, match=r"^x\.mat cannot be read within 200 MB of memory, the limit for it; get the"):
        run_with_memory_limit(allocate, 2 * ROOM_HERE, limit_bytes=ROOM_HERE, files="x.mat")
    with pytest.raises(UserError, match=r"^x\.mat cannot be read within .* \(exit code -6\); get the original again"):
        run_with_memory_limit(os.abort, limit_bytes=ROOM_HERE, files="x.mat")
    assert run_with_memory_limit(allocate, 1000, limit_bytes=5_000_000, files="x", preload="scipy.io") == 1000


def test_the_limit_grows_with_the_file(tmp_path: Path) -> None:
    """Check that the memory limit grows with the size of all files of a TensorFlow checkpoint, not only of one."""
    for name, size in (("a.index", 10), ("a.data-00000-of-00001", 1000), ("b.pth", 5)):
        (tmp_path / name).write_bytes(bytes(size))
    assert (
        memory_limit_for(tmp_path / "a")
        == memory_limit_for(tmp_path / "a.index")
        == BASE_LIMIT_BYTES + BYTES_PER_FILE_BYTE * 1010
    )
    assert memory_limit_for(tmp_path) == BASE_LIMIT_BYTES + BYTES_PER_FILE_BYTE * 1015
    assert memory_limit_for(tmp_path / "missing" / "c.pth") == BASE_LIMIT_BYTES


def test_the_child_ends_with_its_parent(tmp_path: Path) -> None:
    """Check that the child process ends when its parent process is killed."""
    told = tmp_path / "child"
    script = tmp_path / "parent.py"
    script.write_text(
        "from pathlib import Path\n"
        "from harness.core.limited_process import run_with_memory_limit\n"
        "from tests.core.test_limited_process import wait_for_ever\n"
        "if __name__ == '__main__':\n"
        f"    run_with_memory_limit(wait_for_ever, Path({str(told)!r}), limit_bytes=10**9, files='x')\n"
    )
    with Child([sys.executable, script], env=os.environ | python_path(os.getcwd())) as parent:
        parent.until(lambda: told.exists() and told.read_text())
        parent.kill()
    while process_exists(int(told.read_text())):
        time.sleep(0.05)


def test_a_script_is_not_executed_again(tmp_path: Path) -> None:
    """Check a user's script without a guard for `__main__`, such as one that calls `harness.load_encoder`."""
    script = tmp_path / "script.py"
    script.write_text(
        "from harness.core.limited_process import run_with_memory_limit\n"
        "print('begun', flush=True)\n"
        "print(run_with_memory_limit(abs, -3, limit_bytes=10**9, files='x'))\n"
    )
    variables = os.environ | python_path(CHECKOUT)
    done = subprocess.run([sys.executable, script], env=variables, capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["begun", "3"], done.stderr
