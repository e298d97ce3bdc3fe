"""Check with real processes and signals that a process notices a stop signal, whatever it is doing."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from contextlib import suppress

import pytest

from harness.core import signals
from tests.support.processes import Child

DEAF = "hashlib.pbkdf2_hmac('sha256', b'', b'', 500_000_000)"  # C code that handles no signals for minutes
LOOKING = "[time.sleep(0.01) for _ in iter(held.is_requested, True)]"
BUSY = "while True: time.sleep(0.01)"


def begun(work: str, patience_seconds: float = 600.0, echo_seconds: float = 0.5) -> Child:
    """Start a process that works while it listens for signals."""
    program = f"""
import hashlib, time
from harness.core import signals
signals.GRACE_SECONDS, signals.DUPLICATE_SIGNAL_SECONDS = {patience_seconds}, {echo_seconds}
with signals.StopSignal() as held:
    print("working", flush=True)
    {work}
print("ended by itself", flush=True)
raise SystemExit(held.exit_code)
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = Child([sys.executable, "-c", program], text=True, **pipes)
    assert process.stdout is not None
    assert process.stdout.readline() == "working\n"
    return process


@pytest.mark.parametrize(("sent", "code"), [(signal.SIGTERM, 143), (signal.SIGINT, 130)])
def test_the_first_signal_lets_the_process_finish(sent: signal.Signals, code: int) -> None:
    """Check that the first signal lets the process end by itself, with the exit code that a shell expects."""
    with begun(LOOKING) as process:
        process.send_signal(sent)
        out, said = process.communicate(timeout=60)
    assert (process.returncode, out) == (code, "ended by itself\n")
    assert "stop requested" in said
    assert "stopped at once" not in said


def test_the_second_signal_ends_the_process_at_once() -> None:
    """Check that a second signal ends even a process that is busy in C code, with the exit code of the first signal."""
    with begun(DEAF) as process:
        process.send_signal(signal.SIGTERM)
        assert process.stderr is not None
        assert "stop requested" in process.stderr.readline()
        out = said = None
        while said is None:  # a second signal soon after the first counts as a duplicate
            time.sleep(0.5)
            process.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                out, said = process.communicate(timeout=1)
    assert (process.returncode, out) == (143, "")
    assert "resumes from the last checkpoint" in said


@pytest.mark.slow
def test_a_signal_that_is_repeated_at_once_counts_once() -> None:
    """Check that a signal sent several times in a row, as by the command `timeout`, does not prevent a checkpoint."""
    with begun(f"{LOOKING}; input()", echo_seconds=5.0) as process:
        for _ in range(3):
            process.send_signal(signal.SIGTERM)
            time.sleep(0.01)  # without a pause, the kernel would merge two signals
        out, _ = process.communicate("\n", timeout=60)
    assert (process.returncode, out) == (143, "ended by itself\n")


@pytest.mark.parametrize("work", [DEAF, BUSY], ids=["in C", "in Python"])
def test_a_process_that_ignores_the_signal_ends_after_a_timeout(work: str) -> None:
    """Check that a process that ignores a stop signal ends after a timeout, before a job scheduler would kill it."""
    with begun(work, patience_seconds=1.0) as process:
        sent = time.monotonic()
        process.send_signal(signal.SIGTERM)
        process.communicate(timeout=60)
    assert process.returncode == 143
    assert time.monotonic() - sent >= 1.0


def test_signal_handlers_are_restored() -> None:
    """Check that `StopSignal` restores the previous signal handlers."""
    before = [signal.getsignal(number) for number in signals.STOP_SIGNALS]
    with signals.StopSignal() as held:
        assert [signal.getsignal(number) for number in signals.STOP_SIGNALS] != before
    assert [signal.getsignal(number) for number in signals.STOP_SIGNALS] == before
    assert not held.is_requested()
    assert signal.set_wakeup_fd(-1) == -1
