"""Put words together for sentences that people read."""

from __future__ import annotations

from collections.abc import Iterable


def join_words(words: Iterable[object]) -> str:
    """Return `a, b and c`; empty if there are no words."""
    texts = [str(word) for word in words]
    return " and ".join(filter(None, (", ".join(texts[:-1]), *texts[-1:])))


def pluralize(number: int, noun: str) -> str:
    """Return a number with its noun in singular or plural, as in `1 run` or `2 runs`."""
    return f"{number} {noun}{'s' * (number != 1)}"
