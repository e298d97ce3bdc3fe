"""Lay out the table of a sweep: its varied settings, and the results by which its cells are compared."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import fmean
from typing import ClassVar, Self

from harness.config.cells import UNTRAINED_CELL, is_before_training
from harness.config.encoder_descriptions import read_description
from harness.config.expand import declared_cell_ids
from harness.config.expanded_table import ExpandedTable, describe_training
from harness.config.profile import LENGTH_RULES
from harness.config.search_space import RUNG_FRACTIONS, SearchConfig
from harness.config.sweep_file import SweepFile, best_sweep_name
from harness.config.sweep_labels import (
    METHOD_COLUMN,
    describe_values,
    list_beside_cells,
    lower_heading,
    name_rows,
    read_row_values,
    title_method,
    title_settings,
    value_to_label,
)
from harness.config.sweep_table import group_cells, method_title, sweep_combinations, varied_settings
from harness.config.table_file import NO_EVALUATION, read_table_file
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.wording import join_words
from harness.reporting.layouts.table_layout import NumberColumn, PaperNumber, Row, TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.specs.datasets import DATASETS
from harness.specs.metrics import METRICS, held_out_name
from harness.specs.pretraining import PretrainSpec

# the columns that only the table of a search has; the mean is that of the scores of a trial's recipes
TRIAL_COLUMN, STOPPED_COLUMN, MEAN_COLUMN = "trial", "stopped", "mean"
# the files of the encoders that BYOL's authors have released, with the table and cell of their published results
RELEASED_ENCODER_CELLS = {"pretrain_res50x1.pkl": ("1a", "byol"), "pretrain_res200x2.pkl": ("1b", "byol_200x2")}
# what captions call the evaluations, by their names or by the first part of the names of their metrics
_EVALUATION_TITLES = {
    "transfer_linear": "logistic regression",
    "linear": "linear evaluation",
    "knn": "nearest neighbours",
    "semi": "semi-supervised fine-tuning",
    "finetune": "fine-tuning",
    "pretrain": "no evaluation",
}
# what the table of a sweep without an evaluation shows; supervised training has only the last
TRAINING_METRICS = ("pretrain.effective_rank", "pretrain.spread", "pretrain.loss")
# the settings of which every caption states the values, in words of its own
_STATED_SETTINGS = ("model.encoder", "model.weights", "data.image_size", "schedule.epochs")
# the settings that a caption leaves out if they are set to the value of another one
_USUALLY_EQUAL = {"schedule.statistics_batch": "schedule.update_batch", "evaluate.data.image_size": "data.image_size"}


@dataclass(frozen=True, kw_only=True)
class SweepLayout(TableLayout):
    """The layout of a sweep's table. Its rows are sorted by their score on the held-out split, the best first.

    Attributes:
        axes: the settings that vary independently of each other. Settings that vary together count as one.
        baseline_cells: the cells with which the varied ones are compared, and the encoders before their training.
        given_cells: the cells of the given weights from which trainings continue. Nothing is chosen among them, so they
            show their test results together with the best cell.
        held_out_metric: the metric by which rows are sorted; empty if the evaluation has no score on a held-out split.
        tested_cells: the cells whose test results are shown; None for all cells. A sweep whose test results are hidden
            shows those of the best cell as soon as every cell has its held-out score.
        best_cell: the cell with the best held-out score; empty until every cell has its score, and in a search.
        search: how the cells were chosen, if `harness search` has chosen them; its table shows no test results.
        best_table: of a search, the name of the sweep that tests its best combination.
        rung_columns: of a search, the columns with the accuracies by which its trainings were compared.
        row_names: a name for each cell that can be understood without the table.
        metric_titles: the user's headings for columns of numbers, by metric.

    """

    has_paper: ClassVar[bool] = False
    axes: tuple[str, ...]
    baseline_cells: tuple[str, ...] = ()
    given_cells: tuple[str, ...] = ()
    held_out_metric: str
    tested_cells: tuple[str, ...] | None
    best_cell: str = ""
    search: SearchConfig | None = None
    best_table: str = ""
    rung_columns: tuple[str, ...] = ()
    row_names: Mapping[str, str] = field(default_factory=dict)
    metric_titles: Mapping[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.table

    @property
    def title(self) -> str:
        return f"{'Search' if self.search else 'Sweep'} {self.table}"

    def metric_title(self, metric: str) -> str:
        title = METRICS[metric].title
        is_test = metric != self.held_out_metric and metric not in TRAINING_METRICS
        return self.metric_titles.get(metric, f"{title}, test" if is_test else title)

    def number_columns(self) -> list[NumberColumn]:
        return [replace(column, headings=(self.metric_title(column.metric),)) for column in super().number_columns()]

    def row_name(self, row: Row) -> str:
        return self.row_names.get(str(row["cell"])) or super().row_name(row)

    def with_sorted_rows(self, scores: Callable[[str], Mapping[str, float | None]]) -> Self:
        if not self.held_out_metric:
            return self
        held_out_scores = scores(self.held_out_metric)
        worst = float("-inf")

        def score(row: Row) -> float:
            value = held_out_scores.get(str(row["cell"]))
            return worst if value is None else value

        def mean_of_trial(row: Row) -> float:
            return fmean(score(other) for other in self.rows if other.get(TRIAL_COLUMN) == row[TRIAL_COLUMN])

        def rank(row: Row) -> tuple[object, ...]:
            if MEAN_COLUMN in self.columns:
                return mean_of_trial(row), row[STOPPED_COLUMN] is None
            # without a score, the trainings that a search has stopped last are the best
            at_rungs = [row[column] for column in reversed(self.rung_columns) if column in row]
            return score(row), len(at_rungs), at_rungs, row.get(STOPPED_COLUMN) or 0

        # the untrained encoder is no candidate, so it is last whatever its score
        untrained = [row for row in self.rows if is_before_training(row["cell"])]
        rows = sorted((row for row in self.rows if row not in untrained), key=rank, reverse=True)
        if MEAN_COLUMN in self.columns:
            means = [round(mean, 2) if mean > worst else None for mean in map(mean_of_trial, rows)]
            rows = [{**row, MEAN_COLUMN: mean} for row, mean in zip(rows, means, strict=True)]
        done = all(score(row) > worst for row in rows)
        best = str(rows[0]["cell"]) if done and self.search is None else ""
        tested = None if self.tested_cells is None else (best, *self.given_cells) if best else ()
        return replace(self, rows=(*rows, *untrained), tested_cells=tested, best_cell=best)

    def expects_result(self, cell: str) -> bool:
        return not any(row["cell"] == cell and row.get(STOPPED_COLUMN) is not None for row in self.rows)

    def shows_result(self, cell: str, metric: str) -> bool:
        return metric == self.held_out_metric or self.tested_cells is None or cell in self.tested_cells


def build_sweep_layout(sweep: SweepFile, document: YamlDocument, expansion: ExpandedTable) -> SweepLayout:
    """Return the layout of a sweep's table, whose labels are the values that the runs really use."""
    evaluation = expansion.replicates[0].evaluation
    evaluation_name = getattr(evaluation, "evaluation", evaluation.kind)
    usual_metric = f"{evaluation_name}.{DATASETS[evaluation.data.dataset].metric}"
    tested = (
        usual_metric
        if usual_metric in METRICS
        else next(name for name in METRICS if name.startswith(f"{evaluation_name}."))
    )
    held_out = held_out_name(tested)
    is_evaluated = sweep.evaluate != NO_EVALUATION
    if is_evaluated and held_out not in METRICS and sweep.test == "chosen":
        problem = f"'{sweep.evaluate}' has no score on a held-out split, so there is nothing to choose by"
        raise ConfigError(f"{document.where('evaluate')}: {problem}; show all test results with `test: all`")
    values = read_row_values(sweep, document, expansion.replicates)
    names, beside = name_rows(sweep, values), list_beside_cells(sweep)
    titles, rungs = title_settings(sweep, varied_settings(sweep)), _title_rungs(sweep.search)
    # a table needs at least one column with labels
    if beside or sweep.also or sweep.encoders or not titles or sweep.labels.keys() & values.keys():
        titles = {METHOD_COLUMN: "Encoder" if sweep.encoders else "Method", **titles}
    rows: list[Row] = [{"cell": cell, **row} for cell, row in values.items()]
    axes = tuple(sweep.paired) if sweep.search else (*sweep.grid, *list(sweep.paired)[:1])
    if sweep.search:
        stopped = {one.cell: expansion.stopped_trainings.get(one.subject_key) for one in expansion.replicates}
        rows = [
            {"cell": cell, **values[cell], TRIAL_COLUMN: trial, STOPPED_COLUMN: stopped[cell]}
            for trial, cells in enumerate(group_cells(sweep, document), 1)
            for cell in cells
        ]
        titles = {TRIAL_COLUMN: "Trial", **titles, **rungs}
        # without rungs, only the end of the budget stops a training
        titles |= {STOPPED_COLUMN: "Stopped at update"} if rungs or expansion.stopped_trainings else {}
        titles |= {MEAN_COLUMN: "Mean of the trial"} if sweep.also else {}
    elif axes and (sweep.also or len(sweep.encoders) > 1):
        axes = (METHOD_COLUMN, *axes)
    untrained = tuple(filter(is_before_training, expansion.cells))
    given = {one.cell for one in expansion.replicates if one.subject.is_imported}
    rows += [{"cell": cell, next(iter(titles)): names[cell]} for cell in untrained]
    shown = tuple(metric for metric in ((held_out,) if sweep.search else (held_out, tested)) if metric in METRICS)
    if not is_evaluated:
        trained = (one.pretraining for one in expansion.replicates if one.pretraining)
        shown = (
            TRAINING_METRICS[-1:] if all(one.objective.name == "supervised" for one in trained) else TRAINING_METRICS
        )
    paper, source = _published_numbers(sweep, tested)
    return SweepLayout(
        table=expansion.table,
        caption=_write_caption(sweep, document, expansion, evaluation_name),
        metrics=shown,
        columns={column: sweep.labels.get(column, title) for column, title in titles.items()},
        rows=tuple(rows),
        paper=paper,
        source=source,
        axes=axes,
        baseline_cells=(*beside, *untrained),
        given_cells=tuple(cell for cell in untrained if cell in given),
        held_out_metric=held_out if held_out in METRICS else "",
        tested_cells=None if sweep.test == "all" or not is_evaluated else (),
        search=sweep.search,
        best_table=best_sweep_name(expansion.table) if sweep.search else "",
        rung_columns=tuple(rungs),
        row_names=names,
        metric_titles={metric: sweep.labels[metric] for metric in shown if metric in sweep.labels},
    )


def check_sweep_labels(sweep: SweepFile, document: YamlDocument, layout: SweepLayout) -> None:
    """Raise ConfigError if a label names nothing that the table of the sweep shows."""
    texts = [value for one in sweep_combinations(sweep, document) for value in one.values() if isinstance(value, str)]
    methods = [method_title(sweep), *sweep.also, *sweep.encoders]
    rows = [*methods, UNTRAINED_CELL, *(str(row["cell"]) for row in layout.rows)]
    known = dict.fromkeys(filter(None, [*layout.columns, *sweep.set, *layout.metrics, *texts, *rows]))
    for name in sweep.labels:
        if name not in known:
            raise document.error(f"labels.{name}", unknown_name_message(name, known, "name"))


def _title_rungs(search: SearchConfig | None) -> dict[str, str]:
    """Return the columns for the rungs of a search, with their headings."""
    if search is None:
        return {}
    accuracy = "kNN top-5" if search.metric.endswith("top5") else "kNN"
    parts = enumerate(RUNG_FRACTIONS[search.scheduler], 1)
    return {f"rung{number}": f"{accuracy} at {100 * fraction:.0f} %" for number, fraction in parts}


def _published_numbers(sweep: SweepFile, metric: str) -> tuple[dict[str, dict[str, PaperNumber]], str]:
    """Return the paper's numbers for released encoders whose evaluation is the paper's, and where they are printed."""
    if sweep.values != "paper" or sweep.data or sweep.set or varied_settings(sweep):
        return {}, ""
    paper, sources = {}, []
    for encoder in sweep.encoders:
        file = read_description(encoder).source.get("file")
        if (
            file in RELEASED_ENCODER_CELLS
            and read_table_file(RELEASED_ENCODER_CELLS[file][0])[0].evaluate == sweep.evaluate
        ):
            table, cell = RELEASED_ENCODER_CELLS[file]
            layout = read_table_layout(table, declared_cell_ids(table))
            paper[encoder] = {metric: layout.paper[cell][metric]}
            sources.append(layout.source)
    return paper, "; ".join(dict.fromkeys(sources))


def _describe_encoders(sweep: SweepFile, pretrainings: Sequence[PretrainSpec]) -> str:
    """Return the networks and image sizes that are really trained, which a profile may have replaced."""
    models = [spec.model for spec in pretrainings]
    encoders = dict.fromkeys(model.encoder + f" x{model.width}" * (model.width > 1) for model in models)
    sizes = sorted({spec.data.image_size for spec in pretrainings})
    weights = sweep.set.get("model.weights")
    start = f" continued from {read_description(str(weights)).title}" if weights else ""
    return f"{join_words(encoders)}{start} at {join_words([str(size) for size in sizes])} px"


def _describe_followers(sweep: SweepFile, document: YamlDocument, expansion: ExpandedTable) -> str:
    """Return which settings the profile varies together with the length of the trainings, which no column shows."""
    used, varied = {one.cell: one.settings for one in expansion.replicates}, varied_settings(sweep)
    by_recipe = list(zip(*group_cells(sweep, document), strict=True))
    differing = [
        setting
        for setting in LENGTH_RULES.values()
        if not any(f"{setting}.".startswith(f"{name}.") for name in varied)
        if any(len({used[cell].get(setting) for cell in cells if cell in used} - {None}) > 1 for cells in by_recipe)
    ]
    titles = [lower_heading(title) for title in title_settings(sweep, differing).values()]
    return f"{join_words(titles)} adapted to the number of updates" if titles else ""


def _write_caption(sweep: SweepFile, document: YamlDocument, expansion: ExpandedTable, evaluation_name: str) -> str:
    """Return what a sweep compares, followed by its training and evaluation, which a user's caption cannot hide."""
    replicates = [one for one in expansion.replicates if not is_before_training(one.cell)]
    family = sweep.evaluate if sweep.evaluate in _EVALUATION_TITLES else evaluation_name.partition("_")[0]
    evaluation = _EVALUATION_TITLES.get(family, sweep.evaluate.replace("_", " "))
    pretrainings = [replicate.pretraining for replicate in replicates if replicate.pretraining]
    if pretrainings:
        setup = [_describe_encoders(sweep, pretrainings), describe_training(pretrainings, replicates), evaluation]
    else:
        setup = [f"{evaluation} on {replicates[0].evaluation.data.dataset}"]
    used = replicates[0].settings
    repeated = [name for name, other in _USUALLY_EQUAL.items() if sweep.set.get(name) == sweep.set.get(other)]
    changed = title_settings(sweep, (name for name in sweep.set if name not in (*_STATED_SETTINGS, *repeated)))
    set_values = {title: value_to_label(used.get(name, sweep.set[name])) for name, title in changed.items()}
    setup += [describe_values(set_values), _describe_followers(sweep, document, expansion)]
    methods = dict.fromkeys(title_method(sweep, name) for name in (method_title(sweep), *sweep.also))
    subject = "imported encoders" if sweep.encoders else join_words(methods)
    varied = join_words([lower_heading(title) for title in title_settings(sweep, varied_settings(sweep)).values()])
    if sweep.search:
        topic = f"Search for the best {varied} of {subject}"
    elif sweep.best_of:
        topic = f"{subject} with the best {varied} of a search, trained with other seeds"
    elif varied:
        topic = f"Effect of {varied} on {subject}"
    else:
        topic = "Imported encoders" if sweep.encoders else subject
    if others := [title for cell in list_beside_cells(sweep) if (title := title_method(sweep, cell)) not in methods]:
        topic += f"{',' * bool(varied)} compared with {join_words(dict.fromkeys(others))}"
    return f"{sweep.caption.rstrip('. ') or topic} ({', '.join(filter(None, setup))})"
