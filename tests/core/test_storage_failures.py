"""Check which errors of a read are retried, and for how long."""

from __future__ import annotations

import errno
from unittest.mock import Mock

import pytest

from harness.core import files
from harness.core.files import retry_read


def test_a_process_waits_once_for_each_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a report on a thousand runs does not wait for each, and that the error names the file."""
    pauses: list[float] = []
    clock = Mock(sleep=pauses.append)
    monkeypatch.setattr(files, "time", clock)
    monkeypatch.setattr(files, "RETRY_PAUSES_S", (1, 2))
    monkeypatch.setattr(files._pauses, "allowed_from", 0.0)
    for now, expected in ((0, [1, 2]), (10, [1, 2]), (100, [1, 2, 1, 2])):
        clock.monotonic.return_value = now
        with pytest.raises(OSError, match="Stale: 'record'"):
            retry_read(Mock(side_effect=OSError(errno.ESTALE, "Stale")), "record")
        assert pauses == expected


@pytest.mark.parametrize("error", [ValueError("damaged"), OSError("truncated"), OSError(errno.ENOENT, "missing")])
def test_a_damaged_or_missing_file_is_read_once(error: Exception) -> None:
    """Check this while the caller handles a failure of another read, which Python links to the new error."""
    read = Mock(side_effect=error)
    try:
        raise OSError(errno.EIO, "unrelated")
    except OSError:
        with pytest.raises(type(error)) as raised:
            retry_read(read, "file")
    assert (raised.value, read.call_count) == (error, 1)
