"""Start a process in a test, and wait for what it does."""

import subprocess
import time
from collections.abc import Callable
from types import TracebackType
from typing import Any


class Child(subprocess.Popen[Any]):
    """A process that is killed if its `with` block fails.

    `Popen` would wait for the process even after the timeout of the test, so that the remaining tests never run.
    """

    def __exit__(self, kind: type[BaseException] | None, error: Any, traceback: TracebackType | None) -> None:
        if kind is not None:
            self.kill()
        super().__exit__(kind, error, traceback)

    def until[Found](self, condition: Callable[[], Found], every_s: float = 0.05) -> Found:
        """Wait until a function returns a true value and return that value; fail if the process exits first."""
        while not (value := condition()):
            assert self.poll() is None, self.communicate()
            time.sleep(every_s)
        return value
