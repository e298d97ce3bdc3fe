"""Check that the results of a training task do not depend on interruptions or on the number of ranks."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch

from tests.support.ranks import run_on_two_ranks
from tests.support.runs.recorded_run import run_and_record


def assert_resumes_exactly(
    begin: Callable[[], Any], end: Callable[[Any, Path], Any], folder: Path, stops: tuple[int, ...]
) -> None:
    """Check that a run that is stopped and resumed gives exactly the results of an uninterrupted run.

    The run is stopped before each step in `stops`, in separate attempts. `end` gets the task and its folder, and
    returns the task's score.
    """
    whole = begin()
    told = run_and_record(whole, folder / "whole").reports
    score = end(whole, folder / "whole")
    network = whole.network.state_dict()
    assert list(told) == list(range(1, whole.total + 1))
    whole.close()
    for stop in stops:
        assert 0 < stop < whole.total
        here = folder / f"cut{stop}"
        cut = begin()
        _stop(cut, stop)
        with pytest.raises(InterruptedError):
            run_and_record(cut, here)
        cut.close()
        again = begin()
        assert run_and_record(again, here).reports == {step: report for step, report in told.items() if step > stop}
        found = again.network.state_dict()
        assert found.keys() == network.keys()
        assert all(torch.equal(found[name], value) for name, value in network.items())
        assert end(again, here) == score
        again.close()


def _stop(task: Any, stop: int) -> None:
    """Make the task raise InterruptedError before step `stop`."""
    made = task.update

    def update(step: int, batch: Any) -> None:
        if step == stop:
            raise InterruptedError
        made(step, batch)

    task.update = update


def results_after_two_updates(
    task: Any, end: Callable[[Any], dict[str, float]], change: Callable[[Any], None] = lambda _batch: None
) -> dict[str, Any]:
    """Take two steps on batches altered by `change`, and return diagnostics, scores and the network's state."""
    for step, batch in zip(range(2), task.feed(0), strict=False):
        change(batch)
        task.update(step, batch)
    found = {"numbers": {**task.last_metrics(), **end(task)}, **task.network.state_dict()}
    task.close()
    return found


def assert_same_on_two_ranks(
    work: Callable[..., dict[str, Any]], folder: Path, *given: Any, exact: float = 1e-8
) -> None:
    """Check that training on two ranks gives the same results as in one process, in float64.

    `work`, a module-level function, is called with `given` and a folder.
    """
    ranks = run_on_two_ranks(_in_float64, folder, work, given)
    alone = work(*given, folder / "alone")
    for found in ranks:
        assert found.keys() == alone.keys()
        assert found.pop("numbers") == pytest.approx(alone["numbers"], rel=exact)
        for name, value in found.items():
            near = {"rtol": exact, "atol": exact / 100}
            torch.testing.assert_close(value, alone[name], **near, msg=lambda text, name=name: f"{name}: {text}")


def _in_float64(
    _rank: int, folder: Path, work: Callable[..., dict[str, Any]], given: tuple[Any, ...]
) -> dict[str, Any]:
    torch.set_default_dtype(torch.float64)
    return work(*given, folder / "two")


def bitwise_equal(a: Any, b: Any) -> bool:
    """Return whether two values are equal; tensors inside these values must be equal bit for bit."""
    if isinstance(a, torch.Tensor):
        return torch.equal(a, b)
    if isinstance(a, dict):
        return a.keys() == b.keys() and all(bitwise_equal(a[key], b[key]) for key in a)
    if isinstance(a, list | tuple):
        return len(a) == len(b) and all(bitwise_equal(x, y) for x, y in zip(a, b, strict=True))
    return bool(a == b)
