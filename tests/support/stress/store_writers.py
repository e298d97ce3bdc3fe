"""Start many processes that report runs to one store as fast as possible, to test its behaviour under concurrency.

Processes work in pairs, which simulate two sweeps of the same table. Each process trains its own runs, resumes some of
them from a checkpoint, and sends the runs of both processes of its pair. All processes connect to a new database at the
same moment. As on several nodes, no process sees the lock files of the others.
"""

import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing import get_context
from multiprocessing.connection import wait
from multiprocessing.synchronize import Event
from pathlib import Path
from queue import Empty
from typing import Any

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.tracking.mlflow.client import Mlflow
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import TrackingError

METRICS = ("pretrain.loss", "pretrain.spread", "pretrain.alignment", "pretrain.learning_rate")
# the seeds of one cell, which the writers divide among themselves; a writer that has used its own up only sends
SEEDS = 200
# the number of points that a run reports between two transfers to the store
POINTS = 25
# how often each run sends its new points to the store
ROUNDS = 8
# after this number of transfers to the store, every second run resumes from an earlier checkpoint
RESUMED = 4
# timeout for importing MLflow in many processes at the same time
START_SECONDS = 240
# timeout for sending the remaining data to the store
END_SECONDS = 120


@dataclass(frozen=True)
class AnswerCounts:
    """Two arrays that all processes share: for each writer, how often the store answered, and how often it did not."""

    answered: Any
    refused: Any


class Writer:
    """One of the processes that write to the store."""

    def __init__(self, uri: str, folder: Path, number: int, counts: AnswerCounts, table: TableSpec) -> None:
        self._runs = RunsFolder(folder)
        self._mlflow = Mlflow(uri, folder.parent)
        self._number, self._counts, self._table = number, counts, table
        self._made = 0

    def train(self, over: Event) -> None:
        """Simulate one run: write its record and its metrics, and send them to the store repeatedly."""
        own = self._list_seeds(self._number)
        if self._made == len(own):
            self.send(own[-1:])
            return
        cell_seed = own[self._made]
        key = cell_seed.encoder_key
        record = Record(
            key=key,
            kind="pretrain",
            state="running",
            spec={"kind": "pretrain", "seed": self._made, "model": {"encoder": "resnet50"}},
            commit="c0ffee",
            environment={},
            started_unix_s=time.time(),
        )
        self._made += 1
        self._runs.write(record)
        spool = self._runs.metric_log(key)
        step = 0
        for done in range(ROUNDS):
            for _ in range(POINTS):
                step += 1
                spool.append(step, {name: step / (place + 3) for place, name in enumerate(METRICS)})
            if done == RESUMED and self._made % 2:
                step -= POINTS // 2
                spool.drop_after(step)
            self.send([cell_seed, *self._list_begun(self._number ^ 1)[-1:]])
            if over.is_set():
                break
        self._runs.write(record.with_end("done", time.time(), results={"pretrain.loss": step / 7}))

    def send(self, cell_seeds: list[CellSeed]) -> bool:
        try:
            self._mlflow.send_rows(self._table, self._table.with_seeds(cell_seeds.__contains__), self._runs, print)
        except TrackingError:
            self._counts.refused[self._number] += 1
            time.sleep(0.2)
            return False
        self._counts.answered[self._number] += 1
        return True

    def send_the_rest(self) -> int:
        """Send all remaining data; return how often the store has not answered this writer."""
        ends = time.monotonic() + END_SECONDS
        while not self.send(self._list_begun(self._number) + self._list_begun(self._number ^ 1)):
            assert time.monotonic() < ends, "the store has not come back in time"
        return int(self._counts.refused[self._number])

    def _list_seeds(self, number: int) -> list[CellSeed]:
        return list(self._table.cell_seeds[number :: len(self._counts.answered)])

    def _list_begun(self, number: int) -> list[CellSeed]:
        return [one for one in self._list_seeds(number) if self._runs.record_file(one.encoder_key).exists()]


def _write(
    uri: str, folder: Path, number: int, table: TableSpec, begin: Any, over: Event, queue: Any, counts: AnswerCounts
) -> None:
    tempfile.tempdir = tempfile.mkdtemp(dir=folder.parent)  # MLflow puts its lock files into this folder
    writer = Writer(uri, folder, number, counts, table)
    begin.wait(START_SECONDS)
    while not over.is_set():
        writer.train(over)
    begin.wait(END_SECONDS)  # as with two sweeps of one table, each ends only when all runs have
    queue.put(writer.send_the_rest())


def _start_writers(writers: int, uri: str, folder: Path, *shared: Any) -> None:
    """Run the writers in copies of this process, because importing MLflow in each writer would take seconds.

    If one writer fails, or if this process gets SIGTERM, the other writers are ended too.
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    table = expand_table("5b", "laptop", SEEDS, "byol")
    processes = [
        get_context("fork").Process(target=_write, args=(uri, folder, number, table, *shared), daemon=True)
        for number in range(writers)
    ]
    for process in processes:
        process.start()
    while not (failed := any(one.exitcode for one in processes)) and any(one.is_alive() for one in processes):
        wait([one.sentinel for one in processes if one.is_alive()])
    sys.exit(int(failed))


def run_writers(uri: str, folder: Path, writers: int, meanwhile: Callable[[AnswerCounts], None]) -> list[int]:
    """Let the writers report to the store at `uri` until `meanwhile` returns.

    When all data has arrived, return for each writer how often the store has not answered it.
    """
    folder.mkdir(parents=True, exist_ok=True)
    context = get_context("spawn")
    begin = context.Barrier(writers + 1)
    over = context.Event()
    queue = context.Queue()
    counts = AnswerCounts(context.Array("i", writers), context.Array("i", writers))
    starter = context.Process(target=_start_writers, args=(writers, uri, folder, begin, over, queue, counts))
    starter.start()
    try:
        begin.wait(START_SECONDS)
        meanwhile(counts)
        over.set()
        begin.wait(END_SECONDS)
        ends = time.monotonic() + END_SECONDS + 60
        refusals: list[int] = []
        while len(refusals) < writers:
            assert time.monotonic() < ends, "a writer has not ended in time"
            assert not starter.exitcode, "a writer failed"
            with suppress(Empty):
                refusals.append(queue.get(timeout=1))
        starter.join(60)
    finally:
        starter.terminate()
    return refusals
