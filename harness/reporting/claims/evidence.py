"""Collect the results by which claims are judged from the tables."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from statistics import mean

from harness.reporting.tables.table import Table

EvidenceKey = tuple[str, str, str]  # identifies a result by the id of its table, its cell and its metric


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
        diverged: how many seeds diverged.

    """

    values: Mapping[int, float]
    status: str
    collapsed: int | None = None
    at_paper_scale: bool = True
    runs: tuple[str, ...] = ()
    condition: tuple[object, ...] = ()
    diverged: int = 0

    @property
    def quoted(self) -> bool:
        return self.status == "quoted"

    @property
    def mean(self) -> Fraction:
        return mean(map(to_fraction, self.values.values()))

    def value_for_seed(self, seed: int | None) -> Fraction:
        """Return the result for a seed; if `seed` is None, return the mean over all seeds.

        If the paper quotes the number from other work, the same number is returned for every seed.
        """
        return self.mean if seed is None or self.quoted else to_fraction(self.values[seed])


def to_fraction(number: float) -> Fraction:
    """Return a number as an exact decimal fraction, so that differences of printed numbers can be compared exactly."""
    return Fraction(str(number))


def collect_evidence(tables: Iterable[Table]) -> dict[EvidenceKey, Evidence]:
    """Collect the results that claims need from the tables: our numbers, and numbers that the paper quotes."""
    evidence = {}
    for table in tables:
        for (cell, metric), number in table.numbers.items():
            key = (table.layout.table, cell, metric)
            if number.status == "quoted":
                values = {} if number.paper is None else {0: number.paper.mean}
                evidence[key] = Evidence(values, number.status)
            else:
                at_paper_scale = number.at_paper_scale and not number.stand_in
                runs, condition = (metric, *number.run_keys), (metric, *number.condition)
                evidence[key] = Evidence(
                    number.values, number.status, number.collapsed, at_paper_scale, runs, condition, number.diverged
                )
    return evidence
