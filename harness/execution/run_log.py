"""Keep what a run prints, its warnings and its tracebacks in one file, for all its attempts and ranks."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import Any, TextIO

from harness.tracking.runs_folder import RunsFolder


def log_path(runs: RunsFolder, key: str) -> Path:
    """Return the log of a run, which exists once an attempt has begun."""
    return runs.run_folder(key) / "run.log"


class RunLog:
    """Appends whole lines to the logs of runs that are trained together; ranks after the first name themselves."""

    def __init__(self, path: Path, rank: int) -> None:
        self.paths, self._prefix, self._unfinished = [path], f"[rank {rank}] " if rank else "", ""

    def write(self, text: str) -> None:
        *lines, self._unfinished = (self._unfinished + text).split("\n")
        for path in self.paths if lines else ():
            # The file is opened every time, because only then does NFS see what other nodes have appended.
            # No run fails because of its log.
            with suppress(OSError), path.open("a", encoding="utf-8", errors="backslashreplace") as file:
                file.write("".join(f"{self._prefix}{line}\n" for line in lines))

    @contextmanager
    def copy_output(self) -> Iterator[None]:
        """Copy Python's stdout and stderr to the log; the file descriptors stay, so that pdb keeps its terminal."""
        try:
            with redirect_stdout(_Tee(sys.stdout, self)), redirect_stderr(_Tee(sys.stderr, self)):
                yield
        finally:
            if self._unfinished:
                self.write("\n")
            self.paths = []  # a logging handler may keep the stream while this process executes other runs


class _Tee:
    """A stream that also writes to a log."""

    def __init__(self, stream: TextIO, log: RunLog) -> None:
        self._stream, self._log = stream, log

    def write(self, text: str) -> int:
        self._log.write(text)
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
