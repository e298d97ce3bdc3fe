"""Read a file up to a size limit."""

from __future__ import annotations

from pathlib import Path

from harness.core.storage_failures import retry_read


class TooLargeError(ValueError):
    """Raised when a file is larger than the limit. The caller puts the file's name before the message."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"is larger than {limit / 1e6:g} MB, the limit for such files")


def read_bounded(path: Path, limit: int) -> bytes:
    """Return the content of a file; raise TooLargeError if it has more than `limit` bytes."""

    def read() -> bytes:
        with path.open("rb") as file:
            return file.read(limit + 1)

    content = retry_read(read, path)
    if len(content) > limit:
        raise TooLargeError(limit)
    return content
