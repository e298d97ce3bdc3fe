"""Record which cells of a table are selected on the validation split, and which therefore hide their test results."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import BEST_CELL
from harness.reporting.frame import score_cells
from harness.reporting.layouts.sweep_layout import find_validation_metric
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.winners import describe_edges, find_winners

if TYPE_CHECKING:
    import pandas as pd


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The outcome of a comparison on the validation split, as far as it is known.

    Attributes:
        metric: the validation metric by which the cells are compared.
        scores: the merit of each finished cell, so that higher is better.
        winners: the best cell of each row by the row's id and, if all rows have one method, overall (key `best`).
        edges: a sentence for each winner that has the smallest or largest value tried.

    """

    metric: str
    scores: dict[str, float]
    winners: dict[str, str]
    edges: tuple[str, ...]


def select_winners(
    layout: TableLayout, table_spec: TableSpec, frame: pd.DataFrame, rival_rows: Sequence[str]
) -> Selection | None:
    """Return None for a table in the paper's layout, and if the cells have no common validation metric."""
    metric = "" if layout.has_paper else find_validation_metric(table_spec)
    if not metric:
        return None
    scores = score_cells(table_spec, frame)
    winners = find_winners(table_spec, scores)
    if rival_rows:
        winners.pop(BEST_CELL, None)
    winner_ids = {name: cell.id for name, cell in winners.items()}
    return Selection(metric=metric, scores=scores, winners=winner_ids, edges=tuple(describe_edges(table_spec, scores)))
