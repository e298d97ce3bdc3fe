"""Errors that the user can fix, each with a problem and a remedy."""

import errno

GLOO_ERROR_MARKER = "gloo/transport/"  # text by which gloo's errors about broken connections are recognised
PROCESS_DIED = "its process died: killed, crashed, out of memory, or lost with its node"
PORTING_ADVICE = "docs/coming-from.md shows how to translate a solo-learn config into a recipe"
CPU_BUILD_REMEDY = "install torch with CUDA (`HARNESS_TORCH=cuda make setup`)"


class UserError(Exception):
    """An error that the user can fix. The command line prints the error as one sentence and exits with code 2.

    Attributes:
        problem: What is wrong, and in which file or setting.
        remedy: What the user should do; None if `problem` already says so.

    """

    def __init__(self, problem: str, remedy: str | None = None) -> None:
        super().__init__(problem, remedy)  # pickle needs these arguments to create the same error in another process
        self.problem = problem
        self.remedy = remedy

    def __str__(self) -> str:
        return self.problem if self.remedy is None else f"{self.problem}; {self.remedy}"


class ConfigError(UserError):
    """Raised if a command, a file in experiments/ or tables/, or a setting is invalid."""


class CustomCodeError(ConfigError):
    """Raised for a mistake in a user's code. Every attempt would repeat it, so the run is not retried."""


class MethodRefusedError(CustomCodeError):
    """Raised if a user's method fails the method check."""


class DataError(UserError):
    """Raised if a dataset is missing, damaged, or different from what the run expects."""


class FaultyGpuError(RuntimeError):
    """Raised on every rank of a run that has diverged, if the GPUs of `ranks` then fail their self-test."""

    def __init__(self, problem: str, ranks: list[int]) -> None:
        super().__init__(problem, ranks)
        self.problem = problem
        self.ranks = ranks

    def __str__(self) -> str:
        return self.problem


def first_line(error: BaseException) -> str:
    """Return the first line of an error message; if the message is empty, return the type of the error."""
    lines = str(error).strip().splitlines()
    return lines[0] if lines else type(error).__name__


def describe_error(error: BaseException) -> str:
    """Return an error in one line, with its type unless it was written for the user."""
    if isinstance(error, UserError):
        return first_line(error)
    return f"{type(error).__name__}: {first_line(error)}"


def is_disk_full(error: BaseException) -> bool:
    """Return whether an error says that a disk, or the user's quota on it, is full."""
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def classify_custom_error(error: BaseException) -> type[ConfigError]:
    """Return the type for an error that passed through a user's code; disk, GPU or network may be the real cause."""
    markers = (GLOO_ERROR_MARKER, "CUDA error", "cuDNN error", "NCCL", "can't allocate memory")
    if isinstance(error, OSError | MemoryError) or any(marker in str(error) for marker in markers):
        return ConfigError  # another attempt may succeed
    return CustomCodeError
