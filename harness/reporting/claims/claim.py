"""Define a claim, which is a statement of a paper about the numbers in its tables."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from harness.reporting.claims.comparisons import (
    COMPARISON_FIELDS,
    Comparison,
    Condition,
    IsAbove,
    IsBelow,
    IsFalling,
    IsMarked,
    IsWithin,
)

EACH_PLACEHOLDER = "{each}"


@dataclass(frozen=True, kw_only=True)
class Claim:
    """A statement of a paper about its tables.

    Exactly one of the fields `above` to `marked` is set; it contains the condition that the claim states.

    Attributes:
        metric: the metric that is compared. In the name of a metric, `*` stands for any text, as in `transfer.*`.
        each: texts for which the claim is checked; each of them in turn replaces `{each}` in the claim.
        at_least: the number of texts in `each` for which the claim must hold; None stands for all texts.
        known_failure: the reason why the paper's own numbers contradict the claim.

    """

    id: str
    text: str
    source: str
    metric: str = "linear_imagenet.top1"
    each: tuple[str, ...] = ()
    at_least: int | None = None
    known_failure: str | None = None
    above: IsAbove | None = None
    below: IsBelow | None = None
    within: IsWithin | None = None
    falling: IsFalling | None = None
    marked: IsMarked | None = None

    @property
    def comparisons(self) -> dict[str, Comparison]:
        return {name: comparison for name in COMPARISON_FIELDS if (comparison := getattr(self, name)) is not None}

    @property
    def comparison(self) -> Comparison:
        return next(iter(self.comparisons.values()))

    @cached_property
    def instances(self) -> list[list[Condition]]:
        """Return the claim's conditions for each text that replaces `{each}` in them, or once if `each` is empty."""
        arguments = vars(self.comparison).items()
        filled = ({name: _fill_placeholder(text, value) for name, value in arguments} for text in self.each or ("",))
        return [replace(self.comparison, **values).list_conditions() for values in filled]

    @property
    def cells(self) -> list[str]:
        """Return every cell to which the claim refers, in the order of the claim."""
        return list(dict.fromkeys(cell for conditions in self.instances for one in conditions for cell in one.cells))

    @property
    def tables(self) -> list[str]:
        """Return the ids of the tables to which the claim refers."""
        return list(dict.fromkeys(cell.partition(":")[0] for cell in self.cells))


def _fill_placeholder(text: str, value: Any) -> Any:
    """Replace `{each}` by the value of `text`, in a single text or in all texts of a tuple."""
    if isinstance(value, tuple):
        return tuple(_fill_placeholder(text, item) for item in value)
    return value.replace(EACH_PLACEHOLDER, text) if isinstance(value, str) else value
