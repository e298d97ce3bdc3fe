"""Run a sweep that reports to an MLflow server with PostgreSQL, and disturb the processes and files involved."""

import json
import os
import random
import resource
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from harness.core.files import write_atomically
from harness.tracking.records import RunsFolder
from tests.support import STARTUP_FOLDER
from tests.support.checkout import Checkout
from tests.support.programs.mlflow_server import MlflowServer
from tests.support.programs.postgres import PostgresServer
from tests.support.stress.sweep_outcome import last_step, processes_of_home

COMMAND = ("run", "table5b", "--seeds", "1")
# the command that gives a program process ids of its own, as a container does
IN_PID_NAMESPACE = ("unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc")
# timeout between two faults, and from the last fault to the end of the sweep; long enough for a busy machine
STEP_SECONDS = 400.0
# Python imports this module first in each process of the sweep; it adds the seconds in a file to the time of day
CHANGED_CLOCK = """
import time
from pathlib import Path

true, step_s = time.time, Path(__file__).with_name("step_s")
time.time = lambda: true() + float(step_s.read_text())
"""
MOST_STEP_S = 7200.0
# Also a part of that module. Once the folder reads/KEY exists, the first two tries of each process to read each file of
# this run fail. The tries are noted there as folders, which a process can make even if it may open or write no file.
FAILING_READS = """
import collections, errno, os, sys

reads, tries = Path(__file__).with_name("reads"), collections.Counter()

def fail_reads(event, arguments):
    if event != "open" or arguments[1] != "r":
        return
    path = str(arguments[0])
    key, name = path.partition("/home/runs/")[2].partition("/")[0], os.path.basename(path)
    if key and tries[key, name] < 3 and (reads / key).exists():
        tries[key, name] += 1
        outcome = "failed" if tries[key, name] < 3 else "passed"
        (reads / key / outcome / name / os.urandom(8).hex()).mkdir(parents=True)
        if outcome == "failed":
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)

sys.addaudithook(fail_reads)
"""
# how often the sweep is started again after a run has failed
FAILED = 2


@dataclass(frozen=True)
class Fault:
    """A fault: its kind, after which fraction of all steps it happens, and how long it lasts.

    The kinds `worker`, `driver`, `server` and `postgres` kill a process. `frozen` stops a worker for a while, `files`
    keeps it from opening files, and `disk` from writing any. `bit` changes a bit in its last checkpoint and kills it,
    and `clock` changes the time of day of all processes of the sweep. `read` kills a worker that has a checkpoint, and
    from then on, the files of its run give read errors.
    """

    kind: str
    share: float
    down_s: float

    def __str__(self) -> str:
        return f"{self.kind} at {self.share:.0%}" + (f" for {self.down_s:.1f} s" if self.down_s else "")


class DisturbedSweep:
    """Runs MLflow, PostgreSQL and the sweep inside a `with` block."""

    def __init__(
        self, checkout: Checkout, steps: dict[str, int], say: Callable[[str], None], data: str, second_sweep: bool
    ) -> None:
        """Prepare the servers; `steps` gives the number of steps of each run by key.

        With `second_sweep`, the same table also runs in another PID namespace; these workers suffer faults too.
        """
        self._isolations: list[tuple[str, ...]] = [(), IN_PID_NAMESPACE] if second_sweep else [()]
        self._checkout, self._steps, self._say = checkout, steps, say
        self._folder = checkout.home.parent
        self._postgres = PostgresServer()
        self._server = MlflowServer(self._folder, self._postgres.uri)
        self.uri = self._server.uri
        clock = self._folder / "clock"
        clock.mkdir()
        startup = (STARTUP_FOLDER / "sitecustomize.py").read_text()
        (clock / "sitecustomize.py").write_text(startup + CHANGED_CLOCK + FAILING_READS)
        self._reads = clock / "reads"
        self._failing_checkpoints = dict[str, str]()
        self._clock_step_s = clock / "step_s"
        self._clock_step_s.write_text("0")
        self._variables = {"MLFLOW_TRACKING_URI": self.uri, "HARNESS_DATA": data, "PYTHONPATH": str(clock)}
        self._pool = ThreadPoolExecutor(2)
        self._starting: dict[str, Future[None]] = {}
        self._failed = 0

    def __enter__(self) -> DisturbedSweep:
        with ExitStack() as stack:
            stack.enter_context(self._postgres)
            stack.enter_context(self._server)
            self._servers = stack.pop_all()
        self._began = time.monotonic()
        self._drivers = {isolation: self._begin(isolation) for isolation in self._isolations}
        return self

    def __exit__(self, *error: object) -> None:
        for driver in self._drivers.values():
            driver.kill()
        self._pool.shutdown()
        self._servers.close()

    def inject(self, fault: Fault, draw: random.Random) -> None:
        """Cause the fault as soon as the sweep has made the stated fraction of its steps."""
        self._until(lambda: self._share() >= fault.share)
        share = self._share()
        causes = {
            "worker": self._kill_worker,
            "driver": self._kill_driver,
            "frozen": self._freeze_worker,
            "files": self._limit_files,
            "disk": self._limit_files,
            "clock": self._change_clock,
            "bit": self._flip_bit,
            "read": self._fail_reads,
        }
        what = causes.get(fault.kind, self._kill_server)(fault, draw)
        self._tell(f"{share:4.0%} of the steps are done: {what}")

    def end(self) -> None:
        """Wait for the end of the sweep, then send MLflow the results that it missed while a server was down."""
        self._until(self._ended)
        self._tell("both sweeps have ended well" if len(self._drivers) > 1 else "the sweep has ended well")
        self._check_read_errors()
        for starting in self._starting.values():
            starting.result()
        sent = self._checkout.harness("mlflow", "sync", **self._variables)
        assert sent.returncode == 0, sent.stdout + sent.stderr
        self._tell(sent.stdout.strip())

    def _begin(self, isolation: tuple[str, ...]) -> subprocess.Popen[str]:
        command = self._checkout.command(*COMMAND, **self._variables)
        with (self._folder / "sweep.log").open("a") as log:
            return subprocess.Popen(**{**command, "args": [*isolation, *command["args"]]}, stdout=log, stderr=log)

    def _ended(self) -> bool:
        return all(driver.poll() == 0 for driver in self._drivers.values())

    def _log(self) -> str:
        return (self._folder / "sweep.log").read_text()[-4000:]

    def _tell(self, what: str) -> None:
        self._say(f"{time.monotonic() - self._began:6.1f} s: {what}")

    def _share(self) -> float:
        made = sum(last_step(self._checkout.home, key) for key in self._steps)
        return made / sum(self._steps.values())

    def _until(self, happens: Callable[[], object]) -> None:
        """Wait for an event, and restart a sweep that ended with a failed run, as a user would."""
        ends = time.monotonic() + STEP_SECONDS
        while not happens():
            assert not self._ended() or happens(), f"the sweep is too short: it ended before all faults\n{self._log()}"
            for isolation, driver in self._drivers.items():
                if code := driver.poll():
                    self._failed += 1
                    assert self._failed <= FAILED, f"the sweep ended again with exit code {code}\n{self._log()}"
                    self._tell(f"the sweep has ended with {code}; the same command again")
                    self._drivers[isolation] = self._begin(isolation)
            assert time.monotonic() < ends, self._log()
            time.sleep(0.05)

    def _worker(self, draw: random.Random) -> tuple[str, int]:
        """Return a run that is being executed, and its process."""
        found: list[tuple[str, int]] = []
        self._until(lambda: found.extend(self._owners()) or found)
        return draw.choice(found)

    def _kill_worker(self, _: Fault, draw: random.Random) -> str:
        key, pid = self._worker(draw)
        os.kill(pid, signal.SIGKILL)
        return f"SIGKILL to process {pid}, which works on {key}"

    def _freeze_worker(self, fault: Fault, draw: random.Random) -> str:
        key, pid = self._worker(draw)
        os.kill(pid, signal.SIGSTOP)
        time.sleep(fault.down_s)
        os.kill(pid, signal.SIGCONT)
        return f"process {pid}, which works on {key}, was frozen for {fault.down_s:.1f} s"

    def _limit_files(self, fault: Fault, draw: random.Random) -> str:
        key, pid = self._worker(draw)
        what, limit = {
            "files": ("open no file", resource.RLIMIT_NOFILE),
            "disk": ("write no file", resource.RLIMIT_FSIZE),
        }[fault.kind]
        _, most = before = resource.prlimit(pid, limit)
        resource.prlimit(pid, limit, (0, most))
        time.sleep(fault.down_s)
        with suppress(ProcessLookupError):  # the process has ended because of the fault
            resource.prlimit(pid, limit, before)
        return f"process {pid}, which works on {key}, could {what} for {fault.down_s:.1f} s"

    def _change_clock(self, _: Fault, draw: random.Random) -> str:
        step_s = draw.uniform(-MOST_STEP_S, MOST_STEP_S)
        write_atomically(self._clock_step_s, str(step_s).encode())
        return f"the clock of the sweep now differs by {step_s:+.0f} s"

    def _freeze_at_checkpoint(self, draw: random.Random) -> tuple[str, int, Path]:
        """Return an unfinished run, its process and its last checkpoint, which the frozen process cannot replace."""
        while True:
            key, pid = self._worker(draw)
            os.kill(pid, signal.SIGSTOP)
            folder = RunsFolder(self._checkout.home / "runs").attempt_folder(key)
            found = sorted(folder.glob("checkpoints/checkpoint-*.pt"))
            if found and not (folder / "record.json").exists():
                return key, pid, found[-1]
            os.kill(pid, signal.SIGCONT)
            time.sleep(0.5)

    def _fail_reads(self, _: Fault, draw: random.Random) -> str:
        key, pid, checkpoint = self._freeze_at_checkpoint(draw)
        (self._reads / key).mkdir(parents=True)
        self._failing_checkpoints[key] = checkpoint.name
        os.kill(pid, signal.SIGKILL)
        return f"the files of {key} now give read errors, and SIGKILL to its process {pid}"

    def _check_read_errors(self) -> None:
        """Check that a checkpoint gave errors and was still read; a run that began again would have equal results."""
        for key, checkpoint in self._failing_checkpoints.items():
            failed = [path.parent.name for path in (self._reads / key).glob("failed/*/*")]
            self._tell(f"{len(failed)} read errors have fired, in {', '.join(sorted(set(failed)))}")
            assert checkpoint in failed, f"{checkpoint} of {key} has given no read error"
            assert (self._reads / key / "passed" / checkpoint).exists(), f"{key} has given up its {checkpoint}"

    def _flip_bit(self, _: Fault, draw: random.Random) -> str:
        key, pid, checkpoint = self._freeze_at_checkpoint(draw)
        content = bytearray(checkpoint.read_bytes())
        place = draw.randrange(len(content))
        content[place] ^= 1 << draw.randrange(8)
        checkpoint.write_bytes(content)
        os.kill(pid, signal.SIGKILL)
        return f"a bit of {checkpoint.name} of {key} was changed, and SIGKILL to its process {pid}"

    def _owners(self) -> list[tuple[str, int]]:
        """Return the runs that are being executed, with their processes."""
        ours = dict[tuple[str, int], int]()
        found = []
        for pid in processes_of_home(self._checkout.home):
            with suppress(OSError):  # the process has ended
                ours[_namespace_and_pid(pid)] = pid
        for path in sorted(self._checkout.home.glob("runs/*/attempt-*/lease.json")):
            try:
                owner = json.loads(path.read_text())
            except FileNotFoundError, json.JSONDecodeError:
                continue  # a process is just creating or deleting this file, because it begins or ends a run
            if pid := ours.get((owner["space"].rpartition("-")[2], owner["pid"])):
                found.append((path.parents[1].name, pid))
        return found

    def _kill_driver(self, _: Fault, __: random.Random) -> str:
        self._drivers[()].kill()
        self._drivers[()].wait(timeout=60)
        self._drivers[()] = self._begin(())
        return "SIGKILL to the driver; the same command again"

    def _kill_server(self, fault: Fault, _: random.Random) -> str:
        service: MlflowServer | PostgresServer = self._server if fault.kind == "server" else self._postgres
        if fault.kind in self._starting:
            self._starting[fault.kind].result()
        service.kill()

        def start() -> None:
            time.sleep(fault.down_s)
            service.start()

        self._starting[fault.kind] = self._pool.submit(start)
        name = "the MLflow server" if fault.kind == "server" else "PostgreSQL"
        return f"SIGKILL to {name}, to be started again after {fault.down_s:.1f} s"


def _namespace_and_pid(pid: int) -> tuple[str, int]:
    """Return the number of a process's PID namespace, and the id that the process has there."""
    ids = next(line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("NSpid:"))
    return str(os.stat(f"/proc/{pid}/ns/pid").st_ino), int(ids.split()[-1])
