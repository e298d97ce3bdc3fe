"""Test the output of `harness doctor`: one line for each finding, one for all healthy nodes, and no passwords."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from dataclasses import replace

import pytest

from harness.cli import main
from harness.core.check_result import CheckResult, fail_result, ok_result, warn_result
from harness.study import study

pytestmark = pytest.mark.usefixtures("elsewhere")
Told = Callable[..., tuple[int, list[str]]]


@pytest.fixture
def told(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Told:
    """Return a function that runs `harness doctor` with given findings, and returns its exit code and output lines."""

    def tell(findings: Iterable[CheckResult]) -> tuple[int, list[str]]:
        monkeypatch.setattr("harness.launch.doctor.all_checks.list_checks", lambda *_: [])
        monkeypatch.setattr(study, "run_checks", lambda _: iter(findings))
        code = main(["doctor", "5b"])
        return code, capsys.readouterr().out.splitlines()

    return tell


def test_each_finding_is_one_line(told: Told) -> None:
    """Check that `harness doctor` prints each finding on one unbroken line, so that it can be searched and copied."""
    long = "x" * 300
    code, lines = told(
        [ok_result("a", long), warn_result("b", "[found]", "do this"), fail_result("c", "found", "do `that`")]
    )
    assert code == 1
    assert lines == [f"ok   a: {long}", "warn b: [found]; do this", "fail c: found; do `that`", "1 ok, 1 warn, 1 fail"]


def test_warnings_are_no_failures(told: Told) -> None:
    """Check that the exit code of `harness doctor` is 0 if there are warnings but no failures."""
    assert told([warn_result("a", "found", "do this")])[0] == 0


def test_healthy_nodes_share_a_line(told: Told) -> None:
    """Check that healthy nodes share one line of output, so that a faulty node among 64 is easy to see."""
    well = [replace(ok_result("memory", f"{number} GB"), node=f"node-{number}") for number in range(63)]
    code, lines = told([*well, replace(fail_result("memory", "1 GB", "more"), node="node-63"), *[well[0]] * 2])
    assert code == 1
    assert lines == [
        "ok   memory on node-0 and 62 more: 0 GB",
        "fail memory on node-63: 1 GB; more",
        "ok   memory on node-0 and 1 more: 0 GB",
        "65 ok, 0 warn, 1 fail",
    ]


def test_the_same_fault_on_two_nodes_is_reported_twice(told: Told) -> None:
    """Check that `harness doctor` prints a separate line for each node that has the same fault."""
    faults = [replace(fail_result("gpus", "none", "a driver"), node=name) for name in ("a", "b")]
    assert told(faults)[1][:2] == ["fail gpus on a: none; a driver", "fail gpus on b: none; a driver"]


def test_passwords_are_not_printed(told: Told) -> None:
    """Check that passwords in the error message of a library are not printed."""
    _, lines = told([fail_result("mlflow", "at https://user:secret@host/ is 401", "open https://user:secret@host/")])
    assert "secret" not in "\n".join(lines)
    assert "host/" in lines[0]


def test_storage_that_does_not_respond_at_the_start(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a mount that does not respond while paths are resolved is reported as a failure after the timeout."""
    never = threading.Event()
    monkeypatch.setattr(study, "read_site", never.wait)
    monkeypatch.setattr(study, "CHECK_TIMEOUT_S", 0.2)
    assert main(["doctor", "5b"]) == 1
    assert "HARNESS_HOME or HARNESS_DATA did not answer within 0.2 s" in capsys.readouterr().out
    never.set()
