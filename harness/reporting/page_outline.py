"""Decide which tables the HTML page shows first, and which it folds away at its end."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from harness.config.cells import is_before_training
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table
from harness.specs.metrics import METRICS


@dataclass(frozen=True)
class TableProgress:
    """A table, and how far its numbers have come.

    Attributes:
        expected: how many numbers of ours the finished table has.
        known: how many of them have a result of at least one seed; a diverged run is a result.
        final: how many of them have the results of all seeds.

    """

    table: Table
    expected: int
    known: int
    final: int

    @property
    def finished(self) -> bool:
        return self.final == self.expected

    @property
    def needs_runs(self) -> bool:
        """Return whether the table shows results of runs, and not settings or the sizes of datasets."""
        return any(number.run_keys for number in self.table.numbers.values())

    @property
    def command(self) -> str:
        """Return the command that makes the missing numbers."""
        layout, profile = self.table.layout, self.table.profile
        if layout.name.startswith("table"):
            return f"make {layout.name} PROFILE={profile}"
        return f"harness run {layout.name} --profile {profile}"


@dataclass(frozen=True)
class PageOutline:
    """The tables of the page, by the part in which they stand.

    Attributes:
        shown: the unfolded tables, the most telling one first.
        begun: the tables in which at least half of the numbers are missing.
        empty: the tables of runs that have no result.
        without_runs: the tables of settings and of the sizes of datasets.

    """

    shown: list[TableProgress]
    begun: list[TableProgress]
    empty: list[TableProgress]
    without_runs: list[TableProgress]


def outline_page(tables: Sequence[Table]) -> PageOutline:
    """Put the most telling table first, then the other finished ones, then those that have most of their numbers.

    The most telling table is a finished one, if possible Table 5b; BYOL's own tables, whose ids
    are numbers, precede those of related papers. If none is finished, it is the one that has come furthest. The other
    tables keep their order.
    """
    counted = [_count_numbers(table) for table in tables]
    with_results = [progress for progress in counted if progress.needs_runs and progress.known]

    def how_telling(progress: TableProgress) -> tuple[bool, float, bool, bool, int]:
        is_of_byol = progress.table.layout.table[0].isdigit()
        is_first = progress.table.layout.table == "5b"
        return progress.finished, progress.known / progress.expected, is_of_byol, is_first, progress.known

    lead = max(with_results, key=how_telling, default=None)
    others = sorted((other for other in with_results if other is not lead), key=lambda other: not other.finished)
    return PageOutline(
        shown=([lead] if lead else []) + [other for other in others if 2 * other.known > other.expected],
        begun=[other for other in others if 2 * other.known <= other.expected],
        empty=[progress for progress in counted if progress.needs_runs and not progress.known],
        without_runs=[progress for progress in counted if not progress.needs_runs],
    )


def find_best_number(table: Table) -> CellNumber | None:
    """Return the highest validation score of a sweep that has all its seeds; None for the tables of the papers."""
    if not table.layout.validation_metric:
        return None
    scores = [
        number
        for number in table.numbers.values()
        if number.metric == table.layout.validation_metric and number.status == "complete"
        if not is_before_training(number.cell) or number.cell in table.imported_cells  # these may stay the best
    ]
    return max(scores, key=lambda number: number.ours or 0.0) if scores else None


def _count_numbers(table: Table) -> TableProgress:
    ours = table.expected_numbers
    return TableProgress(
        table,
        expected=len(ours),
        known=sum(number.ours is not None or number.diverged > 0 for number in ours),
        final=sum(map(_is_final, ours)),
    )


def _is_final(number: CellNumber) -> bool:
    """Return whether no seed of a number is still to come.

    A diverged seed has a value, the chance level, only if the metric counts guesses.
    """
    if number.status != "diverged":
        return number.status in ("complete", "stopped")
    without_value = number.diverged if METRICS[number.metric].guesses is None else 0
    return number.seeds + without_value >= number.seeds_required
