"""Judge whether our numbers support a claim; docs/verdicts.md explains the rules."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import Literal

from harness.reporting.claims.claim import Claim
from harness.reporting.claims.comparisons import Above, Collapsed, Falling, Form, Reading, Term, Within, cells_of
from harness.reporting.claims.evidence import Evidence, Key, evidence_of
from harness.reporting.tables.table import Table

FINISHED = ("complete", "diverged", "quoted")  # the result of a diverged run is the score of random guessing


@dataclass(frozen=True)
class Judgement:
    """The result of judging a claim; `seeds` says for each seed whether the claim holds."""

    claim: Claim
    state: Literal["holds", "fails", "undecided"]
    seeds: Mapping[int, bool]
    reason: str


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
