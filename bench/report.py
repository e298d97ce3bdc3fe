"""Create 10,000 finished runs, and measure how long reports on these runs take."""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness.commands.planning import plan_all_tables
from harness.config.expand import declared_cell_ids, expand_table
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment_files import profile_names
from harness.config.table_file import table_ids
from harness.planning.site import read_site
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.specs.run_key import to_json_value
from harness.tracking.local_store import open_tracking_store
from harness.tracking.record import Record, add_checksum
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sync import sync_runs

ROOT = Path(__file__).resolve().parents[1]
CURVE = ("pretrain.loss", "pretrain.spread", "pretrain.alignment", "learning_rate")


@dataclass(frozen=True)
class Goal:
    """A command that is measured, with the longest time it may take."""

    name: str
    command: str
    seconds: float
    forget: bool = False  # whether the files of runs and MLflow are removed from the page cache first


GOALS = (
    Goal("everything, cold", "report tables", 40.0, forget=True),
    Goal("everything, warm", "report tables", 10.0),
    Goal("one table, cold", "report table5b", 5.0, forget=True),
    Goal("one table, warm", "report table5b", 5.0),
    Goal("sync with nothing to send", "sync", 40.0),
)
MEMORY_GB = 2.0


def records(number: int) -> Iterator[Record]:
    """Yield a record for every run of every table at every profile, and then for runs that no table uses."""
    made: set[str] = set()
    for profile in profile_names():
        for table in table_ids():
            metrics = read_table_layout(table, declared_cell_ids(table)).metrics
            expansion = expand_table(table, profile)
            for key, (spec, kind) in _specs(expansion).items():
                if key not in made:
                    made.add(key)
                    yield _record(key, kind, spec, metrics)
    spare = next(iter(_specs(expand_table("5b", "imagenet")).values()))[0]
    while len(made) < number:
        key = hashlib.sha256(str(len(made)).encode()).hexdigest()[:16]
        made.add(key)
        yield _record(key, "pretrain", {**spare, "recipe_version": len(made)}, CURVE[:1])


def _specs(expansion: ExpandedTable) -> dict[str, tuple[dict[str, object], str]]:
    return {key: (to_json_value(spec), spec.kind) for key, spec in expansion.runs().items()}


def _record(key: str, kind: str, spec: dict[str, object], metrics: tuple[str, ...]) -> Record:
    draw = random.Random(key)
    own = [name for name in metrics if name.startswith("pretrain.") == (kind == "pretrain")]
    return Record(
        key=key,
        kind=kind,
        state="done",
        spec=spec,
        commit="c0ffee" * 6,
        environment={"python": "3.11.9", "torch": "2.11.0", "device": "NVIDIA A100", "host": "node-1", "threads": 8},
        started_unix_s=1_700_000_000.0 + draw.random() * 1e6,
        ended_unix_s=1_702_000_000.0 + draw.random() * 1e6,
        results={name: draw.uniform(1.0, 90.0) for name in own},
        flags={"collapsed": draw.random() < 0.1} if kind == "pretrain" else {},
        selection={"learning_rate": 0.1} if kind != "pretrain" else {},
        cost={"wall_s": draw.uniform(1e3, 1e5), "worker_s": draw.uniform(1e3, 1e5), "updates": 93_000},
    )


def generate(home: Path, number: int, points: int) -> None:
    """Write the records and metric logs of finished runs, and send them to MLflow."""
    from sqlalchemy import Engine, event  # noqa: PLC0415  # takes seconds to import

    event.listen(Engine, "connect", lambda connection, _: connection.execute("PRAGMA synchronous = OFF"))
    runs = RunsFolder(home / "runs")
    for record in records(number):
        folder = runs.attempt_folder(record.key)
        folder.mkdir(parents=True)
        (folder / "record.json").write_text(json.dumps(add_checksum(record), indent=1, sort_keys=True))
        draw = random.Random(record.key)
        lines = [json.dumps(_point(step, draw.random())) for step in range(1, points + 1)]
        (folder / "spool.jsonl").write_text("\n".join(lines) + "\n")
    started = time.monotonic()
    tags = {key: own for plan in plan_all_tables(read_site()) for key, own in plan.mlflow_tags().items()}
    sent = sync_runs(runs, open_tracking_store(f"sqlite:///{home / 'mlflow.db'}"), runs.keys(), tags)
    print(f"{len(sent)} runs sent to MLflow in {time.monotonic() - started:.0f} s", flush=True)


def _point(step: int, value: float) -> dict[str, object]:
    return {"time_unix_ms": 1_700_000_000_000 + step, "step": step, "metrics": dict.fromkeys(CURVE, value)}


def forget(home: Path) -> None:
    """Remove the files of runs and MLflow from the page cache, so that the next report reads them from the disk."""
    for path in home.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def timed(words: str, profile: str, home: Path, root: Path, uri: str) -> tuple[float, float, float]:
    """Run a command of `harness`; return its wall time and CPU time in seconds, and its peak memory in GB."""
    environment = {**os.environ, "HARNESS_HOME": str(home), "HARNESS_ROOT": str(root), "MLFLOW_TRACKING_URI": uri}
    started = time.monotonic()
    command = [sys.executable, "-m", "harness", *words.split(), *(("--profile", profile) if "report" in words else ())]
    process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)
    _, code, used = os.wait4(process.pid, 0)
    if code:
        raise SystemExit(f"{' '.join(command)} ended with {os.waitstatus_to_exitcode(code)}")
    # Linux reports the peak memory `ru_maxrss` in KiB
    return time.monotonic() - started, used.ru_utime + used.ru_stime, used.ru_maxrss * 1024 / 1e9


def digest(root: Path) -> str:
    """Return one hash of all files that the reports have written."""
    built = hashlib.sha256()
    for path in sorted((root / "tables" / "built").rglob("*")):
        if path.is_file():
            built.update(path.name.encode() + path.read_bytes())
    return built.hexdigest()


def main() -> int:
    """Create the runs if they do not exist yet, measure the commands, and compare their times with the limits."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=10_000)
    parser.add_argument("--points", type=int, default=20, help="points in each run's curves (default: %(default)s)")
    parser.add_argument("--profile", default="imagenet")
    parser.add_argument("--home", type=Path, help="create the runs in this folder, or use those that it contains")
    parser.add_argument("--server", action="store_true", help="use an MLflow server; needs `python -m bench.report`")
    parser.add_argument("--strict", action="store_true", help="exit with 1 if a report exceeds a limit")
    parser.add_argument("--json", type=Path, help="also write the results to this file")
    chosen = parser.parse_args()
    missed, found = 0, {}
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-report-"))
        home, root = chosen.home or Path(scratch) / "home", Path(scratch) / "root"
        for name in ("experiments", "tables"):
            shutil.copytree(ROOT / name, root / name, ignore=shutil.ignore_patterns("built"))
        if not (home / "mlflow.db").exists():
            generate(home, chosen.runs, chosen.points)
        runs = len(RunsFolder(home / "runs").keys())
        print(f"{runs} runs, {(home / 'mlflow.db').stat().st_size / 1e6:.0f} MB of MLflow")
        built = set()
        uri = f"sqlite:///{home.resolve() / 'mlflow.db'}"
        if chosen.server:
            from tests.support.programs.mlflow_server import MlflowServer  # noqa: PLC0415  # part of the tests

            uri = stack.enter_context(MlflowServer(Path(scratch), uri)).uri
        seconds, busy, memory = timed("sync --verify", chosen.profile, home.resolve(), root, uri)
        found["comparing every run"] = {"wall_s": seconds, "cpu_s": busy, "memory_gb": memory}
        print(f"comparing every run with MLflow, which fills the cache: {seconds:.1f} s", flush=True)
        for goal in GOALS:
            if goal.forget:
                forget(home)
            seconds, busy, memory = timed(goal.command, chosen.profile, home.resolve(), root, uri)
            found[goal.name] = {"wall_s": seconds, "cpu_s": busy, "memory_gb": memory}
            passed = seconds < goal.seconds and memory < MEMORY_GB
            missed += not passed
            built.add(digest(root))
            print(
                f"{goal.name}: {seconds:.1f} s ({busy:.1f} s on a core), {memory:.2f} GB "
                f"({'pass' if passed else 'MISS'}, limits {goal.seconds:g} s, {MEMORY_GB:g} GB)",
                flush=True,
            )
        missed += len(built) > 1
        print(f"the files built are {'the same each time' if len(built) == 1 else 'NOT the same each time'}")
    if chosen.json:
        chosen.json.write_text(json.dumps(found, indent=1))
    return int(chosen.strict and missed > 0)


if __name__ == "__main__":
    sys.exit(main())
