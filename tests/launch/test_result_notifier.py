"""Check that new results are reported in the background, rarely enough, and without danger for the runs."""

from __future__ import annotations

import threading
from queue import Queue
from unittest.mock import Mock

import pytest

from harness.launch.result_notifier import MIN_PAUSE_S, ResultNotifier


def test_pauses_grow_with_the_call_and_an_error_is_said_once(monkeypatch: pytest.MonkeyPatch) -> None:
    said, pauses = list[str](), Queue[float]()
    notifier = ResultNotifier(Mock(side_effect=ValueError("no table")), said.append, iter([0, 0, 1, 4]).__next__)
    monkeypatch.setattr(notifier._stop, "wait", pauses.put)
    with notifier:
        for expected in (MIN_PAUSE_S, 150):
            notifier.notify()
            assert pauses.get() == expected
    assert said == ["the results so far could not be reported (ValueError: no table); the runs continue"]


def test_the_end_waits_for_a_call_and_makes_no_other() -> None:
    begun, ended = threading.Event(), list[bool]()

    def report() -> None:
        begun.set()
        ended.append(notifier._stop.wait())

    with ResultNotifier(report, pytest.fail) as notifier:
        notifier.notify()
        begun.wait()
        notifier.notify()
        assert not ended
    assert ended == [True]
