"""Compare the speed of our data loader with that of others: `make bench-loader ARGS='FILE [--json FILE]'`.

FILE is a parquet file of JPEGs.

Every data loader runs in a separate process, once on one core and once on all cores (bench/loader_peers.py). The
loaders are measured in turn, so that other load on the machine affects all of them equally. Each result is the median
of several rounds. The results for one core are images per CPU second, which hardly depend on other processes. The
results for all cores are images per second of wall time.

The make target installs every data loader, so the exit code is 1 if any of them cannot be measured.
"""

import argparse
import json
import os
import platform
import select
import shlex
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from statistics import median
from typing import Any

import pyarrow
import pyarrow.parquet as pq

ROOT = Path(__file__).resolve().parents[1]
PEER_PACKAGES = ROOT / ".venv" / "bench"  # contains the package `lightly`, which is not a dependency of the project
PACKAGES = ("torch", "torchvision", "pillow", "numpy", "numba", "ffcv")
ROUND_TIMEOUT_S = 600.0  # seconds within which a data loader must become ready or finish a round
EXIT_TIMEOUT_S = 30.0  # seconds that a data loader's process may take to end
MAX_OTHER_LOAD = 0.05  # a round is undisturbed if other processes use less than this fraction of the CPU cores

Round = dict[str, float]  # the measurements of one round: `images`, `wall`, `cpu` and `others`
# the rounds of each data loader, separately for `one` core and for `all` cores
Rounds = dict[str, dict[str, list[Round]]]
Medians = dict[str, dict[str, float]]


@dataclass(frozen=True)
class LoaderDescription:
    """A data loader in the printed table: its name, and how its work differs from the work of the other loaders."""

    title: str
    work: str


CROP_LOADERS = {
    "ours-crops": LoaderDescription("this project", "bicubic without antialiasing; original JPEGs; NHWC"),
    "torchvision-v1-crops": LoaderDescription("torchvision v1, Pillow", "bicubic, antialiased; original JPEGs; NHWC"),
    "torchvision-v2-crops": LoaderDescription("torchvision v2, tensors", "bicubic, antialiased; original JPEGs; NCHW"),
    "ffcv-crops": LoaderDescription(
        "FFCV", "INTER_AREA; JPEGs re-encoded at quality 90, fast DCT, decoded for each view; NHWC"
    ),
    "decode": LoaderDescription(
        "libjpeg-turbo alone", "only decodes each image once, which every loader must do at least"
    ),
}
FULL_VIEW_LOADERS = {
    "ours": LoaderDescription(
        "this project", "bicubic without antialiasing, exact blur of 23 taps, the paper's jitter"
    ),
    "ours-torchvision-bilinear": LoaderDescription(
        "ours, torchvision style", "bilinear, antialiased; exact blur of 23 taps"
    ),
    "ours-torchvision-bicubic": LoaderDescription(
        "ours, torchvision style", "bicubic, antialiased; exact blur of 23 taps"
    ),
    "torchvision-v1": LoaderDescription("torchvision v1, Pillow", "bicubic, antialiased; exact blur of 23 taps"),
    "torchvision-v2": LoaderDescription("torchvision v2, tensors", "bicubic, antialiased; exact blur of 23 taps"),
    "lightly": LoaderDescription(
        "lightly", "lightly's unchanged BYOLTransform: bilinear, antialiased; Pillow's box blur"
    ),
}


@dataclass(frozen=True)
class SpeedGoal:
    """A performance goal of the project: a ratio of two speeds, with its minimum (`least`) and the value aimed for."""

    claim: str
    ratio: float | None
    least: float
    aim: float

    def verdict(self) -> str:
        """Return one line that says whether the goal was reached."""
        if self.ratio is None:
            return f"not judged  {self.claim}"
        result = "pass" if self.ratio >= self.least else "MISS"
        return f"{result:10}  {self.claim}: {self.ratio:.2f} (minimum {self.least:.2f}, aim {self.aim:.2f})"

    def met(self) -> bool:
        """Return whether the ratio of the two speeds was measured and reaches its minimum."""
        return self.ratio is not None and self.ratio >= self.least


class PeerError(Exception):
    """Raised if a data loader cannot be measured; the message states the reason."""


class LoaderProcess:
    """The process that runs one data loader on certain CPU cores; the process ends when its stdin is closed."""

    def __init__(self, name: str, cpus: set[int], sample: Path, folder: Path) -> None:
        folder.mkdir(parents=True)
        self._log = folder / "log"
        threads = str(len(cpus))
        environment = {
            **os.environ,
            "OMP_NUM_THREADS": threads,
            "NUMBA_NUM_THREADS": threads,
            "PYTHONPATH": str(PEER_PACKAGES),
        }
        allowed = os.sched_getaffinity(0)
        os.sched_setaffinity(0, cpus)  # the child process inherits this restriction to certain CPU cores
        try:
            self._process = subprocess.Popen(
                [sys.executable, str(ROOT / "bench" / "loader_peers.py"), name, str(sample), str(folder)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log.open("w"),
                text=True,
                env=environment,
            )
        finally:
            os.sched_setaffinity(0, allowed)
        self._answer()

    def round(self) -> Round:
        """Let the data loader read images for about two seconds, and return the measurements.

        In the result, `others` is the number of cores that other processes kept busy during the round.
        """
        start = time.perf_counter()
        busy = busy_seconds()
        assert self._process.stdin
        try:
            os.write(self._process.stdin.fileno(), b"\n")
        except BrokenPipeError as error:
            self.end()
            raise PeerError(self._reason()) from error
        result = json.loads(self._answer())
        others = max(0.0, busy_seconds() - busy - result["cpu"]) / (time.perf_counter() - start)
        return {**result, "others": others}

    def end(self) -> None:
        """Close the process's stdin and wait until the process has ended; kill it after a timeout."""
        assert self._process.stdin
        self._process.stdin.close()
        try:
            self._process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    def _answer(self) -> str:
        assert self._process.stdout
        ready, _, _ = select.select([self._process.stdout], [], [], ROUND_TIMEOUT_S)
        answer = self._process.stdout.readline() if ready else ""
        if not answer:
            self.end()
            raise PeerError(self._reason() if ready else f"no answer within {ROUND_TIMEOUT_S:.0f} seconds")
        return answer

    def _reason(self) -> str:
        """Return the line of the traceback that names the exception, or the last line of the log."""
        log_lines = self._log.read_text(errors="replace").splitlines()
        error_lines = [line for line in log_lines if line.partition(":")[0].endswith("Error")]
        return (error_lines or log_lines or [f"exit code {self._process.returncode}"])[-1]


def busy_seconds() -> float:
    """Return the CPU seconds that all processes and other virtual machines have used on this machine's CPUs so far."""
    ours = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    ticks = 0
    for line in Path("/proc/stat").read_text().splitlines():
        name, *numbers = line.split()
        if name in ours:
            user, nice, system, _idle, _wait, irq, softirq, steal, *_ = map(int, numbers)
            ticks += user + nice + system + irq + softirq + steal
    return ticks / os.sysconf("SC_CLK_TCK")


def measure_loaders(sample: Path, rounds: int, folder: Path) -> tuple[Rounds, dict[str, str]]:
    """Return the results of all rounds, and the reason for each data loader that could not be measured."""
    allowed = os.sched_getaffinity(0)
    modes = {"one": {max(allowed)}, "all": allowed}
    results: Rounds = {name: {"one": [], "all": []} for name in {**CROP_LOADERS, **FULL_VIEW_LOADERS}}
    failures: dict[str, str] = {}
    children: dict[tuple[str, str], LoaderProcess] = {}
    try:
        for name in results:
            for mode, cpus in modes.items():
                print_progress(f"starting {name} on {len(cpus)} of {len(allowed)} cores")
                try:
                    children[name, mode] = LoaderProcess(name, cpus, sample, folder / f"{name}-{mode}")
                except PeerError as error:
                    failures[name] = str(error)
        for number in range(rounds):
            print_progress(f"round {number + 1} of {rounds}")
            for (name, mode), child in list(children.items()):
                try:
                    results[name][mode].append(child.round())
                except PeerError as error:
                    failures[name] = str(error)
                    del children[name, mode]
    finally:
        for child in children.values():
            child.end()
    return results, failures


def median_speeds(results: Rounds, cores: int) -> Medians:
    """Return the medians of the rounds: images per CPU second (`one_cpu`, `all_cpu`) and per second of wall time.

    The speed per second of wall time is computed from undisturbed rounds only, unless all rounds were disturbed. A
    round is undisturbed if other processes used little CPU time, no matter how fast the round was.
    """
    medians: Medians = {}
    for name, modes in results.items():
        figures = medians[name] = {}
        for mode, rounds in modes.items():
            quiet = [measurement for measurement in rounds if measurement["others"] < MAX_OTHER_LOAD * cores]
            for clock, chosen in (("cpu", rounds), ("wall", quiet or rounds)):
                if chosen:
                    figures[f"{mode}_{clock}"] = median(
                        measurement["images"] / measurement[clock] for measurement in chosen
                    )
            figures[f"{mode}_quiet"] = len(quiet)
    return medians


def speed_goals(medians: Medians, cores: int) -> list[SpeedGoal]:
    """Return the project's performance goals; a goal has no ratio if one of its two loaders could not be measured."""

    def ratio(name: str, other: str, figure: str = "one_cpu", beneath: str = "one_cpu") -> float | None:
        above = medians[name].get(figure)
        below = medians[other].get(beneath)
        return above / below if above and below else None

    def scaling(name: str) -> float | None:
        quiet = medians[name]["one_quiet"] and medians[name]["all_quiet"]
        return ratio(name, name, "all_wall", "one_wall") if quiet and cores > 1 else None

    least = 0.9 * cores
    aim = float(cores)
    return [
        SpeedGoal(
            "crops on one core, speed relative to torchvision v2", ratio("ours-crops", "torchvision-v2-crops"), 1.2, 1.5
        ),
        SpeedGoal("crops on one core, speed relative to decoding alone", ratio("ours-crops", "decode"), 0.6, 0.75),
        SpeedGoal("complete views on one core, speed relative to lightly", ratio("ours", "lightly"), 2.0, 2.5),
        SpeedGoal(
            "torchvision style (bilinear) on one core, speed relative to lightly",
            ratio("ours-torchvision-bilinear", "lightly"),
            3.0,
            4.0,
        ),
        SpeedGoal(f"crops on {cores} cores, speed relative to one core", scaling("ours-crops"), least, aim),
        SpeedGoal(f"complete views on {cores} cores, speed relative to one core", scaling("ours"), least, aim),
    ]


def format_table(title: str, rows: dict[str, LoaderDescription], medians: Medians, cores: int) -> list[str]:
    """Return the lines of a table; the columns `ours` show how many times as fast this project's loader is."""
    our_speeds = medians[next(iter(rows))]
    lines = ["", title, f"{'':25}{'one core':>10}{'ours':>8}{f'{cores} cores':>10}{'ours':>8}   work"]
    for name, row in rows.items():
        speeds = medians[name]
        one_core = format_speed(speeds.get("one_cpu"), our_speeds.get("one_cpu"), disturbed=False)
        all_cores = format_speed(
            speeds.get("all_wall"),
            our_speeds.get("all_wall") if our_speeds["all_quiet"] else None,
            not speeds["all_quiet"],
        )
        lines.append(f"{row.title:25}{one_core}{all_cores}   {row.work}")
    return lines


def format_speed(speed: float | None, our_speed: float | None, disturbed: bool) -> str:
    """Return the speed of a data loader as text, and how many times as fast our loader is.

    The ratio is left out if the measurement was disturbed.
    """
    ratio = f"{our_speed / speed:.2f} x" if our_speed and speed and not disturbed else "-"
    return f"{f'{speed:.0f}' if speed else '-':>9}{'~' if speed and disturbed else ' '}{ratio:>8}"


def describe_machine() -> dict[str, Any]:
    """Return the CPU, memory, operating system and package versions with which the results were measured."""
    models = [
        line.split(":")[1].strip() for line in Path("/proc/cpuinfo").read_text().splitlines() if "model name" in line
    ]
    versions = {package: installed_version(package) for package in PACKAGES}
    lightly = next(PEER_PACKAGES.glob("lightly-*.dist-info"), None)
    versions["lightly"] = lightly.name.split("-")[1].removesuffix(".dist") if lightly else None
    return {
        "cpu": models[0] if models else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30, 1),
        "system": platform.platform(),
        "python": platform.python_version(),
        "versions": versions,
    }


def installed_version(package: str) -> str | None:
    """Return the version of a package, or None if it is not installed."""
    try:
        return version(package)
    except PackageNotFoundError:
        return None


def print_progress(text: str) -> None:
    """Print progress to stderr."""
    print(text, file=sys.stderr, flush=True)


def main() -> int:
    """Measure all data loaders, print tables and goals, and write the numbers to a file if requested."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sample", type=Path, help="parquet file: full-size JPEGs in a column `image` of {bytes, path}")
    parser.add_argument("--json", type=Path, help="write all numbers to this file")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--strict", action="store_true", help="exit with 1 unless all performance goals are reached")
    arguments = parser.parse_args()
    try:
        columns = pq.read_schema(arguments.sample).names
    except (OSError, pyarrow.ArrowInvalid) as error:
        parser.error(f"{arguments.sample} cannot be read as parquet: {error}")
    if "image" not in columns:
        parser.error(f"{arguments.sample} has no column `image` of {{bytes, path}}")
    with tempfile.TemporaryDirectory(prefix="bench-loader-") as folder:
        results, failures = measure_loaders(arguments.sample.resolve(), arguments.rounds, Path(folder))
    facts = describe_machine()
    medians = median_speeds(results, facts["cores"])
    judged = speed_goals(medians, facts["cores"])
    print("\n".join(format_report(medians, failures, judged, facts, arguments.rounds)))
    if arguments.json:
        content = {
            "command": shlex.join(sys.argv),
            "machine": facts,
            "medians": medians,
            "goals": [{**asdict(goal), "met": goal.met()} for goal in judged],
            "failures": failures,
            "rounds": results,
        }
        arguments.json.write_text(json.dumps(content, indent=1) + "\n")
    if failures:
        return 1
    return int(arguments.strict and not all(goal.met() for goal in judged))


def format_report(
    medians: Medians, failures: dict[str, str], judged: list[SpeedGoal], facts: dict[str, Any], rounds: int
) -> list[str]:
    """Return the lines of the printed report."""
    cores = facts["cores"]
    measured = [figures for figures in medians.values() if "all_wall" in figures]
    quiet = sum(figures["all_quiet"] for figures in measured)
    return [
        f"{facts['cpu']}, {cores} cores; medians of {rounds} rounds, interleaved; batches of 64",
        "one core: images per CPU second; all cores: images per second of wall time",
        f"on all cores {quiet:.0f} of {rounds * len(measured)} rounds were undisturbed; ~ marks disturbed results",
        *format_table("Decode, two crops of 224 pixels, flip: uint8", CROP_LOADERS, medians, cores),
        *format_table("Decode, both views of Table 6, normalised: float32 NCHW", FULL_VIEW_LOADERS, medians, cores),
        "",
        *(goal.verdict() for goal in judged),
        *(f"{'FAIL':10}  {name} was not measured: {why}" for name, why in failures.items()),
    ]


if __name__ == "__main__":
    sys.exit(main())
