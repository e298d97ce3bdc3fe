"""Tell a caller that there are new results, so that it can rewrite its tables while the runs continue."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Self

from harness.core.errors import first_line

# After a call, the thread pauses PAUSE_FACTOR times as long as the call took, so that it needs at most 2 % of a core.
PAUSE_FACTOR, MIN_PAUSE_S = 50, 10.0


class ResultNotifier:
    """Calls `on_result` from a background thread, once for all results since its last call.

    The end of the `with` block waits for a call in progress and makes no other, so the caller reports the last results.
    """

    def __init__(
        self,
        on_result: Callable[[], None] | None,
        say: Callable[[str], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._on_result, self._say, self._clock = on_result, say, clock
        self._due, self._stop = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=self._call_when_due, name="results", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._due.set()
        self._thread.join()

    def notify(self) -> None:
        """Ask for a call, without waiting for it."""
        self._due.set()

    def _call_when_due(self) -> None:
        has_failed = False
        while self._on_result and self._due.wait() and not self._stop.is_set():
            self._due.clear()
            began = self._clock()
            try:
                self._on_result()
            except Exception as error:  # days of training must not end because of a preliminary table
                if not has_failed:
                    cause = f"{type(error).__name__}: {first_line(error)}"
                    self._say(f"the results so far could not be reported ({cause}); the runs continue")
                has_failed = True
            if self._stop.wait(max(MIN_PAUSE_S, PAUSE_FACTOR * (self._clock() - began))):
                return
