"""Try the possible orders of the file operations of processes that work on the same run, or look at it.

After each operation, the test also checks what happens if all processes are killed at this point. The test tries all
orders in which the processes interrupt each other at most `most_switches` times. The processes are threads that execute
the real functions on real files, and stop before each file operation that another process could notice. Each owner
considers the other one dead, and can take over the run at any time, although the other owner still continues.
"""

import io
import math
import os
import shutil
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from harness.core.files import write_json
from harness.tracking import attempts as module
from harness.tracking.attempts import Attempt, TakenOverError, begin_attempt
from harness.tracking.records import MetricLog, Record, RunsFolder

KEY = "a" * 16
STEPS = 1
FACTS: dict[str, Any] = {"key": KEY, "kind": "", "spec": {}, "environment": {}, "started_unix_s": 0.0}
OPERATIONS = ("link", "listdir", "rename", "replace", "scandir", "stat")
PLAIN = (str, int, Path, Record, list, tuple, type(None))


class Killed(BaseException):
    """Raised in a process to end it; any further file operation of the process raises this error again."""


class Process(threading.Thread):
    """A thread that stands for a process, and performs one file operation at a time."""

    def __init__(self, work: Callable[[], object]) -> None:
        super().__init__(daemon=True)
        self._work = work
        self._turn = threading.Semaphore(0)
        self._still = threading.Semaphore(0)
        self.over = self.killed = False
        self.error: Exception | None = None
        self.start()
        self._still.acquire()

    def run(self) -> None:
        try:
            with suppress(Killed, TakenOverError):  # in these two cases, a real process would end too
                self._work()
        except Exception as error:  # `reached` raises errors of this thread again in the main thread
            self.error = error
        self.over = True
        self._still.release()

    def wait(self) -> None:
        """Stop before a file operation until `step` or `kill` is called."""
        if not self.killed:
            self._still.release()
            self._turn.acquire()
        if self.killed:
            raise Killed

    def step(self) -> None:
        self._turn.release()
        self._still.acquire()

    def kill(self) -> None:
        self.killed = True
        if not self.over:
            self.step()
        self.join()

    def state(self) -> list[object]:
        """Return the current position in the code and the local variables, except the names of temporary files."""
        told = list[object]()
        frame = None if self.over else sys._current_frames()[self.ident or 0]
        while frame is not None:
            if "harness/" in frame.f_code.co_filename or frame.f_code.co_filename == __file__:
                known = {name: repr(one) for name, one in frame.f_locals.items() if isinstance(one, PLAIN)}
                known = {name: text for name, text in known.items() if "/." not in text}
                told.append((frame.f_code.co_name, frame.f_lasti, known))
            frame = frame.f_back
        return told


def observed(call: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that does the same as `call`, but first stops if another process could notice the operation.

    Other processes never notice operations on temporary files.
    """

    def operation(*arguments: Any, **options: Any) -> Any:
        process = threading.current_thread()
        paths = [str(one) for one in arguments if KEY in str(one)]
        if isinstance(process, Process) and (process.killed or (paths and "/." not in paths[-1])):
            process.wait()
        return call(*arguments, **options)

    return operation


@pytest.fixture
def storage(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Return a folder in memory, and let processes stop before each operation on its files."""
    for name in OPERATIONS:
        monkeypatch.setattr(os, name, observed(getattr(os, name)))
    monkeypatch.setattr(io, "open", observed(io.open))
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(module, "is_abandoned", lambda _: True)
    monkeypatch.setattr(module, "Heartbeat", lambda _: None)
    monkeypatch.setattr(module, "_count_deaths", lambda *_: 0)
    monkeypatch.setattr(module, "INHERITED_FILES", ("checkpoints", "spool.jsonl"))
    monkeypatch.setattr("harness.tracking.records.time.time_ns", lambda: 0)
    memory = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=memory if memory.is_dir() else None) as folder:
        yield Path(folder) / "runs"


def work(commit: str, runs: RunsFolder) -> None:
    """Imitate a training run: resume it, report and save each step, and write the results."""
    attempt = begin_attempt(runs, KEY, lambda _: Record(state="running", commit=commit, **FACTS))
    if not isinstance(attempt, Attempt):
        return
    try:
        train(attempt.folder)
    except OSError as error:  # another process has deleted the checkpoints of this process
        attempt.end(Record(state="failed", commit=commit, error=str(error), **FACTS))
    attempt.end(Record(state="done", commit=commit, **FACTS))


def train(folder: Path) -> None:
    log = MetricLog(folder / "spool.jsonl")
    saved = folder / "checkpoints"
    done = max((int(path.name) for path in saved.glob("*")), default=0)
    log.drop_after(done)
    for step in range(done + 1, STEPS + 1):
        log.append(step, {"loss": float(step)})
        write_json(saved / str(step), step)


def look(runs: RunsFolder) -> None:
    """Read a run as a report does, and check that a finished run has all steps."""
    record = runs.read(KEY)
    if record is not None and record.state == "done":
        assert steps(runs) == list(range(1, STEPS + 1))


def steps(runs: RunsFolder) -> list[int]:
    return [point.step for point in MetricLog(runs.attempt_folder(KEY) / "spool.jsonl").read()]


def reached(
    runs: RunsFolder, works: Sequence[Callable[[RunsFolder], None]], schedule: Sequence[int]
) -> tuple[int, list[int]]:
    """Let processes perform operations in the order of `schedule`, and then kill them all.

    Return a hash of the state before the processes were killed, and the indices of the processes that had not finished.
    """
    shutil.rmtree(runs.path, ignore_errors=True)
    processes = [Process(partial(one, runs)) for one in works]
    for number in schedule:
        processes[number].step()
    going = [number for number, process in enumerate(processes) if not process.over]
    visible = sorted(path for path in runs.path.rglob("*") if path.is_file() and "/." not in str(path))
    state = hash(repr(([(path, path.read_bytes()) for path in visible], [process.state() for process in processes])))
    for process in processes:
        process.kill()
        if process.error is not None:
            raise process.error
    return state, going


ONE = partial(work, "one")
TWO = partial(work, "two")
SOAK = [pytest.mark.soak, pytest.mark.timeout(1800)]


@pytest.mark.parametrize(
    ("works", "most_switches"),
    [
        pytest.param((ONE, look), 1, marks=pytest.mark.slow, id="owner and look, one switch"),
        pytest.param((ONE, TWO), 1, marks=pytest.mark.slow, id="two owners, one switch"),
        pytest.param((ONE, look), math.inf, marks=SOAK, id="owner and look"),
        pytest.param((ONE, TWO), 3, marks=SOAK, id="two owners"),
        pytest.param((ONE, TWO, look), 1, marks=SOAK, id="two owners and look"),
    ],
)
def test_no_interleaving_changes_a_finished_run_or_blocks_an_unfinished_one(
    storage: Path, works: Sequence[Callable[[RunsFolder], None]], most_switches: float
) -> None:
    runs = RunsFolder(storage)
    known = set[tuple[object, ...]]()
    waiting: list[tuple[tuple[int, ...], float, Record | None]] = [((), most_switches, None)]
    while waiting:
        schedule, switches, final = waiting.pop()
        state, going = reached(runs, works, schedule)
        if (state, switches, schedule[-1:]) in known:
            continue
        known.add((state, switches, schedule[-1:]))
        found = runs.read(KEY)
        assert final is None or found == final, f"a finished run has changed: {schedule}"
        final = found if found is not None and found.state == "done" else None
        for number in going:
            left = switches - (bool(schedule) and number != schedule[-1] and schedule[-1] in going)
            waiting += [((*schedule, number), left, final)] if left >= 0 else []
        work("later", runs)
        assert getattr(runs.read(KEY), "state", None) == "done", schedule
        assert steps(runs) == list(range(1, STEPS + 1)), schedule
    print(f"{len(known)} states")
    assert len(known) > 100
