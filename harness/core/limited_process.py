"""Read files from untrusted sources in a child process that may allocate only a limited amount of memory.

In most file formats, a small file can unpack to gigabytes, and libraries do not check every size before they allocate
memory. With the limit, a file that needs too much memory causes an error message, instead of filling the memory of the
machine.
"""

from __future__ import annotations

import importlib
import io
import os
import resource
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from multiprocessing import get_context, parent_process
from multiprocessing.connection import Connection
from pathlib import Path
from types import ModuleType
from typing import Any, TypeVar

from harness.core.errors import UserError

Result = TypeVar("Result")

# to read a file, a process may allocate this many times the size of the file, plus a fixed amount
BYTES_PER_FILE_BYTE, BASE_LIMIT_BYTES = 20, 500_000_000
EXIT_TIMEOUT_SECONDS = 10.0  # how long the child process may take to clean up after Ctrl-C


def memory_limit_for(path: Path) -> int:
    """Return how many bytes of memory a process may allocate to read a file, or all files of a folder.

    The limit depends on the total size of all files in the folder whose names begin with the stem of `path`, because a
    TensorFlow checkpoint consists of several such files.
    """
    folder, name = (path, "") if path.is_dir() else (path.parent, path.stem)
    with suppress(OSError):  # an OSError is ignored here, because reading the file will raise it again
        return BASE_LIMIT_BYTES + BYTES_PER_FILE_BYTE * sum(
            file.stat().st_size for file in folder.iterdir() if file.name.startswith(name)
        )
    return BASE_LIMIT_BYTES


def run_with_memory_limit(
    work: Callable[..., Result], *arguments: Any, limit_bytes: int, files: object, preload: str = __name__
) -> Result:
    """Return `work(*arguments)`, computed in a child process that may allocate `limit_bytes`.

    The limit does not include the memory of the module that defines `work` and of the module `preload`, which are
    imported before `work` starts. The function and its arguments must be picklable, and not be defined in the main
    script. Text that `work` prints appears as usual, and an error that `work` raises is raised here too. Raises
    UserError with the name of `files` if the memory is not enough, or if the child process crashes.
    """
    spawn = get_context("spawn")
    receiver, sender = spawn.Pipe(duplex=False)
    child = spawn.Process(target=_run_in_child, args=(sender, limit_bytes, preload, sys.stdout.errors, work, arguments))
    child.daemon = True  # when this process exits, it terminates the child process
    # The child would first execute the main script again, and a user's script may call this function without a guard.
    script = sys.modules["__main__"]
    sys.modules["__main__"] = ModuleType("__main__")
    try:
        child.start()
    finally:
        sys.modules["__main__"] = script
    sender.close()
    error: BaseException | None
    try:
        result, error = receiver.recv()
    except EOFError:  # the child crashed, as some libraries do when they get no memory
        child.join()
        result, error = None, MemoryError(f"exit code {child.exitcode}")
    finally:
        child.join(EXIT_TIMEOUT_SECONDS)
    if isinstance(error, MemoryError):
        problem = f"{files} cannot be read within {limit_bytes / 1e6:.0f} MB of memory, the limit for it"
        raise UserError(f"{problem} ({error})" if str(error) else problem, "get the original again from its owner")
    if error is not None:
        raise error
    return result  # type: ignore[no-any-return]  # objects from a pipe have no static type


def _run_in_child(
    sender: Connection,
    limit_bytes: int,
    preload: str,
    errors: str | None,
    work: Callable[..., Any],
    arguments: tuple[Any, ...],
) -> None:
    """Send the result of `work` and None to the parent process; if `work` raises an error, send None and the error."""
    threading.Thread(target=_end_with_parent, daemon=True).start()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors=errors)
    importlib.import_module(preload)
    limit_memory(limit_bytes)
    try:
        sender.send((work(*arguments), None))
    except BaseException as error:
        if not isinstance(error, UserError):
            error.add_note(traceback.format_exc())  # the pipe transfers the notes of an error, but not its traceback
        sender.send((None, error))


def _end_with_parent() -> None:
    parent = parent_process()
    assert parent is not None, "only child processes call this function"
    parent.join()
    os._exit(1)


def limit_memory(limit_bytes: int) -> None:
    """Let this process allocate `limit_bytes` more than it uses now; further allocations raise MemoryError."""
    pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[5])
    _, hard_limit = resource.getrlimit(resource.RLIMIT_DATA)
    limit = pages * resource.getpagesize() + limit_bytes
    resource.setrlimit(
        resource.RLIMIT_DATA, (limit if hard_limit == resource.RLIM_INFINITY else min(limit, hard_limit), hard_limit)
    )
