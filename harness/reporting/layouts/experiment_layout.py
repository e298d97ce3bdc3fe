"""Lay out the table of an experiment: in the form of the paper's table, or else by its methods and varied settings."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from harness.config.cells import UNTRAINED_CELL, is_before_training
from harness.config.encoders import read_description
from harness.config.expand import declared_cell_ids
from harness.config.expanded_table import CellReplicate, ExpandedTable, describe_training
from harness.config.experiment import EVALUATION_PREFIX, Experiment, read_table
from harness.config.labels import (
    METHOD_COLUMN,
    describe_values,
    lower_heading,
    title_row,
    title_settings,
    value_to_label,
)
from harness.config.names import short_name
from harness.config.profile import LENGTH_RULES
from harness.core.from_dict import unknown_name_message
from harness.core.text import join_words
from harness.reporting.frame import list_hidden_cells, score_cells
from harness.reporting.layouts.adapted_layout import adapt_papers_layout
from harness.reporting.layouts.table_layout import (
    GROUP_KEY,
    TRIAL_COLUMN,
    BoldRule,
    PaperNumber,
    Row,
    TableLayout,
    read_table_layout,
)
from harness.reporting.winners import describe_edges, find_winners
from harness.specs.metrics import METRICS, is_test_metric
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import flatten_settings, to_json_value

if TYPE_CHECKING:
    import pandas as pd

# the files of the encoders that BYOL's authors have released, with the table and cell of their published results
RELEASED_ENCODER_CELLS = {
    "pretrain_res50x1.pkl": ("1a", "byol"),
    "pretrain_res200x2.pkl": ("1b", "byol_200x2"),
    "res50x1_baseline.pkl": ("16", "byol_4096"),
    **{f"res50x1_batchsize_{size}.pkl": ("16", f"byol_{size}") for size in (2048, 1024, 512, 256, 128, 64)},
    **{f"res50x1_no_{step}.pkl": ("17", f"byol_remove_{step}") for step in ("grayscale", "color")},
    **{f"res50x1_{kept}_only.pkl": ("17", f"byol_{kept}_only") for kept in ("crop", "crop_and_blur", "crop_and_color")},
}
# what captions call the evaluations, by their names or by the first part of the names of their metrics
_EVALUATION_TITLES = {
    "transfer_linear": "logistic regression",
    "logistic_probe": "logistic regression",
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
# every method has its own objective, and the others only identify a run
_EXPECTED_DIFFERENCES = ("objective.", "recipe_version", "seed")


def build_layout(expansion: ExpandedTable) -> TableLayout:
    """Return the layout of an experiment's table; raise ConfigError if a label or a published number has no place."""
    experiment, labels = expansion.experiment, expansion.experiment.labels
    layout = adapt_papers_layout(expansion) or _derive_layout(expansion)
    cells = expansion.declared.values()
    texts = [value_to_label(value) for cell in cells for value in cell.combination.values() if isinstance(value, str)]
    rows = [
        *expansion.cells,
        *(cell.row for cell in cells),
        *map(short_name, (*experiment.methods, *experiment.encoders)),
    ]
    known = dict.fromkeys([*layout.columns, *experiment.set, *layout.metrics, *texts, *rows, UNTRAINED_CELL])
    for section, names in (("labels", known), ("published", {cell.row for cell in cells})):
        for name in (name for name in getattr(experiment, section) if name not in names):
            raise experiment.error(f"{section}.{name}", unknown_name_message(name, names, "name"))
    published = {
        one.cell: {one.test_metric: PaperNumber(mean=experiment.published[one.cell])}
        for one in expansion.replicates
        if one.cell in experiment.published and experiment.has_protocol
    }
    return replace(
        layout,
        table=experiment.id,
        name=experiment.name,
        columns={column: labels.get(column, title) for column, title in layout.columns.items()},
        metric_titles=layout.metric_titles | {metric: labels[metric] for metric in layout.metrics if metric in labels},
        paper=layout.paper | published,
        source="; ".join(filter(None, (layout.source, experiment.source if published else ""))),
        legend=(*layout.legend, *describe_method_differences(expansion), *experiment.legend),
        notes=(*layout.notes, *experiment.notes, *_describe_exceptions(expansion)),
    )


def _describe_exceptions(expansion: ExpandedTable) -> Iterator[str]:
    """Yield the trained rows that lack a setting which the caption states for the whole table."""
    trained = [cell for cell in expansion.declared.values() if not (cell.imported or cell.untrained)]
    for setting in (name for name in expansion.experiment.set if not name.startswith(EVALUATION_PREFIX)):
        if rows := dict.fromkeys(cell.row for cell in trained if setting not in cell.typed):
            yield f"The value of {setting} does not apply to {join_words(rows)}."


def _derive_layout(expansion: ExpandedTable) -> TableLayout:
    """Return a layout with a row for each cell, whose labels are the values that the runs really use."""
    experiment, values = expansion.experiment, expansion.row_values
    has_trials = experiment.test == "none"
    cells, titles = [expansion.declared[cell] for cell in values], title_settings(experiment, experiment.varied)
    # a table needs at least one column with labels
    if len({cell.row for cell in cells}) > 1 or cells[0].imported or not titles or experiment.labels.keys() & values:
        titles = {METHOD_COLUMN: "Encoder" if all(cell.imported for cell in cells) else "Method", **titles}
    rows: list[Row] = [{"cell": cell, **row} for cell, row in values.items()]
    axes = (*experiment.grid, *list(experiment.paired)[:1])
    varies_several = len(expansion.group_cells_by_row()) > 1
    if has_trials:
        for row, cell in zip(rows, cells, strict=True):
            row[TRIAL_COLUMN] = cell.trial or None
            row[GROUP_KEY] = cell.row if varies_several else None
        axes = experiment.varied
        titles = {TRIAL_COLUMN: "Trial", **titles}
    elif varies_several and axes:
        axes = (METHOD_COLUMN, *axes)
    names, untrained = expansion.name_all_cells(), tuple(filter(is_before_training, expansion.cells))
    rows += [{"cell": cell, next(iter(titles)): names[cell]} for cell in untrained]

    of_cells = {replicate.cell: _choose_metrics(experiment, replicate) for replicate in expansion.replicates}
    metrics = tuple(dict.fromkeys(metric for of_cell in of_cells.values() for metric in of_cell))
    validated = [metric for metric in metrics if ".valid." in metric]
    paper, source = _find_released_numbers(expansion)
    kind = "Sweep" if axes else "Experiment"
    if has_trials:
        kind = "Trials of"
    return TableLayout(
        table=experiment.id,
        title=f"{kind} {experiment.name}",
        caption=_write_caption(expansion),
        metrics=metrics,
        columns=titles,
        rows=tuple(rows),
        paper=paper,
        source=source,
        bold=BoldRule(within=GROUP_KEY if has_trials else None),
        row_names=names,
        metric_titles={
            one: f"{METRICS[one].title}, test"
            for one in metrics
            if (validated or _has_chosen_values(experiment)) and is_test_metric(one)
        },
        cell_metrics={cell: of_cell for cell, of_cell in of_cells.items() if of_cell != metrics},
        axes=axes,
        baseline_cells=(*(cell.name for cell in cells if axes and not cell.trial), *untrained),
        validation_metric=validated[0] if len(validated) == 1 else "",
    )


def _has_chosen_values(experiment: Experiment) -> bool:
    """Return whether each row has one combination of its own, so that nothing is left to choose."""
    counts = {len(own) for own in experiment.row_combinations.values()}
    return counts == {1} and not (experiment.grid or experiment.paired)


def _choose_metrics(experiment: Experiment, replicate: CellReplicate) -> tuple[str, ...]:
    """Return the metrics that a cell shows. Listed cells and winners are not ranked by a validation score."""
    validated, tested = replicate.validation_metric, replicate.test_metric
    if not tested:
        is_supervised = replicate.pretraining and replicate.pretraining.objective.name == "supervised"
        return TRAINING_METRICS[-1:] if is_supervised else TRAINING_METRICS
    if not validated and experiment.varied and experiment.test != "all":
        problem = f"{tested} has no score on a validation split, so there is nothing to choose by"
        raise experiment.error("evaluate", f"{problem}; show all test results of a grid with --test all")
    if not validated or _has_chosen_values(experiment) or (experiment.cells and not experiment.varied):
        return (tested,)
    return (validated,) if experiment.test == "none" else (validated, tested)


def rank_rows(layout: TableLayout, expansion: ExpandedTable, frame: pd.DataFrame) -> TableLayout:
    """Return a layout whose rows are sorted by their validation scores, and which knows the winners."""
    layout = replace(layout, hidden_cells=tuple(sorted(list_hidden_cells(expansion, frame))))
    if not layout.validation_metric:
        return layout
    scores = score_cells(expansion, frame)
    # the untrained encoder is no candidate, so it is last whatever its score
    untrained = [row for row in layout.rows if is_before_training(row["cell"])]
    rows = [row for row in layout.rows if row not in untrained]
    groups = list(dict.fromkeys(row.get(GROUP_KEY) for row in rows))
    rows.sort(key=lambda row: (groups.index(row.get(GROUP_KEY)), -scores.get(str(row["cell"]), -math.inf)))
    winners = find_winners(expansion, scores)
    legend = (*layout.legend, *describe_edges(expansion, winners))
    return replace(layout, rows=(*rows, *untrained), winners=winners, legend=legend)


def _find_released_numbers(expansion: ExpandedTable) -> tuple[dict[str, dict[str, PaperNumber]], str]:
    """Return the paper's numbers for released encoders whose evaluation is the paper's, and where they are printed."""
    paper, sources = {}, []
    for cell in expansion.declared.values() if expansion.experiment.has_protocol else ():
        file = read_description(cell.imported).source.get("file") if cell.imported else None
        table, of_paper = RELEASED_ENCODER_CELLS.get(file or "", ("", ""))
        if table and read_table(table).evaluate == cell.evaluation_name and not (cell.changes or cell.typed):
            layout = read_table_layout(table, declared_cell_ids(table))
            paper[cell.name] = layout.paper[of_paper]
            sources.append(layout.source)
    return paper, "; ".join(dict.fromkeys(sources))


def _write_caption(expansion: ExpandedTable) -> str:
    """Return what is compared, followed by the training and the evaluation, which a user's caption cannot hide."""
    experiment, fixed, used = expansion.experiment, expansion.experiment.set, expansion.cell_settings
    cells = [expansion.declared[cell] for cell in expansion.row_values]
    replicates = [one for one in expansion.replicates if not is_before_training(one.cell)]
    evaluations = {expansion.declared[one.cell].evaluation_name: one.test_metric or "pretrain" for one in replicates}
    evaluation = join_words(
        _EVALUATION_TITLES.get(name)
        or _EVALUATION_TITLES.get(re.split("[_.]", metric)[0], short_name(name).replace("_", " "))
        for name, metric in evaluations.items()
    )
    if pretrainings := [replicate.pretraining for replicate in replicates if replicate.pretraining]:
        setup = [_describe_encoders(experiment, pretrainings), describe_training(pretrainings, replicates), evaluation]
    else:
        setup = [f"{evaluation} on {replicates[0].evaluation.data.dataset}"]
    repeated = [name for name, other in _USUALLY_EQUAL.items() if fixed.get(name) == fixed.get(other)]
    changed = title_settings(experiment, (name for name in fixed if name not in (*_STATED_SETTINGS, *repeated)))
    setup.append(
        describe_values(
            {title: value_to_label(used[cells[0].name].get(name, fixed[name])) for name, title in changed.items()}
        )
    )
    # the profile varies these together with the length of the trainings, which no column shows
    followers = []
    for setting in ("optimizer.base_lr", *LENGTH_RULES.values()):
        if any(f"{setting}.".startswith(f"{name}.") for name in experiment.varied):
            continue
        for row in expansion.group_cells_by_row():
            values = {used[cell].get(setting) for cell in row} - {None}
            if len(values) > 1:
                followers.append(setting)
                break
    if followers:
        setup.append(f"{_join_titles(experiment, followers)} adapted to the number of updates")

    titles = {cell.row: "imported encoders" if cell.imported else title_row(experiment, cell) for cell in cells}
    main = dict.fromkeys(titles[cell.row] for cell in [cell for cell in cells if cell.trial] or cells[:1])
    subject = f"the cells of {_read_title(experiment.table)}" if experiment.table else join_words(main)
    varied = _join_titles(experiment, experiment.varied)
    if experiment.test == "none":
        topic = f"Trials of {varied} for {subject}"
    elif _has_chosen_values(experiment):
        topic = f"{subject} with tuned {varied}"
    else:
        topic = f"Effect of {varied} on {subject}" if varied else subject
    if not experiment.table and (others := dict.fromkeys(title for title in titles.values() if title not in main)):
        topic += f"{',' * bool(varied)} compared with {join_words(others)}"
    topic = topic[0].upper() + topic[1:] if cells[0].imported or experiment.table else topic
    return f"{experiment.caption.rstrip('. ') or topic} ({', '.join(filter(None, setup))})"


def _read_title(table: str) -> str:
    return read_table_layout(table, declared_cell_ids(table)).title


def _join_titles(experiment: Experiment, settings: Iterable[str]) -> str:
    return join_words(map(lower_heading, title_settings(experiment, settings).values()))


def _describe_encoders(experiment: Experiment, pretrainings: Sequence[PretrainSpec]) -> str:
    """Return the networks and image sizes that are really trained, which a profile may have replaced."""
    models = [spec.model for spec in pretrainings]
    encoders = dict.fromkeys(model.encoder + f" x{model.width}" * (model.width > 1) for model in models)
    sizes = sorted({spec.data.image_size for spec in pretrainings})
    weights = experiment.set.get("model.weights")
    start = f" continued from {read_description(str(weights)).title}" if weights else ""
    return f"{join_words(encoders)}{start} at {join_words([str(size) for size in sizes])} px"


def describe_method_differences(expansion: ExpandedTable) -> list[str]:
    """Return a line with the settings, besides objective and grid, in which compared methods differ."""
    experiment = expansion.experiment
    if experiment.cells:  # such a table says itself what its rows change
        return []
    by_row = {}
    for replicate in expansion.replicates:
        row = expansion.declared[replicate.cell].row
        if replicate.pretraining and row not in by_row:
            by_row[row] = dict(flatten_settings(to_json_value(replicate.pretraining)))
    differing = set()
    for name in set().union(*by_row.values()):
        is_expected = name.startswith(_EXPECTED_DIFFERENCES) or name in experiment.varied
        if not is_expected and len({repr(settings.get(name)) for settings in by_row.values()}) > 1:
            differing.add(".".join(name.split(".")[:2]))  # all settings of the views count as one
    return [f"The methods also differ in {join_words(sorted(differing))}."] if differing else []
