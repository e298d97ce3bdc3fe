"""Check how a sweep reacts to real signals: the first one requests a stop, and the second one ends the sweep."""

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.core import driver_shutdown
from harness.core.driver_shutdown import DriverShutdown, StoppedBySignal


@pytest.fixture(autouse=True)
def handlers() -> Iterator[None]:
    """Check after each test that the previous signal handlers are restored."""
    before = {number: signal.getsignal(number) for number in (*driver_shutdown.STOP_SIGNALS, signal.SIGALRM)}
    yield
    assert {number: signal.getsignal(number) for number in before} == before
    assert signal.getitimer(signal.ITIMER_REAL) == (0.0, 0.0), "an alarm is still set"


class Sweep:
    """A sweep that receives signals and can be told to start no more runs."""

    def __init__(self, stop: Path) -> None:
        self.stop = stop
        self.closed = 0
        self.said = list[str]()

    def go(self, *numbers: int, wait: bool) -> None:
        """Send the given signals to this process; `wait` says whether the sweep then still waits for its runs."""
        with DriverShutdown() as end:
            end.let_runs_finish(self._close, self.said.append)
            end.raise_if_stopped()
            for number in numbers:
                os.kill(os.getpid(), number)
                time.sleep(0.05)
                assert self.stop.exists()
            if wait:
                tune()
            end.raise_if_stopped()

    def _close(self) -> None:
        self.closed += 1
        self.stop.touch()


def tune() -> None:
    """Wait in short steps, between which signals are handled."""
    ends = time.monotonic() + 60
    while time.monotonic() < ends:
        time.sleep(0.01)
    pytest.fail("no signal was handled")


def hear(number: int) -> None:
    """Send a signal to this process before any run has started."""
    with DriverShutdown():
        os.kill(os.getpid(), number)
        tune()


def leave(code: int) -> None:
    """Raise SystemExit, as Ray does on a SIGTERM while it starts."""
    with DriverShutdown():
        raise SystemExit(code)


@pytest.mark.parametrize("number", driver_shutdown.STOP_SIGNALS)
def test_the_first_signal_requests_a_stop_and_the_second_ends_the_sweep(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    monkeypatch.setattr(driver_shutdown, "DUPLICATE_SIGNAL_SECONDS", 0.01)
    sweep = Sweep(tmp_path / "stop")
    with pytest.raises(StoppedBySignal) as end:
        sweep.go(number, signal.SIGINT, wait=True)
    assert end.value.signal == number
    assert (sweep.closed, len(sweep.said)) == (1, 1)


def test_a_signal_that_is_repeated_at_once_counts_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(driver_shutdown, "DUPLICATE_SIGNAL_SECONDS", 60.0)
    sweep = Sweep(tmp_path / "stop")
    with pytest.raises(StoppedBySignal) as end:
        sweep.go(signal.SIGTERM, signal.SIGTERM, signal.SIGTERM, wait=False)
    assert end.value.signal == signal.SIGTERM
    assert sweep.closed == 1


def test_a_sweep_does_not_wait_forever_for_its_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a sweep gives up waiting for its runs before a job scheduler would kill it."""
    assert driver_shutdown.GRACE_SECONDS < 30
    monkeypatch.setattr(driver_shutdown, "GRACE_SECONDS", 0.1)
    with pytest.raises(StoppedBySignal) as end:
        Sweep(tmp_path / "stop").go(signal.SIGTERM, wait=True)
    assert end.value.signal == signal.SIGTERM


@pytest.mark.parametrize("number", driver_shutdown.STOP_SIGNALS)
def test_a_signal_before_the_first_run_ends_the_sweep_at_once(number: signal.Signals) -> None:
    with pytest.raises(StoppedBySignal) as end:
        hear(number)
    assert end.value.signal == number


def test_ray_s_system_exit_counts_as_a_signal() -> None:
    with pytest.raises(StoppedBySignal):
        leave(signal.SIGTERM)
    with pytest.raises(SystemExit):
        leave(3)
