"""The results of an experiment as one pandas frame, from which tables, comparisons and winners all come."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from statistics import mean
from typing import TYPE_CHECKING

from harness.config.expanded_table import ExpandedTable
from harness.reporting.marks import MARK_COLUMNS, count_marks
from harness.reporting.seed_results import SeedResult, collect_results
from harness.specs.datasets import DATASETS
from harness.specs.metrics import find_metric, is_test_metric
from harness.tracking.inputs import OUTDATED
from harness.tracking.results import Results

if TYPE_CHECKING:
    import pandas as pd

COLUMNS = ("experiment", "cell", "seed", "metric", "value", "state", "encoder_key", "evaluation_key", *MARK_COLUMNS)
CURVE_COLUMNS = ("experiment", "cell", "seed", "metric", "update", "epoch", "value")


def tabulate_results(
    expansion: ExpandedTable,
    collected: Mapping[str, list[SeedResult]],
    metrics: Mapping[str, Iterable[str]] | None = None,
) -> pd.DataFrame:
    """Return a row for each cell, seed and metric, without the test results that the experiment does not show.

    `metrics` names those of each cell; by default, a cell has all that its runs have reported. Its main metric is
    always there, with NaN as long as it is missing.
    """
    import pandas as pd  # noqa: PLC0415  # a plan should not wait for it

    rows = []
    for cell, replicate in {replicate.cell: replicate for replicate in expansion.replicates}.items():
        seeds = collected.get(cell, ())
        reported = (name for seed in seeds for run in (seed.encoder, seed.evaluation) if run for name in run.results)
        names = (
            replicate.validation_metric,
            replicate.test_metric or "pretrain.loss",
            *(metrics.get(cell, ()) if metrics else reported),
        )
        rows += [
            tabulate_seed(expansion.name, cell, seed, metric)
            for seed in seeds
            for metric in dict.fromkeys(names)
            if metric
        ]
    frame = pd.DataFrame(rows, columns=COLUMNS).astype({"value": float})
    if hidden := list_hidden_cells(expansion, frame):
        frame = frame[~(frame["cell"].isin(hidden) & frame["metric"].map(is_test_metric))].reset_index(drop=True)
    return frame


def tabulate_curves(expansion: ExpandedTable, results: Results) -> pd.DataFrame:
    """Return a row for each value that the pretraining of a cell and seed has reported, unless it is outdated."""
    import pandas as pd  # noqa: PLC0415  # a plan should not wait for it

    runs = results.find(expansion.encoders())
    rows = []
    for replicate in expansion.replicates:
        spec = replicate.pretraining
        run = runs.get(replicate.encoder_key)
        if spec is None or run is None or run.state == OUTDATED:
            continue
        images = DATASETS[spec.data.dataset].images(spec.data.split)
        for point in results.curve(replicate.encoder_key):
            epoch = point.step * spec.schedule.update_batch / images
            for metric, value in point.metrics.items():
                rows.append((expansion.name, replicate.cell, replicate.seed, metric, point.step, epoch, value))
    return pd.DataFrame(rows, columns=CURVE_COLUMNS).astype({"epoch": float, "value": float})


def tabulate_with_settings(expansions: Iterable[ExpandedTable], results: Results) -> pd.DataFrame:
    """Join the frames of experiments, with a column for each setting; pandas can group tuples, but no lists."""
    import pandas as pd  # noqa: PLC0415  # a plan should not wait for it

    frames = []
    for expansion in expansions:
        settings = {
            cell: {name: tuple(one) if isinstance(one, list) else one for name, one in used.items() if name != "seed"}
            for cell, used in expansion.cell_settings.items()
        }
        frame = tabulate_results(expansion, collect_results(expansion, results))
        frames.append(frame.join(pd.DataFrame.from_dict(settings, orient="index"), on="cell"))
    return pd.concat(frames, ignore_index=True)


def tabulate_seed(experiment: str, cell: str, result: SeedResult, metric: str) -> tuple[object, ...]:
    """Return the values of COLUMNS for one metric of one seed."""
    marks = count_marks([result], [metric] if find_metric(metric) else [])
    facts = (result.value(metric), result.state, result.encoder_key, result.evaluation_key)
    return (experiment, cell, result.seed, metric, *facts, *(name in marks for name in MARK_COLUMNS))


def score_cells(expansion: ExpandedTable, frame: pd.DataFrame) -> dict[str, float]:
    """Return the mean on the validation split of each cell in which every seed has such a score.

    A trial that was stopped early has lost, and scores minus infinity.
    """
    metrics = {replicate.cell: replicate.validation_metric for replicate in expansion.replicates}
    scores = frame[frame["metric"] == frame["cell"].map(metrics)].groupby("cell")["value"]
    means = {str(cell): mean(values) for cell, values in scores if all(map(math.isfinite, values))}
    if expansion.stops_early:
        means |= dict.fromkeys(frame["cell"][frame["state"] == "stopped"], -math.inf)
    return means


def list_hidden_cells(expansion: ExpandedTable, frame: pd.DataFrame) -> set[str]:
    """Return the cells whose test results are not shown, because a choice by them would make the result too good.

    Each row shows only its winner: the combination with the best validation score, once all have one.
    """
    experiment = expansion.experiment
    if experiment.test == "none":
        return set(expansion.cells)
    if experiment.test == "all" or not experiment.varied:
        return set()
    scores, hidden = score_cells(expansion, frame), set()
    for cells in expansion.group_cells_by_row():
        is_decided = scores.keys() >= set(cells)
        hidden |= set(cells) - {max(cells, key=scores.__getitem__) if is_decided else ""}
    return hidden
