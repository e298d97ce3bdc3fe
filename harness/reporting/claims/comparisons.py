"""Define the comparisons that a claim can state, such as "above" or "collapsed"."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from fractions import Fraction
from itertools import pairwise

from harness.reporting.claims.evidence import Evidence, to_fraction

# what a claim compares: a number, a cell (`5b:byol`), or the difference of two cells (`5b:byol - 5b:simclr`)
Term = float | str
DIFFERENCE_SEPARATOR = " - "


class TermReader:
    """Returns the numbers to which a claim refers, for one metric, and either for one seed or as means over seeds."""

    def __init__(self, cells: Mapping[tuple[str, str], Evidence], metric: str, seed: int | None) -> None:
        self._cells, self._metric, self._seed = cells, metric, seed

    def number(self, term: Term) -> Fraction:
        if isinstance(term, float):
            return to_fraction(term)
        first, *rest = (self._cells[cell, self._metric].value_for_seed(self._seed) for cell in cells_in_term(term))
        return first - sum(rest)

    def collapsed(self, cell: str, below: Term) -> bool:
        evidence = self._cells[cell, self._metric]
        if evidence.collapsed is None:
            return self.number(cell) < self.number(below)
        return evidence.collapsed > 0

    def diverged(self, cell: str) -> bool:
        return self._cells[cell, self._metric].diverged > 0


def cells_in_term(term: Term) -> list[str]:
    return [] if isinstance(term, float) else term.split(DIFFERENCE_SEPARATOR)


@dataclass(frozen=True, kw_only=True)
class IsAbove:
    """The claim that each of `cells` is higher than `than` by more than `by` points.

    If `by` is -1, for example, the claim also holds for results that are less than 1 point below `than`.
    """

    cells: tuple[str, ...]
    than: Term
    by: float = 0.0

    def holds(self, results: TermReader) -> bool:
        return all(results.number(cell) > results.number(self.than) + to_fraction(self.by) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class IsBelow(IsAbove):
    """The claim that each of `cells` is lower than `than` by more than `by` points."""

    def holds(self, results: TermReader) -> bool:
        return all(results.number(cell) < results.number(self.than) - to_fraction(self.by) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class IsWithin:
    """The claim that each of `cells` differs from `of` by at most `points`."""

    cells: tuple[str, ...]
    of: Term
    points: float

    def holds(self, results: TermReader) -> bool:
        away = (abs(results.number(cell) - results.number(self.of)) for cell in self.cells)
        return all(distance <= to_fraction(self.points) for distance in away)


@dataclass(frozen=True, kw_only=True)
class IsFalling:
    """The claim that each of `cells` has a lower result than the cell before it."""

    cells: tuple[str, ...]

    def holds(self, results: TermReader) -> bool:
        numbers = [results.number(cell) for cell in self.cells]
        return all(a > b for a, b in pairwise(numbers))


@dataclass(frozen=True, kw_only=True)
class IsCollapsed:
    """The claim that each of `cells` collapsed.

    If it is not known whether a cell collapsed, a result lower than `below` counts as a collapse.
    """

    cells: tuple[str, ...]
    below: Term

    def holds(self, results: TermReader) -> bool:
        return all(results.collapsed(cell, self.below) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class IsNotCollapsed(IsCollapsed):
    """The claim that none of `cells` collapsed, with the same definition of a collapse as in `IsCollapsed`."""

    def holds(self, results: TermReader) -> bool:
        return not any(results.collapsed(cell, self.below) for cell in self.cells)


@dataclass(frozen=True, kw_only=True)
class IsDiverged:
    """The claim that each of `cells` diverged."""

    cells: tuple[str, ...]

    def holds(self, results: TermReader) -> bool:
        return all(results.diverged(cell) for cell in self.cells)


Comparison = IsAbove | IsBelow | IsWithin | IsFalling | IsCollapsed | IsNotCollapsed | IsDiverged
COMPARISON_FIELDS = ("above", "below", "within", "falling", "collapsed", "not_collapsed", "diverged")


def comparison_terms(comparison: Comparison) -> list[Term]:
    values = (getattr(comparison, field.name) for field in fields(comparison))
    return [term for value in values for term in (value if isinstance(value, tuple) else (value,))]
