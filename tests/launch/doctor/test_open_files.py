"""Test the check of the limit on open files."""

from __future__ import annotations

import resource
from collections.abc import Callable, Iterator

import pytest

from harness.launch.doctor.open_files import check_open_files


@pytest.fixture
def soft() -> Iterator[Callable[[int], None]]:
    """Return a function that sets this process's soft limit of open files, which is restored after the test."""
    before, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    yield lambda number: resource.setrlimit(resource.RLIMIT_NOFILE, (number, hard))
    resource.setrlimit(resource.RLIMIT_NOFILE, (before, hard))


def test_open_files(soft: Callable[[int], None]) -> None:
    """Check that a limit of 1024 open files, a common default, is accepted on one machine but not for a cluster."""
    soft(1024)
    assert [check_open_files(cluster=False).state, check_open_files(cluster=True).state] == ["ok", "warn"]
    soft(512)
    assert [check_open_files(cluster=False).state, check_open_files(cluster=True).state] == ["fail", "fail"]
    assert check_open_files(cluster=True).found.startswith("512 open files per process")
    assert "ulimit -n 65536" in check_open_files(cluster=True).remedy
