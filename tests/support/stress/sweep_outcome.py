"""Check that a disturbed sweep leaves the same results as an undisturbed one, and no other files or processes."""

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from harness.tracking.records import MetricLog, RunsFolder
from tests.support.checkout import Checkout
from tests.support.curves import read_curve
from tests.support.stress.mlflow_points import compare_with_mlflow

LINGER_SECONDS = 60.0  # how long Ray's processes may outlive a killed driver


def assert_same_outcome(disturbed: Checkout, undisturbed: Checkout, uri: str, say: Callable[[str], None]) -> None:
    """Check that a disturbed sweep gives the undisturbed results, and MLflow has each metric value exactly once."""
    wanted = _outcome(undisturbed)
    got = _outcome(disturbed)
    for what, told in wanted.items():
        assert got.get(what) == told, f"{what}: {got.get(what)}, undisturbed {told}"
    say(f"{len(wanted) - 1} runs: table, results and curves are bit-identical to the undisturbed sweep")
    found = compare_with_mlflow(RunsFolder(disturbed.home / "runs"), uri)
    say(f"{found.points} points in MLflow: {found.lost.total()} lost, {found.doubled.total()} doubled")
    assert not found.lost, found.lost
    assert not found.doubled, found.doubled
    assert _left_over(disturbed) == []
    ends = time.monotonic() + LINGER_SECONDS
    while left := list(processes_of_home(disturbed.home)):
        assert time.monotonic() < ends, [Path(f"/proc/{pid}/cmdline").read_text() for pid in left]
        time.sleep(0.5)
    cleared = disturbed.harness("clean", "--yes")  # a killed driver leaves Ray's files behind
    assert cleared.returncode == 0, cleared.stdout + cleared.stderr
    assert list((disturbed.home / "ray").iterdir()) == []
    say("no lease, no half-written file, no process is left, and after `harness clean` nothing of Ray's")


def processes_of_home(home: Path) -> Iterator[int]:
    """Yield the running processes whose HARNESS_HOME is this folder."""
    for path in Path("/proc").iterdir():
        try:
            told = (path / "environ").read_bytes().split(b"\0")
        except OSError:  # this entry of /proc is not a process, or the process has ended or belongs to another user
            continue
        if f"HARNESS_HOME={home}".encode() in told:
            yield int(path.name)


def last_step(home: Path, key: str) -> int:
    """Return the last reported step of a run."""
    points = MetricLog(RunsFolder(home / "runs").attempt_folder(key) / "spool.jsonl").read()
    return points[-1].step if points else 0


def _outcome(checkout: Checkout) -> dict[str, Any]:
    """Return all results of a sweep: the table, and every record and curve by key."""
    runs = RunsFolder(checkout.home / "runs")
    told: dict[str, Any] = {
        "table": (checkout.root / "tables/built/laptop-1seed/supporting/table5b.details.csv").read_text()
    }
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        record = runs.read(key)
        assert record is not None
        chosen = {name: value for name, value in record.selection.items() if name != "recorded_unix_s"}
        curve = read_curve(runs.attempt_folder(key))
        told[key] = (record.kind, record.state, record.results, record.flags, chosen, curve)
    return told


def _left_over(checkout: Checkout) -> list[str]:
    """Return the partly written files that a sweep has left, and the remaining leases of the last attempt of each run.

    Remaining leases of earlier attempts are ignored, because no process reads them any more.
    """
    runs = RunsFolder(checkout.home / "runs")
    hidden = (path for folder in (runs.path, checkout.root) for path in folder.rglob(".*"))
    leases = (runs.attempt_folder(key) / "lease.json" for key in runs.keys())  # noqa: SIM118  # Runs is not a mapping
    return sorted(map(str, (*hidden, *(path for path in leases if path.exists()))))
