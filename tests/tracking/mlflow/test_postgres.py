"""Check that nothing is lost or doubled if MLflow's server or its PostgreSQL is killed while many processes write."""

import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from harness.tracking.records import RunsFolder
from tests.support.programs.mlflow_server import MlflowServer
from tests.support.programs.postgres import NO_POSTGRES_REASON, PostgresServer, find_postgres
from tests.support.stress.mlflow_points import compare_with_mlflow
from tests.support.stress.store_writers import AnswerCounts, run_writers

pytestmark = [pytest.mark.server, pytest.mark.skipif(find_postgres() is None, reason=NO_POSTGRES_REASON)]
WRITERS = 4  # number of processes; the two processes of each pair send the same runs
SENT = 3  # how often each writer sends its runs before and after each failure


@pytest.fixture
def empty() -> Iterator[PostgresServer]:
    """Return a database without tables."""
    with PostgresServer() as postgres:
        yield postgres


def _wait_for(counts: Any, more: int) -> None:
    """Wait until the count of every writer has grown by `more`."""
    before = list(counts)
    while any(now < then + more for now, then in zip(counts, before, strict=True)):
        time.sleep(0.05)


def _kill_in_turn(services: list[PostgresServer | MlflowServer], counts: AnswerCounts) -> None:
    """Kill each service while all writers are at work, and restart it once every writer has failed to reach it."""
    _wait_for(counts.answered, SENT)
    for service in services:
        service.kill()
        _wait_for(counts.refused, 1)
        service.start()
        _wait_for(counts.answered, SENT)


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_no_point_is_lost_or_doubled_if_database_and_server_are_killed(empty: PostgresServer, tmp_path: Path) -> None:
    runs = RunsFolder(tmp_path / "runs")
    with MlflowServer(tmp_path, empty.uri) as server:
        refusals = run_writers(server.uri, runs.path, WRITERS, partial(_kill_in_turn, [empty, server]))
        found = compare_with_mlflow(runs, empty.uri)
    assert found.points > 1000
    assert (found.lost, found.doubled) == ({}, {})
    assert all(refusals)
