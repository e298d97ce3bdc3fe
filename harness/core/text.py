"""Print text for people, without passwords and control characters, and format lists, durations and sizes."""

import re
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar

Say = Callable[[str], None]  # gets each line of progress
_HIDDEN = "***"
_ADDRESS = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://\S+")
_FILE_ADDRESS = re.compile(r"(file|sqlite[+\w]*):///")
_USER = re.compile(r"^([\w+.-]+:/+)?.*@", re.DOTALL)  # match up to the last @, because a password may contain an @ too
_QUERY = re.compile(r"\?.*", re.DOTALL)
_LONG_HASH = re.compile(r"\b([0-9a-f]{8})[0-9a-f]{56}\b")
# Control characters, line separators, marks that reorder text, and surrogates, which UTF-8 lacks. Tabs are harmless.
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
_PRINTED = ContextVar[set[str]]("printed_notices")


@contextmanager
def unique_notices() -> Iterator[None]:
    """Print each distinct notice only once within this block."""
    token = _PRINTED.set(_PRINTED.get(set()))
    try:
        yield
    finally:
        _PRINTED.reset(token)


def print_notice(line: str) -> None:
    """Print a line to stderr, because stdout is for results."""
    printed = _PRINTED.get(set())
    if line in printed:
        return
    printed.add(line)
    with suppress(BrokenPipeError):  # Ctrl-C also ends a `tee` that reads the output
        print(f"harness: {escape_controls(line)}", file=sys.stderr, flush=True)


def print_line(line: str) -> None:
    """Print a line of a result, or of progress, to stdout."""
    print(escape_controls(line), flush=True)


def mask_secrets(text: object) -> str:
    """Return `text` with the user, password and query of every address in it replaced by `***`."""
    return _ADDRESS.sub(lambda address: mask_address(address[0]), str(text))


def mask_address(address: str) -> str:
    """Hide the user, password and query of one address, even if it has spaces or lacks its scheme."""
    if not _FILE_ADDRESS.match(address):
        address = _USER.sub(rf"\1{_HIDDEN}@", address)
    return _QUERY.sub(f"?{_HIDDEN}", address)


def escape_controls(text: object) -> str:
    """Return `text` with line breaks and other control characters escaped, as `\\n` and `\\x1b`.

    Unescaped text from files of unknown origin could add false lines to the output, or send commands to the terminal.
    """
    return _CONTROL.sub(lambda match: match[0].encode("unicode_escape").decode("ascii"), str(text))


def shorten_hashes(text: object) -> str:
    """Return `text` with only the first digits of each SHA-256, which suffice to tell two of them apart."""
    return _LONG_HASH.sub(r"\1", str(text))


def join_words(words: Iterable[object], conjunction: str = "and") -> str:
    """Return `a, b and c`; empty if there are no words."""
    texts = [str(word) for word in words]
    if len(texts) < 2:
        return "".join(texts)
    return f"{', '.join(texts[:-1])} {conjunction} {texts[-1]}"


def pluralize(number: int, noun: str) -> str:
    """Return a number with its noun in singular or plural, as in `1 run` or `2 runs`."""
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"


def format_duration(seconds: float) -> str:
    """Format a duration as h:mm:ss or m:ss."""
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02d}:{rest:02d}" if hours else f"{minutes}:{rest:02d}"


def format_rough_duration(seconds: float) -> str:
    """Format an estimate or an age in the largest unit of which it has at least two, such as `4 minutes`."""
    for unit, unit_s in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds / unit_s:.0f} {unit}"
    return f"{max(seconds, 0.0):.0f} s"


def format_time_left(seconds: float) -> str:
    """Format a predicted duration with its unit, because `21:12` could be a time of day."""
    return f"about {format_rough_duration(seconds)} left"


def format_bytes(count: float) -> str:
    """Format a number of bytes as MB or GB."""
    return f"{count / 1e9:.1f} GB" if count >= 1e9 else f"{count / 1e6:.1f} MB"
