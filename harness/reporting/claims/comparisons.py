"""Define the comparisons that a claim can state, such as "above" or "collapsed"."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from fractions import Fraction
from itertools import pairwise

from harness.reporting.claims.evidence import Evidence, exact

# what a claim compares: a number, a cell (`5b:byol`), or the difference of two cells (`5b:byol - 5b:simclr`)
Term = float | str
MINUS = " - "


class Reading:
    """Returns the numbers to which a claim refers, for one metric, and either for one seed or as means over seeds."""

    def __init__(self, cells: Mapping[tuple[str, str], Evidence], metric: str, seed: int | None) -> None:
        self._cells, self._metric, self._seed = cells, metric, seed

    def number(self, term: Term) -> Fraction:
        if isinstance(term, float):
            return exact(term)
        first, *rest = (self._cells[cell, self._metric].at(self._seed) for cell in cells_of(term))
        return first - sum(rest)

    def collapsed(self, cell: str, below: Term) -> bool:
        evidence = self._cells[cell, self._metric]
        if evidence.collapsed is None:
            return self.number(cell) < self.number(below)
        return evidence.collapsed > 0


def cells_of(term: Term) -> list[str]:
    return [] if isinstance(term, float) else term.split(MINUS)


@dataclass(frozen=True, kw_only=True)
class Above:
    """The claim that each of `cells` is higher than `than` by more than `by` points.

    If `by` is -1, for example, the claim also holds for results that are less than 1 point below `than`.
    """

    cells: tuple[str, ...]
    than: Term
    by: float = 0.0

    def holds(self, reading: Reading) -> bool:
        return all(reading.number(cell) > reading.number(self.than) + exact(self.by) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class Below(Above):
    """The claim that each of `cells` is lower than `than` by more than `by` points."""

    def holds(self, reading: Reading) -> bool:
        return all(reading.number(cell) < reading.number(self.than) - exact(self.by) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class Within:
    """The claim that each of `cells` differs from `of` by at most `points`."""

    cells: tuple[str, ...]
    of: Term
    points: float

    def holds(self, reading: Reading) -> bool:
        away = (abs(reading.number(cell) - reading.number(self.of)) for cell in self.cells)
        return all(distance <= exact(self.points) for distance in away)


@dataclass(frozen=True, kw_only=True)
class Falling:
    """The claim that each of `cells` has a lower result than the cell before it."""

    cells: tuple[str, ...]

    def holds(self, reading: Reading) -> bool:
        numbers = [reading.number(cell) for cell in self.cells]
        return all(a > b for a, b in pairwise(numbers))


@dataclass(frozen=True, kw_only=True)
class Collapsed:
    """The claim that each of `cells` collapsed.

    If it is not known whether a cell collapsed, a result lower than `below` counts as a collapse.
    """

    cells: tuple[str, ...]
    below: Term

    def holds(self, reading: Reading) -> bool:
        return all(reading.collapsed(cell, self.below) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class NotCollapsed(Collapsed):
    """The claim that none of `cells` collapsed, with the same definition of a collapse as in `Collapsed`."""

    def holds(self, reading: Reading) -> bool:
        return not any(reading.collapsed(cell, self.below) for cell in self.cells)


Form = Above | Below | Within | Falling | Collapsed | NotCollapsed
FORMS = ("above", "below", "within", "falling", "collapsed", "not_collapsed")


def comparison_terms(form: Form) -> list[Term]:
    values = (getattr(form, field.name) for field in fields(form))
    return [term for value in values for term in (value if isinstance(value, tuple) else (value,))]
