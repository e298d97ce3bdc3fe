"""React to SIGTERM and Ctrl-C: a training saves its progress, and a sweep stops all its runs before it ends.

A training run and a sweep have to be stopped in different ways. In a training run, a second thread reads the signals,
because the main thread may be busy in C code, during which Python handles no signals. A sweep must disconnect from Ray
in its main thread, and only a Python signal handler can raise an exception in this thread.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Self

from harness.core.redaction import escape_controls

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# seconds until a process must have ended; SLURM and others often allow 30 s, and ending Python takes a part of them
GRACE_SECONDS = 25.0
# A second signal within this many seconds is a duplicate. `timeout` signals a process and then its whole group, and
# some schedulers repeat SIGTERM after a second.
DUPLICATE_SIGNAL_SECONDS = 2.0
# the exit code of a process that was ended by a signal is this number plus the number of the signal
SIGNAL_EXIT_BASE = 128


class StopSignal:
    """Turns the first SIGTERM or SIGINT inside a `with` block into a request to stop; `is_requested` then returns True.

    If a second signal arrives, or if the process has not ended after GRACE_SECONDS, the process is ended
    immediately, and only the progress since the last checkpoint is lost. A separate thread reads the signals, because
    the main thread may be in a long operation of torch or of a compiler, which Python's signal handlers cannot
    interrupt.
    """

    def __init__(self) -> None:
        self.signal = 0

    def __enter__(self) -> Self:
        self._read_end, self._write_end = os.pipe()
        os.set_blocking(self._write_end, False)
        self._handlers = {number: signal.signal(number, _ignore_signal) for number in STOP_SIGNALS}
        self._wakeup = signal.set_wakeup_fd(self._write_end)
        self._thread = threading.Thread(target=self._listen, name="notice", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        signal.set_wakeup_fd(self._wakeup)
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        os.close(self._write_end)
        self._thread.join()
        os.close(self._read_end)

    def is_requested(self) -> bool:
        """Return whether a stop was requested."""
        return self.signal > 0

    @property
    def exit_code(self) -> int:
        """Return the exit code for a process that ended because of the signal."""
        return SIGNAL_EXIT_BASE + self.signal

    def _listen(self) -> None:
        self.signal = self._next(None) or 0
        if not self.signal:
            return
        print_notice(
            f"stop requested: stopping after this update, within {GRACE_SECONDS:g} s; a second signal stops at once"
        )
        self._skip_duplicates()
        if self._next(GRACE_SECONDS - DUPLICATE_SIGNAL_SECONDS) != 0:
            print_notice("stopped at once; the same command resumes from the last checkpoint")
            os._exit(self.exit_code)

    def _skip_duplicates(self) -> None:
        time.sleep(DUPLICATE_SIGNAL_SECONDS)
        while select.select([self._read_end], [], [], 0)[0] and os.read(self._read_end, 1):
            pass

    def _next(self, seconds: float | None) -> int | None:
        """Wait for the next signal, and return its number.

        Return 0 when the `with` block ends, and None if no signal arrives within `seconds`.
        """
        while select.select([self._read_end], [], [], seconds)[0]:
            number = int.from_bytes(os.read(self._read_end, 1))
            if number in (
                0,
                *STOP_SIGNALS,
            ):  # the pipe contains the number of every signal for which Python has a handler
                return number
        return None


def print_notice(line: str) -> None:
    """Print a line to stderr, because stdout is for results."""
    with suppress(BrokenPipeError):  # Ctrl-C also ends a `tee` that reads the output
        print(f"harness: {escape_controls(line)}", file=sys.stderr, flush=True)


def _ignore_signal(_number: int, _frame: FrameType | None) -> None:
    """Do nothing, because a thread reads the number of the signal from a pipe."""


RESUME_HINT = "finished runs are kept, and the same command resumes the others"


class StoppedBySignal(KeyboardInterrupt):  # Tune would treat an ordinary Exception as an error in Tune itself
    """Raised when a signal ends the sweep."""

    def __init__(self, number: int) -> None:
        super().__init__(f"ended by {signal.Signals(number).name}")
        self.signal = number


class DriverShutdown:
    """Handles the signals that end a sweep, inside a `with` block.

    Before `let_runs_finish` is called, the first signal ends the sweep immediately. Once `let_runs_finish` has been
    called, the first signal only asks the sweep to end: a file tells the runs to stop, and no more runs start. If a
    second signal arrives, or if the sweep has not ended after GRACE_SECONDS, StoppedBySignal is raised in the main
    thread. A later sweep continues stopped runs from their last checkpoints.
    """

    def __init__(self) -> None:
        self._request_end: Callable[[], None] | None = None
        self._signal, self._signal_time = 0, 0.0

    def __enter__(self) -> DriverShutdown:
        self._previous_handlers = {number: signal.getsignal(number) for number in (*STOP_SIGNALS, signal.SIGALRM)}
        self._listen()
        return self

    def __exit__(self, _kind: type | None, error: BaseException | None, _trace: object) -> None:
        signal.setitimer(signal.ITIMER_REAL, 0)
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        # while Ray starts, its own signal handler turns SIGTERM into a SystemExit
        if isinstance(error, SystemExit) and error.code == signal.SIGTERM:
            raise StoppedBySignal(signal.SIGTERM) from None

    def let_runs_finish(self, stop: Path, close: Callable[[], None], say: Callable[[str], None]) -> None:
        """From now on, the first signal asks all runs to save their progress and stop.

        `stop` is the file whose existence tells the runs to stop. `close` is called so that no more runs start.
        """

        def request_end() -> None:
            close()
            stop.touch()
            say(f"stopping: runs save their progress, within {GRACE_SECONDS:g} s; a second signal stops at once")

        self._request_end = request_end
        self._listen()  # Ray has replaced the handler of SIGTERM when it started

    def raise_if_stopped(self) -> None:
        """Raise StoppedBySignal if the sweep was asked to end; by then, the runs have saved their progress."""
        if self._signal:
            raise StoppedBySignal(self._signal)

    def _listen(self) -> None:
        for number in STOP_SIGNALS:
            signal.signal(number, self._on_signal)
        signal.signal(signal.SIGALRM, self._on_timeout)

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        if self._signal and time.monotonic() - self._signal_time < DUPLICATE_SIGNAL_SECONDS:
            return
        if self._signal or self._request_end is None:
            raise StoppedBySignal(self._signal or number)
        self._signal, self._signal_time = number, time.monotonic()
        signal.setitimer(signal.ITIMER_REAL, GRACE_SECONDS)
        self._request_end()

    def _on_timeout(self, _number: int, _frame: FrameType | None) -> None:
        raise StoppedBySignal(self._signal)
