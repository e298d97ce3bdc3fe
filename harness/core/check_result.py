"""The result of one check of `harness doctor`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from harness.core.errors import UserError

State = Literal["ok", "warn", "fail"]


@dataclass(frozen=True, kw_only=True)
class CheckResult:
    """The result of one check of `harness doctor`.

    remedy: what the user should do, with a command if possible.
    node: the name of the machine that was checked; empty if the check does not concern a particular machine.
    """

    name: str
    state: State
    found: str
    remedy: str = ""
    node: str = ""


def ok(name: str, found: str) -> CheckResult:
    return CheckResult(name=name, state="ok", found=found)


def warn(name: str, found: str, remedy: str) -> CheckResult:
    return CheckResult(name=name, state="warn", found=found, remedy=remedy)


def fail(name: str, found: str, remedy: str) -> CheckResult:
    return CheckResult(name=name, state="fail", found=found, remedy=remedy)


def failed(name: str, error: UserError, remedy: str) -> CheckResult:
    """Return the result of a check that raised `error`; `remedy` is used if the error does not contain a remedy."""
    return fail(name, error.problem, error.remedy or remedy)
