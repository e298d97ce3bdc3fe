"""Lay out the table of a sweep: its varied settings, and the results by which its cells are compared."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar, Self

from harness.config.cells import UNTRAINED_CELL
from harness.config.expand import declared_cell_ids
from harness.config.expanded_table import CellReplicate, ExpandedTable, describe_training
from harness.config.search_space import SearchConfig
from harness.config.sweep_file import SweepFile, best_sweep_name, is_method_file, read_imported_file
from harness.config.sweep_table import method_title, sweep_to_table, varied_settings
from harness.config.table_file import read_table_file
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.reporting.layouts.table_layout import LabelValue, PaperNumber, Row, TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.specs.datasets import DATASETS
from harness.specs.metrics import METRICS, held_out_name

METHOD_COLUMN = "method"  # the column that names recipes and own methods
ENCODER_COLUMN = "encoder"  # the column that names imported encoders
TRIAL_COLUMN, STOPPED_COLUMN = "trial", "stopped"  # the columns that only the table of a search has
# the files of the encoders that BYOL's authors have released, with the table and cell of their published results
RELEASED_ENCODER_CELLS = {"pretrain_res50x1.pkl": ("1a", "byol"), "pretrain_res200x2.pkl": ("1b", "byol_200x2")}


@dataclass(frozen=True, kw_only=True)
class SweepLayout(TableLayout):
    """The layout of a sweep's table. Its rows are sorted by their score on the held-out split, the best first.

    Attributes:
        axes: the settings that vary independently of each other. Settings that vary together count as one.
        baseline_cells: the cells that the figure leaves out, because they are only compared with the varied ones.
        held_out_metric: the metric by which rows are sorted; empty if the evaluation has no score on a held-out split.
        tested_cells: the cells whose test results are shown; None for all cells. A sweep whose test results are hidden
            shows those of the best cell as soon as every cell has its held-out score.
        search: how the cells were chosen, if `harness search` has chosen them; its table shows no test results.
        best_table: of a search, the name of the sweep that tests its best combination.

    """

    has_paper: ClassVar[bool] = False
    axes: tuple[str, ...]
    baseline_cells: tuple[str, ...] = ()
    held_out_metric: str
    tested_cells: tuple[str, ...] | None
    search: SearchConfig | None = None
    best_table: str = ""

    @property
    def name(self) -> str:
        return self.table

    @property
    def title(self) -> str:
        return f"{'Search' if self.search else 'Sweep'} {self.table}"

    def with_sorted_rows(self, scores: Callable[[str], Mapping[str, float | None]]) -> Self:
        if not self.held_out_metric:
            return self
        held_out_scores = scores(self.held_out_metric)
        worst = float("-inf")

        def score(row: Row) -> float:
            value = held_out_scores.get(str(row["cell"]))
            return worst if value is None else value

        # without a score, the trainings that a search has stopped last are the best
        rows = sorted(self.rows, key=lambda row: (score(row), row.get(STOPPED_COLUMN) or 0), reverse=True)
        done = all(score(row) > worst for row in rows)
        tested = (str(rows[0]["cell"]),) if done and self.search is None else ()
        return replace(self, rows=tuple(rows), tested_cells=None if self.tested_cells is None else tested)

    def expects_result(self, cell: str) -> bool:
        return not any(row["cell"] == cell and row.get(STOPPED_COLUMN) is not None for row in self.rows)

    def shows_result(self, cell: str, metric: str) -> bool:
        return metric == self.held_out_metric or self.tested_cells is None or cell in self.tested_cells


def build_sweep_layout(sweep: SweepFile, document: YamlDocument, expansion: ExpandedTable) -> SweepLayout:
    """Return the layout of a sweep's table, whose labels are the values that the runs really use."""
    declared = {cell.id: cell for cell in sweep_to_table(sweep, document)[0].cells}
    cells = {replicate.cell: replicate for replicate in expansion.replicates if replicate.cell != UNTRAINED_CELL}
    beside = tuple(Path(name).stem if is_method_file(name) else name for name in sweep.beside)
    evaluation = next(iter(cells.values())).evaluation
    evaluation_name = getattr(evaluation, "evaluation", evaluation.kind)
    usual_metric = f"{evaluation_name}.{DATASETS[evaluation.data.dataset].metric}"
    tested = (
        usual_metric
        if usual_metric in METRICS
        else next(name for name in METRICS if name.startswith(f"{evaluation_name}."))
    )
    held_out = held_out_name(tested)
    if held_out not in METRICS and sweep.test == "chosen":
        problem = f"'{sweep.evaluate}' has no score on a held-out split, so there is nothing to choose by"
        raise ConfigError(f"{document.where('evaluate')}: {problem}; show all test results with `test: all`")
    replicates, rows, titles = list(cells.values()), list[Row](), varied_settings(sweep)
    for number, (cell, replicate) in enumerate(cells.items(), 1):
        used = replicate.settings  # without a setting that names a file, such as `data.views`
        # the cells beside the varied ones have no grid
        grid_values = {**dict.fromkeys(titles), **{name: value for name, (value,) in declared[cell].grid.items()}}
        row: Row = {"cell": cell, METHOD_COLUMN: cell if cell in beside else method_title(sweep)}
        row |= {
            ENCODER_COLUMN: declared[cell].imported,
            **{name: _label(used.get(name, grid_values[name])) for name in titles},
        }
        rows.append(
            {TRIAL_COLUMN: number, **row, STOPPED_COLUMN: expansion.stopped_trainings.get(replicate.subject_key)}
            if sweep.search
            else row
        )
    axes = tuple(sweep.paired) if sweep.search else (*sweep.grid, *list(sweep.paired)[:1])
    if sweep.encoders:
        titles = {ENCODER_COLUMN: "Encoder", **titles}
    elif beside or not titles:  # a table needs at least one column with labels
        titles = {METHOD_COLUMN: "Method", **titles}
    if sweep.search:
        titles = {TRIAL_COLUMN: "Trial", **titles, STOPPED_COLUMN: "Stopped at update"}
    shown = (held_out,) if sweep.search else (held_out, tested)
    paper, source = _published_numbers(sweep, document, tested)
    return SweepLayout(
        table=expansion.table,
        caption=_caption(sweep, replicates),
        metrics=tuple(metric for metric in shown if metric in METRICS),
        columns=titles,
        rows=tuple(rows),
        paper=paper,
        source=source,
        axes=axes or ((METHOD_COLUMN,) if beside else ()),
        baseline_cells=beside if axes else (),
        held_out_metric=held_out if held_out in METRICS else "",
        tested_cells=None if sweep.test == "all" else (),
        search=sweep.search,
        best_table=best_sweep_name(expansion.table) if sweep.search else "",
    )


def _published_numbers(
    sweep: SweepFile, document: YamlDocument, metric: str
) -> tuple[dict[str, dict[str, PaperNumber]], str]:
    """Return the paper's numbers for released encoders whose evaluation is the paper's, and where they are printed."""
    if sweep.values != "paper" or sweep.data or sweep.set or varied_settings(sweep):
        return {}, ""
    paper, sources = {}, []
    for encoder in sweep.encoders:
        file = read_imported_file(encoder, document).data.get("source", {}).get("file")
        if (
            file in RELEASED_ENCODER_CELLS
            and read_table_file(RELEASED_ENCODER_CELLS[file][0])[0].evaluate == sweep.evaluate
        ):
            table, cell = RELEASED_ENCODER_CELLS[file]
            layout = read_table_layout(table, declared_cell_ids(table))
            paper[encoder] = {metric: layout.paper[cell][metric]}
            sources.append(layout.source)
    return paper, "; ".join(dict.fromkeys(sources))


def _caption(sweep: SweepFile, replicates: list[CellReplicate]) -> str:
    if sweep.encoders:
        return f"imported encoders, {sweep.evaluate} on {replicates[0].evaluation.data.dataset}"
    recipe = f"{sweep.recipe} with {Path(sweep.method).name}" if sweep.method else sweep.recipe
    if sweep.beside:
        recipe += f" beside {', '.join(Path(name).name for name in sweep.beside)}"
    pretrainings = [replicate.pretraining for replicate in replicates if replicate.pretraining]
    return f"{recipe}, {describe_training(pretrainings, replicates)}"


def _label(value: Any) -> LabelValue:
    return value if value is None or isinstance(value, bool | int | float | str) else str(list(value))
