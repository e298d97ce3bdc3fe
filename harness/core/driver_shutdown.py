"""Let a sweep react to SIGTERM and Ctrl-C: it stops all its runs before it ends.

It uses Python's signal handlers, because a sweep must disconnect from Ray in its main thread, and only a handler can
raise an exception in this thread.
"""

import os
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType

from harness.core.text import print_notice

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# seconds until a sweep must have ended; SLURM and others often allow 30 s, and ending Python takes a part of them
GRACE_SECONDS = 25.0
DISCONNECT_SECONDS = 3.0  # after SIGTERM, the process exits if it is still waiting for Ray this much later
# A second signal within this many seconds is a duplicate. `timeout` signals a process and then its whole group, and
# some schedulers repeat SIGTERM after a second.
DUPLICATE_SIGNAL_SECONDS = 2.0
RESUME_HINT = "finished runs are kept, and the same command resumes the others"


class StoppedBySignal(KeyboardInterrupt):  # Tune would treat an ordinary Exception as an error in Tune itself
    """Raised when a signal ends the sweep."""

    def __init__(self, number: int) -> None:
        super().__init__(f"ended by {signal.Signals(number).name}")
        self.signal = number


class DriverShutdown:
    """Handles the signals that end a sweep, inside a `with` block.

    Before `let_runs_finish` is called, the first signal ends the sweep immediately. Once `let_runs_finish` has been
    called, the first signal only asks the sweep to end: the runs are told to stop, and no more start. If a
    second signal arrives, or if the sweep has not ended after GRACE_SECONDS, StoppedBySignal is raised in the main
    thread. A later sweep continues stopped runs from their last checkpoints.

    No handler runs while the main thread waits for a dead Ray, as after a SIGTERM to every process of a job. A timer
    then ends the process.
    """

    def __init__(self) -> None:
        self._request_end: Callable[[], None] | None = None
        self._signal = 0  # the number of the first signal
        self._signal_time = 0.0
        self._last_resort = threading.Timer(GRACE_SECONDS + DISCONNECT_SECONDS, _exit_now)

    def __enter__(self) -> DriverShutdown:
        self._previous_handlers = {number: signal.getsignal(number) for number in (*STOP_SIGNALS, signal.SIGALRM)}
        self._listen()
        return self

    def __exit__(self, _kind: type | None, error: BaseException | None, _trace: object) -> None:
        signal.setitimer(signal.ITIMER_REAL, 0)
        self._last_resort.cancel()
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        # while Ray starts, its own signal handler turns SIGTERM into a SystemExit
        if isinstance(error, SystemExit) and error.code == signal.SIGTERM:
            raise StoppedBySignal(signal.SIGTERM) from None

    def let_runs_finish(self, stop_runs: Callable[[], None], say: Callable[[str], None]) -> None:
        """From now on, the first signal calls `stop_runs`, which asks all runs to save their progress and stop."""

        def request_end() -> None:
            stop_runs()
            say(f"stopping: saving progress (up to {GRACE_SECONDS:g} s); a second signal stops immediately")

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
        self._signal = number
        self._signal_time = time.monotonic()
        signal.setitimer(signal.ITIMER_REAL, GRACE_SECONDS)
        if number == signal.SIGTERM:  # Ctrl-C must not end the kernel of a notebook
            self._last_resort.start()
        self._request_end()

    def _on_timeout(self, _number: int, _frame: FrameType | None) -> None:
        raise StoppedBySignal(self._signal)


def _exit_now() -> None:
    try:
        print_notice(f"stopped without waiting for Ray; {RESUME_HINT}")
    finally:  # the reader of the output may have ended too
        os._exit(128 + signal.SIGTERM)
