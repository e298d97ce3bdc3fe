"""Show a progress bar on a terminal, and elsewhere a line of text from time to time."""

import time
from collections.abc import Callable

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn, TimeRemainingColumn

from harness.core.text import format_time_left

REDRAW_INTERVAL_S = 0.1  # the progress bar is redrawn at most once in this many seconds
LINE_INTERVAL_S = 20.0  # without a terminal, a line is printed once in this many seconds


class ProgressBar:
    """A progress bar that counts images.

    Inside a `with` block, call the progress bar with the number of finished images and the total number of images.
    """

    def __init__(self, title: str, say: Callable[[str], None], console: Console | None = None) -> None:
        self._title = title
        self._say = say
        self._console = console or Console()
        self._started = self._last_shown = time.monotonic()
        speed = TextColumn("{task.fields[speed]:.0f} images/s")
        columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), speed, TimeRemainingColumn())
        self._live = Progress(*columns, console=self._console, transient=True)
        self._task: TaskID | None = None

    def __enter__(self) -> ProgressBar:
        return self

    def __exit__(self, *error: object) -> None:
        if self._task is not None:
            self._live.stop()

    def __call__(self, done: int, total: int) -> None:
        if done == 1:
            self._started = time.monotonic()
        now = time.monotonic()
        interval_s = REDRAW_INTERVAL_S if self._console.is_terminal else LINE_INTERVAL_S
        if now - self._last_shown < interval_s and done != total:
            return
        self._last_shown = now
        speed = done / max(now - self._started, 1e-9)
        if self._console.is_terminal:
            self._draw(done, total, speed)
        elif done != total:
            left = format_time_left((total - done) / speed)
            self._say(f"{self._title}: {done} of {total} images, {speed:.0f} images/s, {left}")

    def _draw(self, done: int, total: int, speed: float) -> None:
        if self._task is None:
            self._live.start()
            self._task = self._live.add_task(self._title, speed=speed)
        self._live.update(self._task, completed=done, total=total, speed=speed)
