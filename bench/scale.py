"""Measure a sweep of thousands of short runs, to find out what the harness adds to the time of the runs.

The sweep, its scheduler, Ray Tune, MLflow and all files are those of a real sweep. Only the training is left out: each
run begins as usual, waits for some seconds, and writes its final record. Ray is told that this machine has as many
cores as `--places` says, so that this number of runs is executed at once.
"""

from __future__ import annotations

import argparse
import io
import itertools
import json
import math
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from harness.commands.run import _execute_missing
from harness.config.expand import expand
from harness.core.parallel_map import cores
from harness.execution.context import RunContext
from harness.planning.cost_model import MachineSpeeds
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, make_plan
from harness.planning.site import Site
from harness.tracking.record import Record
from harness.tracking.runs_folder import Runs

LARGE = 512  # number of runs for which the starting time is predicted from the measurements
SAMPLE_SECONDS = 1.0
# the growth of the sweep's memory is measured from this many seconds after `--places` runs have started
SETTLED_SECONDS = 10.0


class Sample(NamedTuple):
    """The memory of the sweep's process at a certain time, and the number of its file operations until then."""

    time_unix_s: float
    memory_mb: float
    operations: int


@contextmanager
def measured(home: Path) -> Iterator[list[Sample]]:
    """Measure the memory of this process, and count its file operations in a folder, once a second."""
    samples, operations, over, real_stat = list[Sample](), itertools.count(), threading.Event(), os.stat

    def count(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(str(home)):
            next(operations)

    def stat(path: Any, **options: Any) -> os.stat_result:
        count("open", (path,))
        return real_stat(path, **options)

    def sample() -> None:
        while not over.wait(SAMPLE_SECONDS):
            pages = int(Path("/proc/self/statm").read_text().split()[1])
            memory_mb = pages * os.sysconf("SC_PAGE_SIZE") / 1e6
            samples.append(Sample(time.time(), memory_mb, next(operations)))

    sys.addaudithook(count)
    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    try:
        with mock.patch("os.stat", stat):
            yield samples
    finally:
        over.set()
        thread.join()


def waiting(seconds: float) -> Callable[..., None]:
    """Return a function that takes the place of a trial, but waits instead of training."""

    def trial(config: dict[str, Any], context: RunContext, scratch: str) -> None:  # the sweep passes arguments by name
        from ray import tune  # noqa: PLC0415  # executed in a process of Ray

        from harness.tracking.attempt import Attempt, begin  # noqa: PLC0415  # executed in a process of Ray
        from harness.tracking.record import Record  # noqa: PLC0415  # executed in a process of Ray

        key, began = config["key"], time.time()
        record = Record(
            key=key,
            kind="pretrain",
            state="running",
            spec={},
            commit="",
            environment={"pid": os.getpid()},
            started_unix_s=began,
        )
        attempt = begin(Runs(Path(context.runs)), key, lambda _: record)
        assert isinstance(attempt, Attempt)
        time.sleep(seconds)
        # for the first run in a process, `cpu_s` is the CPU time that starting the process took
        attempt.end(record.ended("done", time.time(), cost={"cpu_s": time.process_time()}))
        attempt.release()
        tune.report({"state": "done"})

    return trial


def planned(runs: Runs, number: int) -> Plan:
    """Return a plan of `number` pretrainings of Table 5b, with as many seeds as necessary."""

    def pretrainings(seeds: int) -> Plan:
        made = make_plan([expand("5b", "laptop", seeds)], runs, MachineSpeeds(find_machine("cpu", "bench")))
        return replace(made, runs=tuple(run for run in made.runs if run.kind == "pretrain"))

    made = pretrainings(math.ceil(number / len(pretrainings(1).runs)))
    return replace(made, runs=made.runs[:number])


def swept(site: Site, number: int) -> list[Record]:
    """Execute the first `number` runs, without those already finished; return the new records, the earliest first."""
    plan = planned(site.runs, number)
    _execute_missing(plan, site)
    records = [record for run in plan.missing if (record := site.runs.read(run.key))]
    return sorted(records, key=lambda record: record.started_unix_s)


def first_in_their_process(records: Sequence[Record]) -> list[Record]:
    """Return the first run of each process, given all runs in the order of their starts."""
    first: dict[object, Record] = {}
    for record in records:
        first.setdefault(record.environment["pid"], record)
    return list(first.values())


def plain_tune_fill_s(places: int) -> float:
    """Return how long Ray and Tune alone take until they execute `places` empty trials at once."""
    from ray import tune  # noqa: PLC0415  # takes seconds to import

    from harness.scheduling.ray_cluster import connect_to_ray  # noqa: PLC0415  # takes seconds to import

    def trial(config: dict[str, str]) -> None:
        begun = Path(config["folder"])
        (begun / str(os.getpid())).touch()
        while len(os.listdir(begun)) < places:
            time.sleep(1)

    with tempfile.TemporaryDirectory() as begun, tempfile.TemporaryDirectory() as storage:
        began_unix_s = time.time()
        with connect_to_ray(None), redirect_stdout(io.StringIO()):  # Tune prints a line for each trial
            tune.Tuner(
                trial,
                param_space={"folder": begun},
                tune_config=tune.TuneConfig(num_samples=places),
                run_config=tune.RunConfig(storage_path=storage, verbose=0),
            ).fit()
        return max(path.stat().st_mtime for path in Path(begun).iterdir()) - began_unix_s


def training_imports_cpu_s() -> float:
    """Return the CPU time for the imports of a real trial that the waiting trials leave out, above all torch."""
    code = "import time, ray.tune; t = time.process_time(); import harness.scheduling.trial; "
    return float(subprocess.check_output([sys.executable, "-c", f"{code}print(time.process_time() - t)"]))


def measure(runs: int, seconds: float, places: int) -> dict[str, float]:
    """Execute a sweep, and then start it again with some more runs."""
    from harness.scheduling import driver as sweep  # noqa: PLC0415  # takes seconds to import
    from harness.scheduling import ray_cluster  # noqa: PLC0415  # takes seconds to import

    with (
        tempfile.TemporaryDirectory(prefix="bench-scale-") as folder,
        mock.patch.object(sweep, "_trainable", waiting(seconds)),
        mock.patch.object(ray_cluster, "cores", return_value=places),
    ):
        site = Site(
            home=Path(folder), data=Path(folder), tracking_uri=f"sqlite:///{folder}/mlflow.db", threads=1, workers=1
        )
        busy, began_unix_s = time.process_time(), time.time()
        with measured(site.home) as samples:
            records = swept(site, runs)
        busy, again_unix_s = time.process_time() - busy, time.time()
        again = swept(site, runs + places)
        plain_fill_s = plain_tune_fill_s(places)
    first = first_in_their_process(records)[:places]
    full_unix_s = first[-1].started_unix_s
    later = sum(record.started_unix_s > full_unix_s for record in records)
    if len(first) < places or later * seconds / places < 2 * SETTLED_SECONDS:
        raise SystemExit(f"the sweep ended too soon to be measured on {places} places; use more --runs")
    steady = [one for one in samples if one.time_unix_s > full_unix_s + SETTLED_SECONDS]
    steady_s = steady[-1].time_unix_s - steady[0].time_unix_s
    return {
        "sweep_s": records[-1].started_unix_s + seconds - began_unix_s,
        "runs_s": runs * seconds / places,
        "steady_share": (records[-1].started_unix_s - full_unix_s) / (later * seconds / places),
        "fill_s": full_unix_s - began_unix_s,
        "plain_tune_fill_s": plain_fill_s,
        "training_imports_cpu_s": training_imports_cpu_s(),
        "fill_cpu_s": sum(record.cost["cpu_s"] for record in first) / cores(),
        "driver_cpu_s_a_run": busy / runs,
        "restart_s": again[0].started_unix_s - again_unix_s,
        "memory_growth_mb": max(one.memory_mb for one in steady) - steady[0].memory_mb,
        "file_operations_a_second": (steady[-1].operations - steady[0].operations) / steady_s,
    }


def goals(found: dict[str, float]) -> Iterator[tuple[str, float, float]]:
    """Yield a description, the result and its upper limit for each measurement that has a limit."""
    yield "time of the sweep, relative to that of its runs", found["sweep_s"] / found["runs_s"], 1.1
    yield "the same once all places are taken", found["steady_share"], 1.1
    yield "seconds until all places are taken", found["fill_s"], 30
    yield "seconds until a restarted sweep executes runs", found["restart_s"], 30
    yield "growth of the sweep's memory in MB", found["memory_growth_mb"], 200
    yield "file operations of the sweep per second", found["file_operations_a_second"], 100


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=3000)
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each run (default: %(default)s)")
    parser.add_argument("--places", type=int, default=32, help="how many runs are executed at once")
    parser.add_argument("--json", type=Path, help="also write the results to this file")
    parser.add_argument("--strict", action="store_true", help="exit with 1 if a limit is exceeded")
    chosen = parser.parse_args()
    found = measure(chosen.runs, chosen.seconds, chosen.places)
    print(f"{chosen.runs} runs of {chosen.seconds:g} s on {chosen.places} places took {found['sweep_s']:.0f} s")
    # on a cluster, the nodes start these processes at the same time
    print(f"starting a process for each place kept {cores()} cores busy for {found['fill_cpu_s']:.0f} s")
    print(f"Ray Tune without the harness takes {found['plain_tune_fill_s']:.1f} s until all places are taken")
    print(f"a process that really trains needs {found['training_imports_cpu_s']:.1f} s more CPU time for its imports")
    missed = 0
    for told, value, limit in goals(found):
        missed += value > limit
        print(f"{told}: {value:.3g} ({'pass' if value <= limit else 'MISS'}, limit {limit:g})")
    cpu_s = found["driver_cpu_s_a_run"]
    print(f"CPU time of the sweep for each run: {cpu_s:.3g} s, so it needs {LARGE * cpu_s:.0f} s to start {LARGE} runs")
    if chosen.json:
        chosen.json.write_text(json.dumps({**vars(chosen), **found}, default=str, indent=1))
    return int(chosen.strict and missed > 0)


if __name__ == "__main__":
    raise SystemExit(main())
