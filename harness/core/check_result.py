"""The result of one check of `harness doctor`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from harness.core.errors import UserError

CheckState = Literal["ok", "warn", "fail"]


@dataclass(frozen=True, kw_only=True)
class CheckResult:
    """The result of one check of `harness doctor`.

    remedy: what the user should do, with a command if possible.
    node: the name of the machine that was checked; empty if the check does not concern a particular machine.
    """

    name: str
    state: CheckState
    found: str
    remedy: str = ""
    node: str = ""


def ok_result(name: str, found: str) -> CheckResult:
    return CheckResult(name=name, state="ok", found=found)


def warn_result(name: str, found: str, remedy: str) -> CheckResult:
    return CheckResult(name=name, state="warn", found=found, remedy=remedy)


def fail_result(name: str, found: str, remedy: str) -> CheckResult:
    return CheckResult(name=name, state="fail", found=found, remedy=remedy)


def error_result(name: str, error: UserError, remedy: str) -> CheckResult:
    """Return the result of a check that raised `error`; `remedy` is used if the error does not contain a remedy."""
    return fail_result(name, error.problem, error.remedy or remedy)
