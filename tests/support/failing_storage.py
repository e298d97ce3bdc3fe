"""Let the storage fail in this process."""

import errno
import math
import os
import pkgutil
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from fnmatch import fnmatch
from typing import Any

import pytest

OPEN, STAT, LIST = ("io.open", "builtins.open"), ("os.stat",), ("os.listdir", "os.scandir")


@contextmanager
def failing(
    pattern: str, times: float = math.inf, calls: Sequence[str] = OPEN, code: int = errno.EIO
) -> Iterator[None]:
    """Let the first `times` reads of each path that matches `pattern` fail, and check that there was such a read."""
    failures = Counter[str]()

    def disturb(call: Callable[..., Any]) -> Callable[..., Any]:
        def disturbed(path: Any = ".", *arguments: Any, **options: Any) -> Any:
            mode = arguments[0] if arguments else options.get("mode", "r")
            if "r" in mode and fnmatch(str(path), pattern) and failures[str(path)] < times:
                failures[str(path)] += 1
                raise OSError(code, os.strerror(code), str(path))
            return call(path, *arguments, **options)

        return disturbed

    with pytest.MonkeyPatch.context() as patch:
        for name in calls:
            patch.setattr(name, disturb(pkgutil.resolve_name(name)))
        yield
    assert failures, f"nothing has read {pattern}"
