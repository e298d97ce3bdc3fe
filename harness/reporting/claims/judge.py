"""Judge whether our numbers support a claim; docs/verdicts.md explains the rules."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import combinations
from typing import Literal, NamedTuple

from harness.core.wording import pluralize
from harness.reporting.claims.claim import Claim
from harness.reporting.claims.comparisons import Condition, Contrast, IsMarked
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table
from harness.reporting.tables.verdict import INTERVAL_NAME, critical_value, estimate_paper_spread, standard_deviation
from harness.specs.metrics import METRICS

Evidence = Mapping[str, Sequence[CellNumber]]  # a number for each metric, by cells such as `5b:byol`
ClaimState = Literal["fails", "undecided", "holds"]


@dataclass(frozen=True)
class Judgement:
    """The result of judging a claim; `reason` gives the comparison that decided, or says why none could."""

    claim: Claim
    state: ClaimState
    reason: str


class _Finding(NamedTuple):
    """The result of testing one condition; `statistic` is positive if the condition is true of the means."""

    state: ClaimState
    reason: str
    statistic: float = 0.0

    def rank(self) -> tuple[int, float]:
        return ("fails", "undecided", "holds").index(self.state), self.statistic


def collect_evidence(tables: Iterable[Table]) -> Evidence:
    evidence: dict[str, list[CellNumber]] = {}
    for table in tables:
        for number in table.numbers.values():
            evidence.setdefault(f"{table.layout.table}:{number.cell}", []).append(number)
    return evidence


def count_table_judgements(claims: Iterable[Claim], table: Table) -> tuple[int, int, int]:
    """Return how many of the claims that refer only to this table hold, how many fail, and how many are undecided."""
    evidence = collect_evidence([table])
    table_claims = [claim for claim in claims if claim.tables == [table.layout.table]]
    states = Counter(judge_claim(claim, evidence).state for claim in table_claims)
    return states["holds"], states["fails"], states["undecided"]


def judge_claim(claim: Claim, evidence: Evidence) -> Judgement:
    """Judge a claim by its weakest condition; if it needs only k of its instances, by the k-th strongest of them.

    A claim with many conditions has many chances to fail by luck, and one that needs few of its instances has many
    chances to hold. The tests are corrected for both (a partial conjunction test, Benjamini and Heller 2008).
    """
    needed = claim.at_least or len(claim.instances)
    chances = {"holds": len(claim.instances) - needed + 1, "fails": needed * len(claim.instances[0])}
    weakest = [
        min((_test_condition(one, claim.metric, evidence, chances) for one in conditions), key=_Finding.rank)
        for conditions in claim.instances
    ]
    finding = sorted(weakest, key=_Finding.rank)[-needed]
    count = sum(map(len, claim.instances))
    was_tested = finding.state != "undecided" or finding.statistic
    among = f"; the deciding one of {count} conditions" if count > 1 and was_tested else ""
    return Judgement(claim, finding.state, finding.reason + among)


def _test_condition(condition: Condition, metric: str, evidence: Evidence, chances: Mapping[str, int]) -> _Finding:
    numbers = {}
    for cell in condition.cells:
        matches = [number for number in evidence.get(cell, ()) if fnmatchcase(number.metric, metric)]
        if len(matches) != 1:
            return _Finding("undecided", f"{cell} is pending")
        numbers[cell] = number = matches[0]
        if number.stand_in and not (isinstance(condition, IsMarked) and condition.mark == "collapsed"):
            return _Finding("undecided", "on stand-in data, only collapse is judged")
        if "unrecorded" in number.marks:
            return _Finding("undecided", f"{cell} has a number that no run has recorded")
        if not (0 < number.seeds == number.seeds_required or (number.status == "quoted" and number.paper)):
            return _Finding("undecided", f"{cell} is {number.status}")
    if isinstance(condition, IsMarked):
        return _test_mark(condition, *numbers.popitem())
    obstacle = _find_obstacle(condition, numbers)
    return _Finding("undecided", obstacle) if obstacle else _test_contrast(condition, numbers, chances)


def _test_mark(condition: IsMarked, cell: str, number: CellNumber) -> _Finding:
    mark = "diverged" if number.diverged else condition.mark  # a diverged run says nothing about a collapse
    seeds = number.marks.get(mark, 0)
    reason = f"{cell} {mark} in {seeds} of {pluralize(number.seeds, 'seed')}"
    if mark != condition.mark or 0 < seeds < number.seeds:
        return _Finding("undecided", reason)
    return _Finding("holds" if bool(seeds) == condition.present else "fails", reason)


def _find_obstacle(contrast: Contrast, numbers: Mapping[str, CellNumber]) -> str | None:
    """Return why these finished cells cannot test a contrast, or None if they can."""
    ours = {cell: number for cell, number in numbers.items() if number.values}
    at_any_scale = contrast.states_only_order and len(ours) == len(numbers)
    if not (at_any_scale or all(number.at_paper_scale for number in ours.values())):
        return "a number of points or a quoted result applies only to the paper's data and scale"
    for first, second in combinations(ours, 2):
        if ours[first].condition == ours[second].condition:
            return f"{first} and {second} are the same condition at this profile"
    return None


def _test_contrast(contrast: Contrast, numbers: Mapping[str, CellNumber], chances: Mapping[str, int]) -> _Finding:
    """Test a contrast by a t-test that pairs the seeds; a single seed borrows the spread of the paper's runs."""
    ours = [(factor, numbers[cell]) for cell, factor in contrast.cells.items() if numbers[cell].values]
    differences = _pair_seeds(contrast, numbers)
    if not (seeds := len(differences)):
        return _Finding("undecided", "its cells have no seed in common")
    estimate, most = sum(differences) / seeds, max(number.seeds for _, number in ours)
    in_percent = METRICS[ours[0][1].metric].unit == "percent"
    digits = "+.2f" if in_percent else "+.3g"
    reason = f"{contrast.text} is {estimate:{digits}} in {f'{seeds} of ' * (seeds < most)}{pluralize(most, 'seed')}"
    reason += "".join(f", {one.diverged} of {cell} diverged" for cell, one in numbers.items() if one.diverged)
    if seeds > 1:
        error, freedom = standard_deviation(differences) / math.sqrt(seeds), seeds - 1.0
    elif in_percent and all(number.at_paper_scale for _, number in ours):
        error, freedom = math.hypot(*(factor * estimate_paper_spread(one.paper) for factor, one in ours)), math.inf
        reason += ", assuming the paper's spread"
    else:
        return _Finding("undecided", f"{reason}, so the noise is unknown")
    half = critical_value(freedom) * error
    reason += f" ({INTERVAL_NAME} {estimate - half:{digits}} to {estimate + half:{digits}})"
    # the floor keeps binary rounding errors from deciding between equal numbers
    statistic = min(estimate - contrast.low, contrast.high - estimate) / max(error, 1e-12)
    state: ClaimState = "holds" if statistic > 0 else "fails"
    if abs(statistic) > critical_value(freedom, chances[state]):
        return _Finding(state, reason, statistic)
    return _Finding("undecided", f"within the noise: {reason}", statistic)


def _pair_seeds(contrast: Contrast, numbers: Mapping[str, CellNumber]) -> list[float]:
    """Return the contrast's difference for each seed that all our cells have; a quoted number counts as exact."""
    terms = [(factor, numbers[cell]) for cell, factor in contrast.cells.items()]
    ours = [(factor, number.values) for factor, number in terms if number.values]
    fixed = sum(factor * number.paper.mean for factor, number in terms if number.paper and not number.values)
    fixed -= 0 if isinstance(contrast.baseline, str) else contrast.baseline
    seeds = set.intersection(*(set(values) for _, values in ours)) if ours else set()
    return [fixed + sum(factor * values[seed] for factor, values in ours) for seed in sorted(seeds)]
