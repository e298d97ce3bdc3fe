"""Let several programs compile side by side, each in its own process, and then give each of them the GPU alone."""

import faulthandler
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any

import torch

from bench.gpu.meter import Meter
from bench.gpu.programs import Program
from bench.gpu.workloads import Workload, find_usable_bytes
from harness.config.site_settings import data_folder
from harness.core.compile_cache import use_private_compile_cache
from harness.core.parallel_map import usable_cores
from harness.specs.datasets import find_prepared_datasets
from harness.training.precision import prepare_device

CORES_PER_COMPILATION = 1.5


@dataclass(frozen=True)
class Job:
    """A program with its workload, and the seconds for which its steps are timed."""

    workload: Workload
    program: Program
    seconds: float


def divide_into_rounds(jobs: Sequence[Job]) -> list[list[Job]]:
    """Return consecutive groups of jobs for whose compilation the cores and the GPU's memory suffice."""
    rounds: list[list[Job]] = [[]]
    for job in jobs:
        compiling = [other for other in (*rounds[-1], job) if other.program.compiles]
        needed_bytes = sum(other.workload.predict_bytes(other.program.task) for other in compiling)
        has_cores = len(compiling) * CORES_PER_COMPILATION <= usable_cores()
        if rounds[-1] and not (has_cores and needed_bytes <= find_usable_bytes(job.workload.device)):
            rounds.append([])
        rounds[-1].append(job)
    return rounds


def measure_round(jobs: Sequence[Job]) -> Iterator[tuple[Job, dict[str, Any] | None]]:
    """Yield each result as soon as it is known, and None for a job that has failed."""
    context = get_context("spawn")
    started = []
    try:
        for job in jobs:
            here, there = context.Pipe()
            process = context.Process(target=_execute, args=(job, there))
            process.start()
            there.close()
            started.append((job, process, here))
        for _, _, pipe in started:
            with suppress(EOFError):  # the job has failed, which its exit code says below
                pipe.recv()
        for job, process, pipe in started:
            with suppress(EOFError, ConnectionError):  # the job has ended
                pipe.send("your turn")
                while True:
                    yield job, pipe.recv()
            process.join()
            if process.exitcode:
                print(f"{job.workload.name}, {job.program.task}: exit code {process.exitcode}", file=sys.stderr)
                yield job, None
    finally:
        for _, process, _ in started:
            process.kill()


def _execute(job: Job, pipe: Connection) -> None:
    def wait_for_turn() -> None:
        pipe.send("ready")
        pipe.recv()

    faulthandler.enable()
    workload = job.workload
    use_private_compile_cache()
    find_prepared_datasets(data_folder())
    torch.set_num_threads(workload.cores)
    prepare_device(workload.pretraining.precision, workload.device)
    meter = Meter(workload.device, job.seconds, wait_for_turn, pipe.send)
    if not job.program.compiles:
        wait_for_turn()
        meter.has_turn = True
    job.program.train(workload, meter)
