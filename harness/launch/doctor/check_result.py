"""The result of a check, and a timeout for checks that hang."""

from collections.abc import Callable
from concurrent.futures import wait
from dataclasses import dataclass
from typing import Literal

from harness.core.errors import UserError, first_line
from harness.core.parallel_map import start_daemon_call

STORAGE_LIMIT_S = 60.0  # for a few operations on a file system
WORKER_LIMIT_S = 180.0  # for a node's response; importing torch from shared storage can take minutes
STORAGE_REMEDY = "check with `df` that the file system is mounted and responding"


@dataclass(frozen=True)
class CheckResult:
    """One line of `harness doctor`.

    Attributes:
        state: `fail` must be fixed before runs can work; `warn` means that runs are slower or some are skipped.
        check: The subject, such as `gpus` or `storage`.
        where: The node, dataset or server that was checked; empty for the whole cluster.
        found: The measurement or the problem.
        remedy: The advice for a warning or a failure.

    """

    state: Literal["ok", "warn", "fail"]
    check: str
    where: str
    found: str
    remedy: str = ""


def explain_error(check: str, where: str, error: BaseException, remedy: str) -> CheckResult:
    """Convert an exception to a failed check; `remedy` is the fallback if the exception carries no advice."""
    if isinstance(error, UserError):
        return CheckResult("fail", check, where, error.problem, error.remedy or remedy)
    return CheckResult("fail", check, where, first_line(error), remedy)


def call_with_time_limit[T](function: Callable[[], T], seconds: float) -> T:
    """Call a function; if it takes too long, abandon it and raise TimeoutError (an OSError).

    A call that waits for a dead file server cannot be interrupted, so it gets a daemon thread.
    """
    future = start_daemon_call(function, "doctor")
    if not wait([future], seconds).done:
        raise TimeoutError(f"no response within {seconds:g} s")
    return future.result()
