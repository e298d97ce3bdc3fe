"""List the marks of a number: all reasons not to take it at face value.

Each is a column of the frame of results and of CSV files. Tables have signs for only two of them (text_table.py), and
their notes explain all (notes.py).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping

from harness.reporting.seed_results import PRETRAIN_METRIC_PREFIX, SeedResult
from harness.specs.metrics import GRID_EDGE_FLAG, METRICS, find_metric, trivial_flag

MarkCounts = Mapping[str, int]  # the number of seeds with each mark, by its name; marks that no seed has are left out


def _is_not_finite(result: SeedResult, metrics: Collection[str]) -> bool:
    values = (result.value(metric) for metric in metrics)
    return result.state == "done" and any(value is None or not math.isfinite(value) for value in values)


def _is_trivial(result: SeedResult, metrics: Collection[str]) -> bool:
    runs = [run for run in (result.encoder, result.evaluation) if run is not None]
    return result.state == "done" and any(run.flags.get(trivial_flag(metric)) for run in runs for metric in metrics)


def _is_at_grid_edge(result: SeedResult, metrics: Collection[str]) -> bool:
    evaluated = result.state == "done" and not all(metric.startswith(PRETRAIN_METRIC_PREFIX) for metric in metrics)
    return evaluated and result.evaluation is not None and result.evaluation.flags.get(GRID_EDGE_FLAG, False)


# whether a seed has each mark for any of the given metrics
MARKS: dict[str, Callable[[SeedResult, Collection[str]], bool]] = {
    "collapsed": lambda result, _: result.collapsed,
    "diverged": lambda result, _: result.state == "diverged",
    "not_finite": _is_not_finite,
    "trivial": _is_trivial,
    "grid_edge": _is_at_grid_edge,
}
MARK_COLUMNS = tuple(MARKS)


def count_marks(results: Collection[SeedResult], metrics: Collection[str]) -> MarkCounts:
    """Return how many seeds have each mark for any of the metrics; without metrics, only marks of the runs count."""
    counts = {}
    for name, applies in MARKS.items():
        if seeds := sum(applies(result, metrics) for result in results):
            counts[name] = seeds
    return counts


def list_seed_marks(result: SeedResult, reported: Iterable[str]) -> list[str]:
    """Return the names of the marks of a seed as a whole, given the names of the values that its runs have reported.

    With five classes or fewer, top-5 accuracy is always trivial. That marks this number, but not the seed.
    """
    scores = [name for name in reported if find_metric(name) and METRICS[name].chance(result.classes) != 100]
    return list(count_marks([result], scores))
