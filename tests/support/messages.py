"""Check which names and values a message contains, so that a test does not depend on the sentence around them."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

import pytest


def mentions(message: object, *names: object) -> bool:
    """Return whether a message contains all of these names or values, in any order.

    A part of a longer word or number does not count: neither `128` nor `0.12` mentions 12.
    """
    return all(re.search(_whole_word(str(name)), str(message)) for name in names)


def _whole_word(name: str) -> str:
    before = r"(?<!\w)" if name[0].isalnum() else ""
    after = r"(?!\w)" if name[-1].isalnum() else ""
    if name[0].isdigit():
        before += r"(?<!\d\.)"
    if name[-1].isdigit():
        after += r"(?!\.\d)"
    return before + re.escape(name) + after


@contextmanager
def raises_naming(kind: type[BaseException], *names: object) -> Iterator[pytest.ExceptionInfo[BaseException]]:
    """Expect an exception of this type whose message mentions all of these names or values."""
    with pytest.raises(kind) as raised:
        yield raised
    missing = [name for name in names if not mentions(raised.value, name)]
    assert not missing, f"{missing} not in the message: {raised.value}"
