"""Time steps on a CPU; several steps take turns, so that other load on the machine affects all equally."""

import time
from collections.abc import Callable
from functools import partial
from statistics import median
from typing import Any

Step = Callable[[], Any]
Turn = Callable[[], float]  # a function that runs a step several times and returns its mean time in milliseconds


def time_step(step: Step, least_s: float) -> float:
    """Repeat a step for at least `least_s` seconds, and return its mean time in milliseconds."""
    began = time.process_time()
    made = 0
    while True:
        step()
        made += 1
        seconds = time.process_time() - began
        if seconds >= least_s:
            return 1e3 * seconds / made


def prepare_turn(step: Step, least_s: float) -> Turn:
    """Return a function that measures the mean time of `step` in milliseconds.

    First execute the step twice, so that its kernels are compiled and selected.
    """
    step()
    step()
    return partial(time_step, step, least_s)


def measure_in_turns(ways: dict[str, Turn], turns: int) -> dict[str, float]:
    """Measure the implementations in turn, and return the median time of each."""
    times: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(turns):
        for name, turn in ways.items():
            times[name].append(turn())
    return {name: median(measured) for name, measured in times.items()}
