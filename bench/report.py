"""Create 10,000 finished runs, and measure how long reports on these runs take."""

from __future__ import annotations

import argparse
import hashlib
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from sqlalchemy import Connection, column, create_engine
from sqlalchemy import table as sql_table

from harness.config.expand import declared_cell_ids, expand_table
from harness.config.experiment import table_ids
from harness.config.experiment_files import profile_names
from harness.planning.site import read_site
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.specs.base import RunSpec
from harness.specs.run_key import to_json_value
from harness.study.plans import plan_all_tables
from harness.tracking import mlflow_tags
from harness.tracking.code_digest import code_digest
from harness.tracking.local_store import open_tracking_store
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record, add_checksum
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sync import merge_tags, run_stamp

ROOT = Path(__file__).resolve().parents[1]
# what a real pretraining reports
CURVE = "align effective_rank ema_updates learning_rate loss projection_norm representation_norm spread tau uniform"


@dataclass(frozen=True)
class Goal:
    """A command that is measured, with the longest time it may take."""

    name: str
    command: str
    seconds: float
    forget: bool = False  # whether the files of runs and MLflow are removed from the page cache first


GOALS = (
    Goal("everything, cold", "report tables", 20.0, forget=True),
    Goal("everything, warm", "report tables", 20.0),
    Goal("one table, cold", "report table5b", 5.0, forget=True),
    Goal("one table, warm", "report table5b", 5.0),
    Goal("sync with nothing to send", "mlflow sync", 40.0),
)
MEMORY_GB = 2.0


def records(first_profile: str) -> Iterator[Record]:
    """Yield a record for every run of every table, profile by profile."""
    outputs: dict[str, str] = {}
    for profile in dict.fromkeys([first_profile, *profile_names()]):
        expansions = {table: expand_table(table, profile).runs() for table in table_ids()}
        metrics: dict[str, set[str]] = {}  # a run has the metrics of all tables that share it
        for table, specs in expansions.items():
            shown = read_table_layout(table, declared_cell_ids(table)).metrics
            for key in specs:
                metrics.setdefault(key, set()).update(shown)
        for key, spec in (run for specs in expansions.values() for run in specs.items()):
            if key not in outputs:
                outputs[key] = hashlib.sha256(key.encode()).hexdigest()
                yield _record(key, spec, sorted(metrics[key]), outputs)


def _record(key: str, spec: RunSpec, metrics: list[str], outputs: dict[str, str]) -> Record:
    draw, started_unix_s = random.Random(key), 1_700_000_000.0 + 100 * len(outputs)
    own = [name for name in metrics if name.startswith("pretrain.") == spec.is_pretraining]
    inputs = {f"dataset:{spec.data.dataset}:1:generated:raw:{part}": "0" * 16 for part in ("train", "test")}
    return Record(
        key=key,
        kind=spec.kind,
        state="done",
        spec=to_json_value(spec),
        commit="c0ffee" * 6,
        code=code_digest(),
        inputs=inputs | {f"run:{needed}": outputs[needed] for needed in spec.needs if needed in outputs},
        output=outputs[key],
        environment={"python": "3.11.9", "torch": "2.11.0", "device": "NVIDIA A100", "host": "node-1", "threads": 8},
        started_unix_s=started_unix_s,
        ended_unix_s=started_unix_s + draw.uniform(1e3, 1e5),
        results={name: draw.uniform(1.0, 90.0) for name in own},
        flags={"collapsed": draw.random() < 0.1} if spec.is_pretraining else {},
        selection={} if spec.is_pretraining else {"chosen": "learning_rate=0.1"},
        cost={"wall_s": draw.uniform(1e3, 1e5), "worker_s": draw.uniform(1e3, 1e5), "updates": 93_000},
    )


def generate(home: Path, profile: str, number: int, points: int) -> None:
    """Write the records and metric logs of finished runs, and their copies in MLflow."""
    runs = RunsFolder(home / "runs")
    tags: dict[str, dict[str, str]] = {}
    for plan in plan_all_tables(read_site()):
        tags |= {
            key: tags.get(key, {}) | merge_tags(key, tags.get(key, {}), new) for key, new in plan.mlflow_tags().items()
        }
    uri = f"sqlite:///{home / 'unfinished.db'}"
    experiment = open_tracking_store(uri).experiment_id()
    with create_engine(uri).begin() as database:
        database.exec_driver_sql("PRAGMA cache_size = -500000")  # in KiB
        for record in itertools.islice(records(profile), number):
            folder, draw = runs.run_folder(record.key) / "attempt-1", random.Random(record.key)
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "record.json").write_text(json.dumps(add_checksum(record), indent=1, sort_keys=True))
            names = [f"{record.kind}.{name}" for name in (CURVE.split() if record.kind == "pretrain" else ["loss"])]
            curve = [MetricPoint(step, step, {name: draw.random() for name in names}) for step in range(1, points + 1)]
            (folder / "spool.jsonl").write_text("".join(json.dumps(vars(point)) + "\n" for point in curve))
            run_tags = tags[record.key] | mlflow_tags.run_tags(record, run_stamp(runs, record.key), 0)
            _insert_run(database, experiment, record, curve, run_tags)
    (home / "unfinished.db").rename(home / "mlflow.db")


def _insert_run(
    database: Connection, experiment: str, record: Record, curve: list[MetricPoint], tags: dict[str, str]
) -> None:
    """Write a run into MLflow's tables, for which its client needs 60 ms or more; `main` lets the client verify it."""

    def insert(table: str, columns: str, rows: Iterable[tuple[object, ...]]) -> None:
        statement = sql_table(table, *map(column, ["run_uuid", *columns.split(", ")])).insert()
        database.exec_driver_sql(str(statement.compile(database)), [(record.key * 2, *row) for row in rows])

    run = (experiment, tags[mlflow_tags.NAME_TAG], round(record.started_unix_s * 1000), "FINISHED", "active", "", "")
    insert("runs", "experiment_id, name, start_time, status, lifecycle_stage, user_id, artifact_uri", [run])
    insert("tags", "key, value", {**tags, mlflow_tags.KEY_TAG: record.key}.items())
    insert("params", "key, value", mlflow_tags.run_parameters(record.spec))
    final = {mlflow_tags.RESULT_PREFIX + name: value for name, value in record.results.items()}
    final |= {mlflow_tags.COST_PREFIX + name: value for name, value in record.cost.items()}
    points = [*curve, MetricPoint(0, 0, final)]
    for table, kept in (("metrics", points), ("latest_metrics", points[-2:])):
        rows = ((*metric, point.time_unix_ms, point.step, False) for point in kept for metric in point.metrics.items())
        insert(table, "key, value, timestamp, step, is_nan", rows)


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
    parser.add_argument("--points", type=int, default=50, help="points in each run's curves (default: %(default)s)")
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
            generate(home, chosen.profile, chosen.runs, chosen.points)
        runs = len(RunsFolder(home / "runs").keys())
        print(f"{runs} runs, {(home / 'mlflow.db').stat().st_size / 1e6:.0f} MB of MLflow")
        built = set()
        uri = f"sqlite:///{home.resolve() / 'mlflow.db'}"
        if chosen.server:
            from tests.support.programs.mlflow_server import MlflowServer  # noqa: PLC0415  # part of the tests

            uri = stack.enter_context(MlflowServer(Path(scratch), uri)).uri
        seconds, busy, memory = timed("mlflow sync --verify", chosen.profile, home.resolve(), root, uri)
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
