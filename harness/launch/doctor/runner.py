"""Run checks in parallel, each with a time limit, so that a server that does not answer cannot block other checks."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from harness.core.check_result import CheckResult, error_result, fail_result
from harness.core.errors import UserError

CHECK_TIMEOUT_S = 60.0  # time limit in seconds; importing torch, FFCV or MLflow from a busy disk may take half of it
Result = TypeVar("Result")


@dataclass(frozen=True)
class Check:
    """A function that checks something; `remedy` is reported if the function raises an error or takes too long."""

    name: str
    function: Callable[[], CheckResult | Iterable[CheckResult]]
    remedy: str
    seconds: float = CHECK_TIMEOUT_S


def run_in_thread(call: Callable[[], Result]) -> Future[Result]:
    """Call a function in a daemon thread, so that the process can exit even if the function never returns."""
    future: Future[Result] = Future()

    def work() -> None:
        try:
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=work, name="check", daemon=True).start()
    return future


def run_checks(checks: Iterable[Check]) -> Iterator[CheckResult]:
    """Run all checks in parallel and yield their results in order.

    A check that raises an error or takes too long has failed.
    """
    began = time.monotonic()
    pending = [(check, run_in_thread(partial(_as_list, check.function))) for check in checks]
    for check, future in pending:
        try:
            yield from future.result(max(0.0, began + check.seconds - time.monotonic()))
        except UserError as error:
            yield error_result(check.name, error, check.remedy)
        except Exception as error:
            late = isinstance(error, TimeoutError) and not future.done()
            problem = f"did not answer within {check.seconds:g} s" if late else _describe_error(error)
            yield fail_result(check.name, problem, check.remedy)


def _as_list(function: Callable[[], CheckResult | Iterable[CheckResult]]) -> list[CheckResult]:
    outcome = function()
    return [outcome] if isinstance(outcome, CheckResult) else list(outcome)


def _describe_error(error: Exception) -> str:
    """Return the type and the message of an error in one line."""
    return " ".join([f"{type(error).__name__}:", *str(error).split()]).removesuffix(":")
