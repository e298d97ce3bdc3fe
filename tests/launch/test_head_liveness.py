"""Check that the loss of Ray's head is reported in time, and that nothing else counts as such a loss."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterable
from types import SimpleNamespace

import pytest

pytest.importorskip("ray.tune")
from harness.launch import head_liveness
from harness.launch.head_liveness import HeadMonitor


def lost_after(answers: Iterable[bool], monkeypatch: pytest.MonkeyPatch) -> int | None:
    """Return after how many checks, ten seconds apart, Ray's head node counts as lost; None if it never does."""
    clock_s, looks, over, script = [0.0], [0], threading.Event(), iter(answers)

    def there() -> bool:
        clock_s[0] += 10.0
        looks[0] += 1
        if (answer := next(script, None)) is None:
            over.set()
        return answer is not False

    lost = threading.Event()
    monkeypatch.setattr(head_liveness, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(head_liveness, "HEAD_TIMEOUT_S", 30.0)
    monkeypatch.setattr(head_liveness, "time", SimpleNamespace(monotonic=lambda: clock_s[0]))
    with HeadMonitor(there, lambda: (lost.set(), over.set())):
        assert over.wait(60)
    return looks[0] if lost.is_set() else None


def test_a_silent_head_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a head node that stops answering is reported HEAD_TIMEOUT_S after its last answer."""
    assert lost_after([True, True, False, False, False], monkeypatch) == 5


def test_each_answer_of_the_head_resets_the_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that each answer of the head node restarts the time after which it counts as lost."""
    assert lost_after([False, False, True] * 5, monkeypatch) is None


def test_a_head_that_accepts_connections_is_alive() -> None:
    """Check that a head node counts as alive if it accepts a connection."""
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        server.listen()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        assert head_liveness.accepts_connections(address)
    assert not head_liveness.accepts_connections(address)


def test_the_shutdown_after_a_sweep_is_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the shutdown of Ray after a sweep is not reported as the loss of the head node."""
    monkeypatch.setattr(head_liveness, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(head_liveness, "HEAD_TIMEOUT_S", 0.0)
    over, lost = threading.Event(), threading.Event()
    watchdog = HeadMonitor(lambda: not over.is_set(), lost.set)
    with watchdog:
        pass
    over.set()
    watchdog._thread.join()
    assert not lost.is_set()
