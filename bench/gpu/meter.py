"""Time the steps of a program, and record its memory, its kernels and the share of time that the GPU is busy."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from statistics import fmean, median
from typing import Any
from unittest.mock import patch

import torch
from torch.profiler import ProfilerActivity

from harness.core.devices import wait_for_gpu
from harness.training.cuda_graph import CAPTURE_STEP

PROFILED_STEPS = 3
SAMPLE_INTERVAL_S = 0.05
SETTLING_SHARE = 0.25  # of the timed seconds; a loader uses up its lead, and the GPU reaches its clock speed


@dataclass
class Meter:
    """Tells a program when to take a step. The first step compiles, and may share the GPU with other programs.

    Attributes:
        wait_for_turn: returns once no other program uses the GPU or the CPUs.
        report: gets each result.

    """

    device: torch.device
    seconds: float
    wait_for_turn: Callable[[], None]
    report: Callable[[dict[str, Any]], None]
    has_turn: bool = False

    def steps(self, program: str, batch_size: int, lists_kernels: bool = True) -> Iterator[None]:
        """Yield before each step, and report the result after the last one.

        The profiler, which lists the kernels, slows down all later launches of its process, so nothing may follow it.
        """
        result: dict[str, Any] = {"program": program, "batch_size": batch_size, "kernels": []}
        if not self.has_turn:
            yield from self._compile()
        for _ in range(CAPTURE_STEP):
            yield
        torch.cuda.empty_cache()  # cuDNN's search leaves much memory behind
        yield from _time_steps(SETTLING_SHARE * self.seconds)
        if self.device.type == "cpu":
            step_s = yield from _time_steps(self.seconds)
        else:
            torch.cuda.reset_peak_memory_stats()
            with _sample_utilisation() as percentages:
                step_s = yield from _time_steps(self.seconds)
            result["busy_percent"] = fmean(percentages) if percentages else None
            result["memory_gb"] = torch.cuda.max_memory_reserved() / 1e9
            result["host_ms"] = yield from _time_host()
            result["cuda_graph"] = yield from _detect_graph()
        result["images_per_s"] = batch_size / step_s
        if lists_kernels:
            result["kernels"] = yield from _list_kernels(self.device)
        self.report(result)

    def _compile(self) -> Iterator[None]:
        """Yield before the first step, and then wait for this program's turn."""
        # Other programs would mislead cuDNN's search for the fastest kernels. torch remembers cuDNN's choices for each
        # value of `deterministic`, so it searches again afterwards.
        cudnn = torch.backends.cudnn
        limit = cudnn.benchmark_limit
        cudnn.deterministic, cudnn.benchmark_limit = True, 1
        yield
        wait_for_gpu()
        torch.cuda.empty_cache()
        self.wait_for_turn()
        self.has_turn = True
        cudnn.deterministic, cudnn.benchmark_limit = False, limit


def _time_steps(seconds: float) -> Iterator[None]:
    """Yield before each step for at least so many seconds, and return the mean seconds of a step."""
    wait_for_gpu()
    began = time.perf_counter()
    steps = 0
    while not steps or time.perf_counter() - began < seconds:
        yield
        steps += 1
    wait_for_gpu()
    return (time.perf_counter() - began) / steps


def _time_host() -> Iterator[None]:
    """Yield before a few steps, and return the milliseconds in which the host hands a step to an idle GPU."""
    times = []
    for _ in range(PROFILED_STEPS):
        wait_for_gpu()
        began = time.perf_counter()
        yield
        times.append(1000 * (time.perf_counter() - began))
    return median(times)


def _detect_graph() -> Iterator[None]:
    """Yield before one step, and return whether it replays a CUDA graph."""
    graph_class = torch.cuda.CUDAGraph
    with patch.object(graph_class, "replay", autospec=True, side_effect=graph_class.replay) as replay:
        yield
    return replay.called


@contextmanager
def _sample_utilisation() -> Iterator[list[int]]:
    """Collect the percentages of time in which a kernel runs, as nvidia-smi shows them."""
    percentages: list[int] = []
    stop = threading.Event()

    def sample() -> None:
        while not stop.wait(SAMPLE_INTERVAL_S):
            percentages.append(torch.cuda.utilization())

    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    yield percentages
    stop.set()
    thread.join()


def _list_kernels(device: torch.device) -> Iterator[None]:
    """Yield before a few steps, and return each kernel's calls and milliseconds per step; a CPU has operators."""
    activity = ProfilerActivity.CPU if device.type == "cpu" else ProfilerActivity.CUDA
    wait_for_gpu()
    with torch.profiler.profile(activities=[activity]) as profiler:
        for _ in range(PROFILED_STEPS):
            yield
        wait_for_gpu()
    kernels = []
    for event in profiler.key_averages():
        microseconds = event.self_cpu_time_total if device.type == "cpu" else event.self_device_time_total
        if microseconds and not event.is_user_annotation:
            kernels.append((round(microseconds / 1000 / PROFILED_STEPS, 4), event.count / PROFILED_STEPS, event.key))
    return sorted(kernels, reverse=True)
