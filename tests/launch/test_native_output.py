"""Check that the output of native code reaches a run's log, and which lines a failure message shows."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from harness.core.errors import PROCESS_DIED
from harness.launch import RAY_ENVIRONMENT
from harness.launch.native_output import list_relevant_lines, move_output_to_log, name_crash
from tests.support import CHECKOUT
from tests.support.messages import mentions

# What torch prints on a rank whose collective times out; end_to_end/test_mock_gpus.py provokes the real thing.
OUTPUT_AFTER_TIMEOUT = """\
[rank1]:[ProcessGroupNCCL.cpp] [Rank 1] Watchdog caught collective operation timeout: WorkNCCL(OpType=ALLREDUCE)
terminate called after throwing an instance of 'c10::DistBackendError'
Fatal Python error: Aborted
"""
# One process performs two runs, and crashes in the second while another thread is alive.
TWO_RUNS = """
import ctypes, os, pathlib, resource, sys, threading, time
from harness.launch.native_output import redirect_output, restore_output

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
def read_image():
    ctypes.string_at(0)

folder = pathlib.Path(sys.argv[1])
with restore_output():
    redirect_output(folder / "first", "a", 0)
    os.write(2, b"of the first run \\xff")
os.write(1, b"between the runs")
threading.Thread(target=lambda: time.sleep(60), daemon=True).start()
with restore_output():
    redirect_output(folder / "second", "b", 3)
    ctypes.CDLL(None).printf(b"NCCL INFO ring 0\\nNCCL WARN cable unplugged\\n")
    read_image()
"""


def test_a_crash_in_a_reused_process_reaches_the_log_of_its_run(tmp_path: Path) -> None:
    first, second = (tmp_path / name / "run.log" for name in ("first", "second"))
    for log in (first, second):
        log.parent.mkdir()
    command = [sys.executable, "-c", TWO_RUNS, tmp_path]
    ended = subprocess.run(command, cwd=CHECKOUT, env=os.environ | RAY_ENVIRONMENT, capture_output=True, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (-signal.SIGSEGV, b"between the runs", b"")

    move_output_to_log(first, "a")
    assert first.read_text() == "[rank 0] of the first run \ufffd\n"
    assert move_output_to_log(second, "a") == {}, "another job's trial may still be writing"
    outputs = move_output_to_log(second, "b")
    assert list(second.parent.iterdir()) == [second]
    assert mentions(second.read_text(), "[rank 3] NCCL INFO", "read_image", "<lambda>")

    shown = "\n".join(list_relevant_lines({0: "a harmless warning\n"} | outputs))
    assert mentions(shown, "rank 3", "cable unplugged", "Segmentation fault", "read_image")
    assert not [noise for noise in ("INFO", "<lambda>", "harmless") if noise in shown]
    assert "Segmentation fault" in name_crash(PROCESS_DIED, outputs)


def test_a_timeout_is_shown_instead_of_the_abort_that_follows() -> None:
    (line,) = list_relevant_lines({0: "", 1: OUTPUT_AFTER_TIMEOUT})
    assert mentions(line, "rank 1", "ALLREDUCE")


def test_the_stack_of_a_failed_collective_does_not_displace_its_error() -> None:
    """Check the form of what real NCCL prints on a rank whose peer was killed."""
    stack = "".join(f"#{number} forward from norm.py:95\n" for number in range(60))
    output = f"socketProgress: Connection closed by remote peer\nframe #0: c10::Error::Error\n{stack}"
    assert list_relevant_lines({0: output}) == ["[rank 0] socketProgress: Connection closed by remote peer"]


def test_a_python_traceback_does_not_displace_native_output() -> None:
    traceback = 'Traceback (most recent call last):\n  File "loop.py", line 1, in train\nOSError: no data\n\n'
    chained = f"{traceback}The above exception was the direct cause of the following exception:\n\n{traceback}"
    output = f"NCCL WARN cable unplugged\nError in training function:\n{chained}"
    assert list_relevant_lines({0: output}) == ["[rank 0] NCCL WARN cable unplugged"]


def test_a_frame_names_the_file_as_in_the_checkout() -> None:
    output = '  File "/tmp/ray/py_modules_files/_ray_pkg_00d1827b/harness/training/loop.py", line 7 in update\n'
    assert list_relevant_lines({0: output}) == ['[rank 0]   File "harness/training/loop.py", line 7 in update']


@pytest.mark.parametrize("outputs", [{}, {0: "", 1: "node1:7:7 [0] NCCL INFO Init COMPLETE\n"}])
def test_a_process_that_was_killed_gets_no_invented_cause(outputs: dict[int, str]) -> None:
    assert (list_relevant_lines(outputs), name_crash(PROCESS_DIED, outputs)) == ([], PROCESS_DIED)
