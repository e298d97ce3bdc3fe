"""Collect an experiment's results in a pandas DataFrame, from which tables, comparisons and best cells are derived."""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from statistics import mean
from typing import TYPE_CHECKING, Any

from harness.config.expansion.cell import Cell, CellSeed, group_comparable
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import METHOD_COLUMN, spell_value
from harness.config.find_files import is_file_name, short_name
from harness.config.settings.names import shorten_name
from harness.specs.datasets import dataset_facts
from harness.specs.diagnosis import LAST_REPORTS
from harness.specs.kinds import find_metric, get_metric
from harness.specs.metric_names import shown_name
from harness.specs.metrics import (
    CLASSIFIER_SCORES,
    GRID_EDGE_FLAG,
    ONLINE_TOP1,
    PRETRAIN_METRIC_PREFIX,
    SUPERVISED_SCORES,
    is_test_metric,
    outdated_flag,
    trivial_flag,
)
from harness.tracking.inputs import OUTDATED
from harness.tracking.records import MetricPoint
from harness.tracking.results import Results, list_scores

if TYPE_CHECKING:
    import pandas as pd

NOT_RECORDED = "not recorded"  # the state of a finished seed that lacks a metric, such as one that was added later
# caveats on a number; tables have symbols for the first four, and the notes explain all of them
MARK_COLUMNS = ("collapsed", "diverged", "degraded", "near_collapse", "not_finite", "trivial", "grid_edge")
COLUMNS = ("experiment", "cell", "seed", "metric", "value", "state", "encoder_key", "evaluation_key", *MARK_COLUMNS)
DIFFERENCE_COLUMNS = ("baseline", "seed_difference", "difference", "difference_low", "difference_high")
CURVE_COLUMNS = ("experiment", "cell", "seed", "metric", "update", "epoch", "value")
LARGEST_VALUE = 1e100  # variances and the axes of figures can overflow with larger values

MarkCounts = Mapping[str, int]  # the number of seeds with each mark, by its name; marks that no seed has are left out


def tabulate_results(
    table_spec: TableSpec, results: Results, metrics: Mapping[str, Iterable[str]] | None = None
) -> pd.DataFrame:
    """Return a row for each cell, seed and metric, without the test results that the experiment does not show.

    `metrics` lists the metrics per cell, and defaults to all reported metrics. A cell's main metric is always
    included, as NaN if it is missing.
    """
    import pandas as pd  # noqa: PLC0415  # slow to import

    rows = []
    for cell in table_spec.cells:
        names = [cell.validation_metric, cell.test_metric or "pretrain.loss"]
        if metrics:
            names += metrics.get(cell.id, ())
        else:
            added = table_spec.experiment.display.added_metrics
            names += list_reported_metrics(cell.seeds, results)
            names += [name for name in added if name.startswith(PRETRAIN_METRIC_PREFIX)]  # these may be only in curves
        names = [name for name in dict.fromkeys(names) if name]
        for cell_seed in cell.seeds:
            rows += [{"experiment": table_spec.name, **row} for row in tabulate_seed(cell_seed, results, names)]
    frame = pd.DataFrame(rows, columns=COLUMNS).astype({"value": float})
    if hidden := list_hidden_cells(table_spec, frame):
        is_hidden = frame["cell"].isin(hidden) & frame["metric"].map(is_test_metric)
        frame = frame[~is_hidden].reset_index(drop=True)
    return frame


def list_reported_metrics(seeds: Iterable[CellSeed], results: Results) -> list[str]:
    names: list[str] = []
    for cell_seed in seeds:
        for key in (cell_seed.encoder_key, cell_seed.evaluation_key):
            if record := results.record(key):
                names += list_scores(record)
                names += [name for name in CLASSIFIER_SCORES if outdated_flag(name) in record.flags]
    return names


def tabulate_seed(cell_seed: CellSeed, results: Results, metrics: Iterable[str]) -> Iterator[dict[str, Any]]:
    """Yield the value and the marks of each metric for one seed of a cell.

    A diverged seed has the score of random guessing, or no value if the metric has no such score.
    """
    seed_state = results.seed_state(cell_seed)
    encoder = results.record(cell_seed.encoder_key)
    evaluation = results.record(cell_seed.evaluation_key)
    encoder_flags = encoder.flags if encoder and results.state(encoder.key) != OUTDATED else {}
    evaluation_flags = evaluation.flags if evaluation else {}
    has_only_evaluation_diverged = seed_state == "diverged" and results.state(cell_seed.encoder_key) == "done"
    diagnosis = results.diagnose(cell_seed.encoder_key) if seed_state == "done" else None

    for metric in metrics:
        is_of_pretraining = metric.startswith(PRETRAIN_METRIC_PREFIX)
        state = "done" if is_of_pretraining and has_only_evaluation_diverged else seed_state
        if outdated_flag(metric) in encoder_flags:
            state = OUTDATED
        record = encoder if is_of_pretraining else evaluation
        known = find_metric(metric)
        value = None
        if state == "done":
            value = list_scores(record).get(metric) if record else None
            if value is None and is_of_pretraining and cell_seed.pretraining:
                value = _average_last_reports(results.curve(cell_seed.encoder_key), metric)
            if value is None:
                state = NOT_RECORDED
            else:
                value = _overflow_to_infinity(value)
        elif state == "diverged" and known and not _lacks_classifier(cell_seed, metric):
            value = known.chance(dataset_facts(cell_seed.evaluation.data.dataset).classes)
        is_score = state == "done" and known is not None
        is_trivial = encoder_flags.get(trivial_flag(metric)) or evaluation_flags.get(trivial_flag(metric), False)
        yield {
            "cell": cell_seed.cell_id,
            "seed": cell_seed.seed,
            "metric": metric,
            "value": value,
            "state": state,
            "encoder_key": cell_seed.encoder_key,
            "evaluation_key": cell_seed.evaluation_key,
            "collapsed": encoder_flags.get("collapsed", False),
            "diverged": state == "diverged",
            "degraded": diagnosis is not None and diagnosis.state == "degraded",
            "near_collapse": diagnosis is not None and diagnosis.is_near_collapse,
            "not_finite": is_score and value is not None and not math.isfinite(value),
            "trivial": is_score and is_trivial,
            "grid_edge": is_score and not is_of_pretraining and evaluation_flags.get(GRID_EDGE_FLAG, False),
        }


def _overflow_to_infinity(value: float) -> float:
    return math.copysign(math.inf, value) if abs(value) > LARGEST_VALUE else value


def _lacks_classifier(cell_seed: CellSeed, metric: str) -> bool:
    """Return whether a metric is the accuracy of a classifier that this pretraining does not train."""
    spec = cell_seed.pretraining
    if metric == ONLINE_TOP1:
        return not (spec and spec.has_online_classifier)
    return metric in SUPERVISED_SCORES and not (spec and spec.objective.name == "supervised")


def _average_last_reports(curve: Sequence[MetricPoint], metric: str) -> float | None:
    """Return the mean of a metric over a pretraining run's last reports; None if none of them has the metric."""
    # only full reports count the steps; `is_brief` is not enough, because MLflow does not store it
    reports = [point.metrics for point in curve if "pretrain.updates" in point.metrics]
    averaged = 1 if get_metric(metric).is_counter else LAST_REPORTS
    values = [report[metric] for report in reports[-averaged:] if metric in report]
    return sum(values) / len(values) if values else None


def tabulate_curves(table_spec: TableSpec, results: Results) -> pd.DataFrame:
    """Return one row per value logged during pretraining, skipping outdated runs."""
    import pandas as pd  # noqa: PLC0415  # slow to import

    rows = []
    for cell_seed in table_spec.cell_seeds:
        spec = cell_seed.pretraining
        if spec is None or results.state(cell_seed.encoder_key) in ("pending", OUTDATED):
            continue
        images = spec.images
        for point in results.curve(cell_seed.encoder_key):
            epoch = point.step * spec.schedule.batch_size / images
            for metric, logged in point.metrics.items():
                value = _overflow_to_infinity(logged)
                rows.append((table_spec.name, cell_seed.cell_id, cell_seed.seed, metric, point.step, epoch, value))
    return pd.DataFrame(rows, columns=CURVE_COLUMNS).astype({"epoch": float, "value": float})


def tabulate_with_settings(table_specs: Sequence[TableSpec], results: Results) -> pd.DataFrame:
    """Concatenate the experiments' results, with the swept settings first and all other settings in the middle.

    The value is last, because pandas prints only the first and last columns.
    """
    import pandas as pd  # noqa: PLC0415  # slow to import

    varied = [setting for table_spec in table_specs for setting in table_spec.experiment.varied]
    swept = name_columns(varied, taken=[METHOD_COLUMN, "profile", *COLUMNS, *DIFFERENCE_COLUMNS])
    frames = []
    for table_spec in table_specs:
        settings = {cell.id: _list_settings(cell, swept) for cell in table_spec.cells}
        frame = tabulate_results(table_spec, results).assign(profile=table_spec.profile)
        frames.append(frame.join(pd.DataFrame.from_dict(settings, orient="index"), on="cell"))
    frame = pd.concat(frames, ignore_index=True)
    first = ["cell", "seed", *swept.values(), "experiment", "profile"]
    last = [*MARK_COLUMNS, "state", "metric", "value"]
    return frame.reindex(columns=[*first, *(name for name in frame if name not in (*first, *last)), *last])


def show_metric_names(frame: pd.DataFrame) -> pd.DataFrame:
    """Return a frame for the user, with shown names in its `metric` column."""
    return frame.assign(metric=frame["metric"].map(shown_name))


def name_columns(settings: Iterable[str], taken: Iterable[str]) -> dict[str, str]:
    """Return the column of each setting: its short name or, if that would be ambiguous, its full name."""
    short = {setting: shorten_name(setting) for setting in settings}
    uses = Counter([*short.values(), *taken])
    return {setting: name if uses[name] == 1 else setting for setting, name in short.items()}


def _list_settings(cell: Cell, swept: Mapping[str, str]) -> dict[str, Any]:
    """Return a cell's settings by their columns, including defaults. Lists become tuples, which pandas can group."""
    used = cell.settings_with_defaults
    settings = {name: value for name, value in used.items() if name != "seed"}
    for setting, column in swept.items():
        # prefer the swept value, because specs omit the names of views files, and τ = 0
        value = cell.declared.combination.get(setting, used.get(setting))
        if isinstance(value, dict):  # pandas cannot group mappings
            value = spell_value(value)
        if setting not in cell.effects.unapplied:
            settings[column] = short_name(value) if is_file_name(value) else value
    return {name: tuple(value) if isinstance(value, list) else value for name, value in settings.items()}


def score_cells(table_spec: TableSpec, frame: pd.DataFrame) -> dict[str, float]:
    """Return the `Metric.merit` of each cell's mean validation score, once every seed has one; higher is better.

    A trial that was stopped early scores minus infinity. So does a cell with a diverged seed, if its
    metric has no chance level.
    """
    metrics = {cell.id: cell.validation_metric for cell in table_spec.cells}
    is_score = frame["metric"] == frame["cell"].map(metrics)
    merits = {}
    for cell, values in frame[is_score].groupby("cell")["value"]:
        if all(map(math.isfinite, values)):
            merits[str(cell)] = get_metric(metrics[str(cell)]).merit(mean(values))
    has_lost = is_score & (frame["state"] == "diverged") & frame["value"].isna()
    has_lost |= frame["state"] == "stopped"
    return merits | dict.fromkeys(frame["cell"][has_lost], -math.inf)


def choose_best_cell(cells: Sequence[Cell], scores: Mapping[str, float]) -> Cell | None:
    """Return the cell with the highest score; ties go to the first. None unless all have comparable scores."""
    if len(group_comparable(cells)) != 1 or any(cell.id not in scores for cell in cells):
        return None
    return max(cells, key=lambda cell: scores[cell.id])


def list_hidden_cells(table_spec: TableSpec, frame: pd.DataFrame) -> set[str]:
    """Return the cells whose test results are hidden, to prevent model selection on the test split.

    Each row shows only the combination with the best validation score, once all combinations have finished. The same
    rule applies to the snapshots of a run.
    """
    experiment = table_spec.experiment
    if experiment.display.shows_trials:
        return set(table_spec.cell_ids)
    if table_spec.shows_all_test_results:
        return set()
    scores = score_cells(table_spec, frame)
    hidden = set()
    for cells in table_spec.group_competing_cells():
        winner = choose_best_cell(cells, scores)
        hidden |= {cell.id for cell in cells if cell is not winner}
    return {cell.id for cell in table_spec.all_cells if cell.declared.main_id in hidden}
