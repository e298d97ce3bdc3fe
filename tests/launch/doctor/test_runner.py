"""Test that `harness doctor` reports a hanging or failing check, and still runs all other checks."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.core.check_result import CheckResult, fail_result, ok_result
from harness.core.errors import ConfigError
from harness.launch.doctor import runner
from harness.launch.doctor.runner import Check, run_checks, run_in_thread


def broken() -> CheckResult:
    """Raise an exception, like a check with a programming error."""
    return {}["no such thing"]


def wrong() -> CheckResult:
    """Raise an exception that describes a mistake of the user."""
    raise ConfigError("experiments/profiles/x.yaml:3: no such machine")


def halfway() -> Iterator[CheckResult]:
    """Yield the result of one check, then raise an exception."""
    yield ok_result("halfway", "well so far")
    raise OSError(5, "Input/output error", "/storage")


def test_a_check_that_hangs_is_a_failure(tmp_path: Path) -> None:
    """Check that a hanging check is reported as a failure after its timeout.

    A pipe without a writer blocks its reader in the kernel, as a dead mount does.
    """
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    hangs = Check("storage", lambda: ok_result("storage", pipe.read_text()), "look at the mount", 0.5)
    found = list(run_checks([hangs, Check("other", lambda: ok_result("other", "fine"), "", 60)]))
    assert found == [
        fail_result("storage", "did not answer within 0.5 s", "look at the mount"),
        ok_result("other", "fine"),
    ]
    assert all(thread.daemon for thread in threading.enumerate() if thread.name == "check"), (
        "a hanging check must not keep the process alive"
    )
    pipe.write_text("")  # this lets the hanging check end


def test_a_check_that_raises_an_error_is_a_failure() -> None:
    """Check that an exception in one check is reported as a failure of this check, and that other checks continue."""
    checks = [
        Check("broken", broken, "tell its authors"),
        Check("wrong", wrong, "mend it"),
        Check("halfway", halfway, "look there"),
        Check("late", lambda: run_in_thread(threading.Event().wait).result(0.01) or ok_result("late", ""), "wait"),
        Check("many", lambda: [ok_result("many", "one"), ok_result("many", "two")], ""),
    ]
    assert list(run_checks(checks)) == [
        fail_result("broken", "KeyError: 'no such thing'", "tell its authors"),
        fail_result("wrong", "experiments/profiles/x.yaml:3: no such machine", "mend it"),
        fail_result("halfway", "OSError: [Errno 5] Input/output error: '/storage'", "look there"),
        fail_result("late", "TimeoutError", "wait"),
        ok_result("many", "one"),
        ok_result("many", "two"),
    ]


def test_checks_run_in_parallel() -> None:
    """Check that checks run in parallel: each of ten checks ends only after the other nine have started."""
    together = threading.Barrier(10)
    waiting = Check("waits", lambda: ok_result("waits", str(together.wait() >= 0)), "", seconds=120)
    assert [one.state for one in run_checks([waiting] * 10)] == ["ok"] * 10


def test_timeouts_are_counted_from_the_common_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the timeouts of all checks begin at the same time, so that several hanging checks end together."""
    never, waited_s = threading.Event(), list[float]()

    def result(_: Future[object], timeout: float) -> None:
        waited_s.append(timeout)
        raise TimeoutError

    monkeypatch.setattr(Future, "result", result)
    monkeypatch.setattr(runner, "time", SimpleNamespace(monotonic=lambda: 100.0 + sum(waited_s)))
    found = list(run_checks([Check("hangs", lambda: never.wait() and ok_result("", ""), "", 7.0)] * 20))
    assert {one.found for one in found} == {"did not answer within 7 s"}
    assert waited_s == [7.0] + [0.0] * 19
    never.set()
