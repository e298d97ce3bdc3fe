"""Define the types of settings with restricted values. `from_dict` enforces the bounds."""

from collections.abc import Sequence
from typing import Annotated, TypeVar

from harness.core.from_dict import Bounds, StructureError

T = TypeVar("T")  # not a `type` statement, whose alias would hide the bounds from `get_type_hints`
MAX_COUNT = 10**9  # more epochs, images or channels are a typo, with which planning would overflow or never end


def _check_count(number: int, key: str) -> None:
    if number > MAX_COUNT:
        raise StructureError(key, f"must be at most {MAX_COUNT}, not {number}")


def _check_not_empty(values: Sequence[float], key: str) -> None:
    if not values:
        raise StructureError(key, "must list at least one value")


def _check_distinct(values: Sequence[float], key: str) -> None:
    if len(set(values)) < len(values):
        raise StructureError(key, f"must list each value once, not {list(values)}")


def _check_ascending(values: Sequence[float], key: str) -> None:
    if list(values) != sorted(values):
        raise StructureError(key, f"must be in ascending order, not {list(values)}")


Finite = Annotated[float, Bounds()]
Positive = Annotated[float, Bounds(above=0)]
NonNegative = Annotated[float, Bounds(at_least=0)]
Share = Annotated[float, Bounds(at_least=0, at_most=1)]
PositiveShare = Annotated[float, Bounds(above=0, at_most=1)]
ShareBelowOne = Annotated[float, Bounds(at_least=0, below=1)]
HueShift = Annotated[float, Bounds(at_least=0, at_most=0.5)]  # half a turn in either direction reaches every hue

PositiveInt = Annotated[int, Bounds(at_least=1), _check_count]
NonNegativeInt = Annotated[int, Bounds(at_least=0)]
NormBatch = Annotated[int, Bounds(at_least=2)]  # one image has no batch statistics

Interval = Annotated[tuple[T, T], _check_ascending]
Choices = Annotated[tuple[T, ...], _check_not_empty, _check_distinct]
RateDrops = Annotated[tuple[Annotated[float, Bounds(above=0, below=1)], ...], _check_distinct, _check_ascending]
