"""Errors that the user can fix and results of checks, with problem and remedy; and text that is safe to show."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Literal

_HIDDEN = "***"
_ADDRESS = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://\S+")
_USER = re.compile(r"(?<=://)(?!/)\S*@")  # match up to the last @, because a password may contain an @ too
_QUERY = re.compile(r"\?\S*")
# Control characters, line separators, and marks that reorder the text around them. Tabs are harmless.
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


class UserError(Exception):
    """An error that the user can fix. The command line prints the error as one sentence and exits with code 2.

    Attributes:
        problem: What is wrong, and in which file or setting.
        remedy: What the user should do; None if `problem` already says so.

    """

    def __init__(self, problem: str, remedy: str | None = None) -> None:
        super().__init__(problem, remedy)  # pickle needs these arguments to create the same error in another process
        self.problem, self.remedy = problem, remedy

    def __str__(self) -> str:
        return self.problem if self.remedy is None else f"{self.problem}; {self.remedy}"


def first_line(error: Exception) -> str:
    """Return the first line of an error message; if the message is empty, return the type of the error."""
    return (str(error).strip().splitlines() or [type(error).__name__])[0]


class ConfigError(UserError):
    """Raised if a command, a file in experiments/ or tables/, or a setting is invalid."""


class DataError(UserError):
    """Raised if a dataset is missing, damaged, or different from what the run expects."""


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


def masked(text: object) -> str:
    """Return `text` with the user, password and query of every address in it replaced by `***`."""
    return _ADDRESS.sub(lambda found: _QUERY.sub(f"?{_HIDDEN}", _USER.sub(f"{_HIDDEN}@", found[0])), str(text))


def one_line(text: object) -> str:
    """Return `text` with line breaks and other control characters escaped, as `\\n` and `\\x1b`.

    Unescaped text from files of unknown origin could add false lines to the output, or send commands to the terminal.
    """
    return _CONTROL.sub(lambda found: found[0].encode("unicode_escape").decode("ascii"), str(text))
