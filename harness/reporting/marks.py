"""List the marks of a number: all reasons not to take it at face value.

Every output takes its marks from `MARKS`: tables in all formats, figures, `harness explain`
and `harness.results`. A mark that is added to this list appears in all of them.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Protocol

from harness.reporting.seed_results import PRETRAIN_METRIC_PREFIX, SeedResult
from harness.specs.metrics import GRID_EDGE_FLAG, METRICS, find_metric, trivial_flag

MarkCounts = Mapping[str, int]  # the number of seeds with each mark, by its name; marks that no seed has are left out


@dataclass(frozen=True)
class Mark:
    """A reason not to take a number at face value.

    Attributes:
        name: the name of the mark's column in CSV files and in `harness.results`.
        legend: what the mark says, in the few words that stand below a table.
        meaning: what the mark says; `{seeds}` stands for words that say to which seeds it applies.
        applies: whether a seed has the mark for any of the given metrics.
        explains_absence: whether the symbol is printed even if there is no number.
        describe_effect: says what becomes of such a seed in the means of the given metrics, if that depends on them.

    """

    name: str
    symbol: str
    latex: str
    legend: str
    meaning: str
    applies: Callable[[SeedResult, Collection[str]], bool]
    explains_absence: bool = False
    describe_effect: Callable[[Collection[str]], str] | None = None

    def explain(self, seeds: str = "", averaged: Collection[str] = ()) -> str:
        """Return what the mark says; `averaged` names the metrics of the means over seeds that have the mark."""
        meaning = self.meaning.format(seeds=f" {seeds}" if seeds else "")
        return f"{meaning}; {self.describe_effect(averaged)}" if self.describe_effect and averaged else meaning


class MarkedMean(Protocol):
    """A mean over seeds, with its marks."""

    @property
    def metric(self) -> str: ...

    @property
    def marks(self) -> MarkCounts: ...


def _describe_diverged_seed(metrics: Collection[str]) -> str:
    """Say what `SeedResult.value` makes of a diverged seed: only metrics that count guesses have a chance level."""
    left_out = [metric for metric in metrics if METRICS[metric].guesses is None]
    if not left_out:
        return "such a seed counts as chance level"
    if len(left_out) == len(metrics):
        return "such a seed has no score, and is left out of the mean"
    titles = " and ".join(dict.fromkeys(METRICS[metric].title for metric in left_out))
    return f"such a seed is left out of the mean of {titles}, and counts as chance level elsewhere"


def _is_not_finite(result: SeedResult, metrics: Collection[str]) -> bool:
    values = (result.value(metric) for metric in metrics)
    return result.state == "done" and any(value is None or not math.isfinite(value) for value in values)


def _is_trivial(result: SeedResult, metrics: Collection[str]) -> bool:
    runs = [run for run in (result.encoder, result.evaluation) if run is not None]
    return result.state == "done" and any(run.flags.get(trivial_flag(metric)) for run in runs for metric in metrics)


def _is_at_grid_edge(result: SeedResult, metrics: Collection[str]) -> bool:
    evaluated = result.state == "done" and not all(metric.startswith(PRETRAIN_METRIC_PREFIX) for metric in metrics)
    return evaluated and result.evaluation is not None and result.evaluation.flags.get(GRID_EDGE_FLAG, False)


MARKS = (
    Mark("collapsed", "†", r"$\dagger$", "collapsed", "collapsed{seeds}", lambda result, _: result.collapsed),
    Mark(
        "diverged",
        "‡",
        r"$\ddagger$",
        "diverged (an accuracy counts as chance level)",
        "diverged{seeds}",
        lambda result, _: result.state == "diverged",
        explains_absence=True,
        describe_effect=_describe_diverged_seed,
    ),
    Mark(
        "not_finite",
        "§",
        r"$\mathsection$",
        "NaN or infinite",
        "NaN or infinite{seeds}; such a seed counts as failed",
        _is_not_finite,
        explains_absence=True,
    ),
    Mark(
        "trivial",
        "▽",
        r"$\triangledown$",
        "no better than ignoring the image",
        "no better than an answer that ignores the image{seeds}",
        _is_trivial,
    ),
    Mark(
        "grid_edge",
        "◁",
        r"$\triangleleft$",
        "the evaluation's learning rate or regularisation is the smallest or largest tried",
        "the evaluation chose its learning rate or regularisation at an edge of its grid{seeds}; a wider grid may "
        "score higher",
        _is_at_grid_edge,
    ),
)
MARK_COLUMNS = tuple(mark.name for mark in MARKS)


def count_marks(results: Collection[SeedResult], metrics: Collection[str]) -> MarkCounts:
    """Return how many seeds have each mark for any of the metrics; without metrics, only marks of the runs count."""
    counts = {mark.name: sum(mark.applies(result, metrics) for result in results) for mark in MARKS}
    return {name: seeds for name, seeds in counts.items() if seeds}


def list_seed_marks(result: SeedResult, reported: Iterable[str]) -> list[str]:
    """Return the names of the marks of a seed as a whole, given the names of the values that its runs have reported.

    With five classes or fewer, top-5 accuracy is always trivial. That marks this number, but not the seed.
    """
    scores = [name for name in reported if find_metric(name) and METRICS[name].chance(result.classes) != 100]
    return list(count_marks([result], scores))


def used_marks(counts: Iterable[MarkCounts]) -> list[Mark]:
    """Return the marks that any of these numbers has, in the order of `MARKS`."""
    names = {name for of_number in counts for name in of_number}
    return [mark for mark in MARKS if mark.name in names]


def format_marks(counts: MarkCounts, seeds: int, has_value: bool = True) -> str:
    """Return the text that follows a number, such as ` † ‡ 1/3`; a mark without a fraction applies to every seed."""
    return "".join(
        f" {mark.symbol}" if counts[mark.name] == seeds else f" {mark.symbol} {counts[mark.name]}/{seeds}"
        for mark in used_marks([counts])
        if has_value or mark.explains_absence
    )


def explain_marks(numbers: Collection[MarkedMean]) -> list[str]:
    """Return a line for each symbol that any of these numbers has."""
    lines = []
    for mark in used_marks(number.marks for number in numbers):
        metrics = [number.metric for number in numbers if mark.name in number.marks]
        lines.append(f"{mark.symbol} {mark.explain('in every seed, or in the fraction of seeds shown', metrics)}.")
    return lines


def mark_fields(counts: MarkCounts) -> list[int | str]:
    """Return the fields of `MARK_COLUMNS` for a CSV file: the number of seeds with each mark, or an empty field."""
    return [counts.get(name, "") for name in MARK_COLUMNS]
