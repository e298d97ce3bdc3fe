"""Define a claim, which is a statement of a paper about the numbers in its tables."""

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from typing import Any

from harness.reporting.claims.comparisons import (
    FORMS,
    Above,
    Below,
    Collapsed,
    Falling,
    Form,
    NotCollapsed,
    Within,
    cells_of,
    comparison_terms,
)

EACH = "{each}"


@dataclass(frozen=True, kw_only=True)
class Claim:
    """A statement of a paper about its tables.

    Exactly one of the fields `above` to `not_collapsed` is set; it contains the condition that the claim states.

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
    above: Above | None = None
    below: Below | None = None
    within: Within | None = None
    falling: Falling | None = None
    collapsed: Collapsed | None = None
    not_collapsed: NotCollapsed | None = None

    @property
    def forms(self) -> dict[str, Form]:
        return {name: form for name in FORMS if (form := getattr(self, name)) is not None}

    @property
    def form(self) -> Form:
        return next(iter(self.forms.values()))

    @property
    def instances(self) -> list[tuple[Form, str]]:
        """Return the claim's comparison and metric once for each text that replaces `{each}` in them.

        If `each` is empty, return the comparison and the metric once.
        """
        told = [(field.name, getattr(self.form, field.name)) for field in fields(self.form)]
        return [
            (replace(self.form, **{name: _put(one, value) for name, value in told}), self.metric.replace(EACH, one))
            for one in self.each or ("",)
        ]

    @property
    def cells(self) -> list[tuple[str, str]]:
        """Return every cell to which the claim refers, together with its metric, in the order of the claim."""
        instances = [(comparison_terms(form), metric) for form, metric in self.instances]
        return list(dict.fromkeys((cell, metric) for terms, metric in instances for t in terms for cell in cells_of(t)))

    @property
    def absolute(self) -> bool:
        """Return whether the claim gives a value, such as 2 points, that applies only to the paper's data and scale."""
        form = self.form
        if isinstance(form, Within):
            return True
        return isinstance(form, Above) and (isinstance(form.than, float) or form.by != 0)


def _put(one: str, value: Any) -> Any:
    """Replace `{each}` by the value of `one`, in a single text or in all texts of a tuple."""
    if isinstance(value, tuple):
        return tuple(_put(one, item) for item in value)
    return value.replace(EACH, one) if isinstance(value, str) else value
