"""Time steps on a CPU or a GPU; several steps take turns, so that other load on the machine affects all equally."""

import time
from collections.abc import Callable
from functools import partial
from statistics import median
from typing import Any

import torch
from torch.profiler import ProfilerActivity, profile

Step = Callable[[], Any]
Turn = Callable[[], float]  # a function that runs a step several times and returns its mean time in milliseconds


def synchronize(device: torch.device) -> None:
    """Wait until a GPU has finished its work; do nothing for a CPU."""
    if device.type != "cpu":
        torch.cuda.synchronize(device)


def time_step(step: Step, device: torch.device, least_s: float) -> float:
    """Repeat a step for at least `least_s` seconds, and return its mean time in milliseconds."""
    clock = time.process_time if device.type == "cpu" else time.perf_counter
    began = clock()
    made = 0
    while True:
        step()
        made += 1
        synchronize(device)
        seconds = clock() - began
        if seconds >= least_s:
            return 1e3 * seconds / made


def prepare_turn(step: Step, device: torch.device, least_s: float) -> Turn:
    """Return a function that measures the mean time of `step` in milliseconds.

    First execute the step twice, so that its kernels are compiled and selected.
    """
    step()
    step()
    return partial(time_step, step, device, least_s)


def measure_in_turns(ways: dict[str, Turn], turns: int) -> dict[str, float]:
    """Measure the implementations in turn, and return the median time of each."""
    times: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(turns):
        for name, turn in ways.items():
            times[name].append(turn())
    return {name: median(measured) for name, measured in times.items()}


def busy_ms(step: Step, device: torch.device, steps: int = 10) -> float:
    """Return how many milliseconds a device computes in a step; kernels that run at the same time count once."""
    kind = ProfilerActivity.CPU if device.type == "cpu" else ProfilerActivity.CUDA
    with profile(activities=[kind]) as profiler:
        for _ in range(steps):
            step()
        synchronize(device)
    busy = reached = 0.0
    events = [one for one in profiler.events() if one.device_type.name == kind.name and not one.is_user_annotation]
    for span in sorted((one.time_range for one in events), key=lambda span: span.start):
        busy += max(0.0, span.end - max(span.start, reached))
        reached = max(reached, span.end)
    return busy / 1e3 / steps
