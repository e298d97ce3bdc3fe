"""Check that MLflow on PostgreSQL neither loses nor duplicates metrics of many processes, and time the transfers.

Many processes send made-up metrics as fast as MLflow accepts them (tests/support/stress/store_writers.py). Each run is
sent by two processes at the same time. The processes write first directly to PostgreSQL, and then through an MLflow
server over HTTP. The database and the MLflow server are temporary and accept connections from this machine only.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from harness.tracking.runs_folder import Runs
from harness.tracking.sqlite_store import store_at
from tests.support.programs.mlflow_server import Server
from tests.support.programs.postgres import Postgres
from tests.support.stress.mlflow_points import difference
from tests.support.stress.store_writers import write_all

LOOK_UPS = 200  # the number of runs that are looked up; three tables have about this many runs


def written(name: str, uri: str, postgres: Postgres, folder: Path, chosen: argparse.Namespace) -> bool:
    """Let many processes write metrics; print the timings, and return whether every value was stored exactly once."""
    runs = Runs(folder / "runs")
    told = write_all(uri, runs.path, chosen.writers, lambda _: time.sleep(chosen.seconds))
    found = difference(runs, postgres.uri)
    puts = sorted(seconds for one in told for seconds in one.puts)
    keys = runs.keys()
    refused = sum(one.refused for one in told)
    print(f"{name}: {chosen.writers} writers for {chosen.seconds:g} s: {len(keys)} runs, {found.points} points")
    print(f"  {len(puts)} times a run was sent, p50 {_ms(puts, 0.5)}, p99 {_ms(puts, 0.99)}; {refused} times refused")
    print(f"  {found.lost.total()} points lost, {found.doubled.total()} doubled")
    wanted = keys[:LOOK_UPS]
    store = store_at(uri)
    store.find(wanted[:1])  # the first search opens the connection, so it is not measured
    began = time.monotonic()
    assert len(store.find(wanted)) == len(wanted)
    took = time.monotonic() - began
    print(f"  {len(wanted)} runs looked up in {took:.2f} s, {1e3 * took / len(wanted):.1f} ms each", flush=True)
    return not (found.lost or found.doubled)


def _ms(ordered: list[float], share: float) -> str:
    return f"{1e3 * ordered[int(share * (len(ordered) - 1))]:.0f} ms"


def main() -> int:
    """Test writing directly to PostgreSQL and through an MLflow server, and print the results."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--writers", type=int, default=16, help="even number of processes (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=120.0, help="duration of each test (default: %(default)s)")
    chosen = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="bench-tracking-") as scratch:
        direct, served = Path(scratch) / "direct", Path(scratch) / "served"
        served.mkdir()
        with Postgres() as postgres:
            whole = written("straight to PostgreSQL", postgres.uri, postgres, direct, chosen)
        with Postgres() as postgres, Server(served, postgres.uri) as server:
            whole &= written("through a server", server.uri, postgres, served, chosen)
    return 0 if whole else 1


if __name__ == "__main__":
    sys.exit(main())
