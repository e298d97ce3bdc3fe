"""Define the comparisons that a claim can state, and split each into conditions that can be tested one by one."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Literal

# a number, a cell (`5b:byol`), or the difference of two cells (`5b:byol - 5b:simclr`)
Term = float | str
DIFFERENCE_SEPARATOR = " - "


@dataclass(frozen=True)
class Contrast:
    """The condition that `term` minus `baseline` lies between `low` and `high`."""

    term: str
    baseline: Term
    low: float = -math.inf
    high: float = math.inf

    @property
    def cells(self) -> dict[str, int]:
        """Return the factor with which each cell enters the difference."""
        factors: dict[str, int] = {}
        for sign, term in ((1, self.term), (-1, self.baseline)):
            for place, cell in enumerate(term.split(DIFFERENCE_SEPARATOR) if isinstance(term, str) else ()):
                factors[cell] = factors.get(cell, 0) + (-sign if place else sign)
        return factors

    @property
    def states_only_order(self) -> bool:
        return isinstance(self.baseline, str) and {abs(self.low), abs(self.high)} == {0, math.inf}

    @property
    def text(self) -> str:
        terms = map(str, (self.term, self.baseline))
        return " minus ".join(f"({term})" if DIFFERENCE_SEPARATOR in term else term for term in terms)


@dataclass(frozen=True, kw_only=True)
class IsAbove:
    """The claim that each of `cells` is higher than `than` by more than `by` points.

    If `by` is -1, for example, the claim also holds for results that are less than 1 point below `than`.
    """

    cells: tuple[str, ...]
    than: Term
    by: float = 0.0

    def list_conditions(self) -> list[Condition]:
        return [Contrast(cell, self.than, low=self.by) for cell in self.cells]


@dataclass(frozen=True, kw_only=True)
class IsBelow(IsAbove):
    """The claim that each of `cells` is lower than `than` by more than `by` points."""

    def list_conditions(self) -> list[Condition]:
        return [Contrast(cell, self.than, high=-self.by) for cell in self.cells]


@dataclass(frozen=True, kw_only=True)
class IsWithin:
    """The claim that each of `cells` differs from `of` by less than `points`."""

    cells: tuple[str, ...]
    of: str
    points: float

    def list_conditions(self) -> list[Condition]:
        return [Contrast(cell, self.of, -self.points, self.points) for cell in self.cells]


@dataclass(frozen=True, kw_only=True)
class IsFalling:
    """The claim that each of `cells` has a lower result than the cell before it."""

    cells: tuple[str, ...]

    def list_conditions(self) -> list[Condition]:
        return [Contrast(higher, lower, low=0) for higher, lower in pairwise(self.cells)]


@dataclass(frozen=True, kw_only=True)
class IsMarked:
    """The claim that every seed of `cells` has a mark, or that none has it if `present` is false."""

    cells: tuple[str, ...]
    mark: Literal["collapsed", "diverged"]
    present: bool = True

    def list_conditions(self) -> list[Condition]:
        return [replace(self, cells=(cell,)) for cell in self.cells]


Condition = Contrast | IsMarked
Comparison = IsAbove | IsBelow | IsWithin | IsFalling | IsMarked
COMPARISON_FIELDS = ("above", "below", "within", "falling", "marked")
