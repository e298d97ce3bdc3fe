"""Read the claims that the papers make about their tables, and judge whether our numbers support them.

The claims are in tables/claims.yaml; docs/verdicts.md explains how they are judged.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, fields, replace
from fnmatch import fnmatchcase
from fractions import Fraction
from itertools import pairwise
from statistics import mean
from typing import Any, Literal

from harness.config.declarations import project_root, read_as
from harness.config.yaml_document import Document, read_yaml
from harness.core.from_dict import unknown
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS

# what a claim compares: a number, a cell (`5b:byol`), or the difference of two cells (`5b:byol - 5b:simclr`)
Term = float | str
Key = tuple[str, str, str]  # identifies a result by the id of its table, its cell and its metric

FINISHED = ("complete", "diverged", "quoted")  # the result of a diverged run is the score of random guessing
EACH = "{each}"
CELL = re.compile(r"[^\s:]+:\S+")
MINUS = " - "


@dataclass(frozen=True)
class Evidence:
    """The results of one cell for one metric, as far as they are needed to judge a claim.

    Attributes:
        values: our result for each seed; a number that the paper quotes from other work is stored as seed 0.
        status: the status of the number in its table, such as `complete` or `pending`.
        collapsed: how many seeds collapsed; None if this is unknown, as for the paper's own runs.
        at_paper_scale: whether the data and the length of the training are the same as in the paper.
        runs: the metric and the keys of the cell's runs; equal for two cells that need the same runs.
        condition: the metric and all settings that affect the cell's runs; equal for two cells that differ only in
            settings without effect.

    """

    values: Mapping[int, float]
    status: str
    collapsed: int | None = None
    at_paper_scale: bool = True
    runs: tuple[str, ...] = ()
    condition: tuple[object, ...] = ()

    @property
    def quoted(self) -> bool:
        return self.status == "quoted"

    @property
    def mean(self) -> Fraction:
        return mean(map(exact, self.values.values()))

    def at(self, seed: int | None) -> Fraction:
        """Return the result for a seed; if `seed` is None, return the mean over all seeds.

        If the paper quotes the number from other work, the same number is returned for every seed.
        """
        return self.mean if seed is None or self.quoted else exact(self.values[seed])


def exact(number: float) -> Fraction:
    """Return a number as an exact decimal fraction, so that differences of printed numbers can be compared exactly."""
    return Fraction(str(number))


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
        instances = [(_terms(form), metric) for form, metric in self.instances]
        return list(dict.fromkeys((cell, metric) for terms, metric in instances for t in terms for cell in cells_of(t)))

    @property
    def absolute(self) -> bool:
        """Return whether the claim gives a value, such as 2 points, that applies only to the paper's data and scale."""
        form = self.form
        if isinstance(form, Within):
            return True
        return isinstance(form, Above) and (isinstance(form.than, float) or form.by != 0)


@dataclass(frozen=True, kw_only=True)
class ClaimsFile:
    claims: tuple[Claim, ...]


@dataclass(frozen=True)
class Judgement:
    """The result of judging a claim; `seeds` says for each seed whether the claim holds."""

    claim: Claim
    state: Literal["holds", "fails", "undecided"]
    seeds: Mapping[int, bool]
    reason: str


def _put(one: str, value: Any) -> Any:
    """Replace `{each}` by the value of `one`, in a single text or in all texts of a tuple."""
    if isinstance(value, tuple):
        return tuple(_put(one, item) for item in value)
    return value.replace(EACH, one) if isinstance(value, str) else value


def _terms(form: Form) -> list[Term]:
    values = (getattr(form, field.name) for field in fields(form))
    return [term for value in values for term in (value if isinstance(value, tuple) else (value,))]


def read_claims() -> tuple[Claim, ...]:
    """Read and check tables/claims.yaml; claims about cells that are in no table are allowed, but stay undecided."""
    document = _document()
    claims = read_as(ClaimsFile, document).claims
    ids: set[str] = set()
    for number, claim in enumerate(claims):
        where = f"claims[{number}]"
        if claim.id in ids:
            raise document.error(f"{where}.id", f"'{claim.id}' is used by two claims")
        ids.add(claim.id)
        if len(claim.forms) != 1:
            raise document.error(where, f"give exactly one of {', '.join(FORMS)}")
        _check_form(claim, document, f"{where}.{next(iter(claim.forms))}")
        if claim.at_least is not None and not 0 < claim.at_least <= len(claim.each):
            raise document.error(f"{where}.at_least", f"must be between 1 and {len(claim.each)}, the length of each")
        for _, metric in claim.instances:
            if not any(fnmatchcase(name, metric) for name in METRICS):
                raise document.error(f"{where}.metric", unknown(metric, METRICS, "metric"))
    return claims


def _document() -> Document:
    return read_yaml(project_root() / "tables" / "claims.yaml")


def _check_form(claim: Claim, document: Document, where: str) -> None:
    if len(claim.form.cells) < (2 if isinstance(claim.form, Falling) else 1):
        raise document.error(where, "names too few cells")
    told = (claim.metric, *(str(term) for term in _terms(claim.form)))
    if any(EACH in term for term in told) != bool(claim.each):
        raise document.error(where, f"needs both a list `each` and {EACH} in its terms, or neither")
    for cell, _ in claim.cells:
        if not CELL.fullmatch(cell):
            raise document.error(
                where, f"'{cell}' is not a cell; write table:cell, such as 5b:byol, or the difference of two cells"
            )


def evidence_of(tables: Iterable[Table]) -> dict[Key, Evidence]:
    """Collect the results that claims need from the tables: our numbers, and numbers that the paper quotes."""
    found = {}
    for table in tables:
        for (cell, metric), number in table.numbers.items():
            key = (table.layout.table, cell, metric)
            if number.status == "quoted":
                values = {} if number.paper is None else {0: number.paper.mean}
                found[key] = Evidence(values, number.status)
            else:
                at_paper_scale = number.at_paper_scale and not number.stand_in
                runs, condition = (metric, *number.run_keys), (metric, *number.condition)
                found[key] = Evidence(number.values, number.status, number.collapsed, at_paper_scale, runs, condition)
    return found


def judged_alone(claims: Iterable[Claim], table: Table) -> tuple[int, int, int]:
    """Return how many of the claims that refer only to this table hold, how many fail, and how many are undecided."""
    evidence = evidence_of([table])
    own = [one for one in claims if {cell.partition(":")[0] for cell, _ in one.cells} == {table.layout.table}]
    states = Counter(judge(one, evidence).state for one in own)
    return states["holds"], states["fails"], states["undecided"]


def judge(claim: Claim, evidence: Mapping[Key, Evidence]) -> Judgement:
    """Judge a claim on the mean results, and on each seed for which all cells of the claim have a result.

    The claim holds if it is true for the means and for every seed, and fails if it is false for the means and for every
    seed. If the means and the seeds disagree, the claim is undecided.
    """
    cells = {key: _find(evidence, *key) for key in claim.cells}
    if reason := _undecidable(claim, cells) or _indistinct(claim, cells):
        return Judgement(claim, "undecided", {}, reason)
    ours = [set(one.values) for one in cells.values() if not one.quoted]
    seeds = {seed: _outcome(claim, cells, seed) for seed in sorted(set.intersection(*ours) if ours else {0})}
    if not seeds:
        return Judgement(claim, "undecided", {}, "its cells have no seed in common")
    means, held = _outcome(claim, cells, None), sum(seeds.values())
    count = f"{held} of {len(seeds)} seeds" if ours else "quoted numbers only"
    if means and held == len(seeds):
        return Judgement(claim, "holds", seeds, count)
    if not means and not held:
        return Judgement(claim, "fails", seeds, count)
    against = ", ".join(str(seed) for seed, holds in seeds.items() if holds != means)
    words = ("holds", "not for") if means else ("fails", "holds for")
    return Judgement(claim, "undecided", seeds, f"{words[0]} for the means, but {words[1]} seeds {against}")


def _outcome(claim: Claim, cells: Mapping[tuple[str, str], Evidence], seed: int | None) -> bool:
    held = [form.holds(Reading(cells, metric, seed)) for form, metric in claim.instances]
    return sum(held) >= (claim.at_least or len(held))


def _find(evidence: Mapping[Key, Evidence], told: str, metric: str) -> Evidence:
    """Return a cell's results for the metric that matches the pattern `metric`.

    If the pattern matches no metric or several metrics, the results count as missing.
    """
    table, _, cell = told.partition(":")
    found = [one for key, one in evidence.items() if key[:2] == (table, cell) and fnmatchcase(key[2], metric)]
    return found[0] if len(found) == 1 else Evidence({}, "pending")


def _undecidable(claim: Claim, cells: Mapping[tuple[str, str], Evidence]) -> str | None:
    """Return the reason why a claim cannot be judged yet, or cannot be judged with the data and scale of our runs.

    Return None if the claim can be judged.
    """
    for (cell, _), one in cells.items():
        if one.status not in FINISHED:
            return f"{cell} is {one.status}"
        if not one.values:
            return f"{cell} has no number"
        if isinstance(claim.form, Collapsed) and 0 < (one.collapsed or 0) < len(one.values):
            return f"{cell} collapsed in {one.collapsed} of {len(one.values)} seeds"
    if all(one.at_paper_scale for one in cells.values()):
        return None
    if claim.absolute:
        return "the claim contains a number of points, which applies only to the paper's data and scale"
    quoted = next((cell for (cell, _), one in cells.items() if one.quoted), None)
    return f"{quoted} is quoted, comparable only at the paper's data and scale" if quoted else None


def _indistinct(claim: Claim, cells: Mapping[tuple[str, str], Evidence]) -> str | None:
    """Return a message if a claim compares two cells that are equal except for settings without effect, else None."""
    for form, metric in claim.instances:
        for one, other in _compared(form):
            first, second = cells[one, metric], cells[other, metric]
            same_run = first.runs and first.runs == second.runs
            if same_run or (first.condition and first.condition == second.condition):
                what = "run" if same_run else "condition"
                return f"cannot be tested here: {one} and {other} are the same {what} at this profile"
    return None


def _compared(form: Form) -> Iterator[tuple[str, str]]:
    """Yield the pairs of cells that a claim compares.

    Two cells are a pair if the claim compares one with the other, or contains the difference of the two.
    """
    match form:
        case Falling():
            pairs: Iterable[tuple[Term, Term]] = pairwise(form.cells)
        case Above():
            pairs = ((cell, form.than) for cell in form.cells)
        case Within():
            pairs = ((cell, form.of) for cell in form.cells)
        case Collapsed():
            return  # a claim about collapse does not compare cells with each other
    for pair in pairs:
        match [cells_of(term) for term in pair]:
            case [[one], [other]]:
                yield one, other
            case differences:
                yield from ((side[0], side[1]) for side in differences if len(side) > 1)
