"""Detect from a pretraining run's metrics whether it is learning, or has degraded, collapsed or diverged.

No labels are needed. `spread` is the output standard deviation (as in SimSiam), normalised so that 1 is healthy.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Literal

COLLAPSED_BELOW_SPREAD = 0.2
COLLAPSED_BELOW_RANK = 1.5
LAST_REPORTS = 5  # number of measurements that are averaged to decide whether a run has collapsed
NEAR_COLLAPSE = 2  # warn if the output std or the effective rank is below this multiple of its collapse threshold
DEGRADED_POINTS = 5.0  # a run has degraded if its kNN accuracy has lost this much, or half of its initial value
NOISE_ERRORS = 2  # a fall in kNN accuracy of fewer standard errors is sampling noise

LearningState = Literal["starting", "learning", "degraded", "collapsed", "diverged"]


@dataclass(frozen=True)
class Diagnosis:
    """The state of a pretraining run, with its latest metrics.

    Attributes:
        knn: the kNN accuracy in percent.
        initial_knn: the kNN accuracy before the first step, if it was measured.
        highest_spread: the highest output std so far.
        knn_images: the number of validation images on which kNN is measured.

    """

    state: LearningState
    spread: float | None = None
    effective_rank: float | None = None
    knn: float | None = None
    initial_knn: float | None = None
    highest_spread: float | None = None
    knn_images: float | None = None

    @property
    def verdict(self) -> str:
        """Return the state with any warning signs, since `learning` only rules out the worst."""
        doubts = " and ".join(self._describe_doubts())
        if self.state == "degraded":
            return f"degraded ({doubts})"
        return f"learning, but {doubts}" if doubts and self.state == "learning" else self.state

    @property
    def is_warning(self) -> bool:
        return self.verdict not in ("starting", "learning")

    @property
    def is_near_collapse(self) -> bool:
        """Return whether the run shows a warning sign of collapse, but has not collapsed."""
        return self.state != "collapsed" and any(self._describe_signs_of_collapse())

    def judge(self, has_collapsed: bool) -> Diagnosis:
        """Return the diagnosis of a run that is past its start."""
        if has_collapsed:
            return replace(self, state="collapsed")
        has_degraded = self.initial_knn and self._lost_knn >= min(DEGRADED_POINTS, self.initial_knn / 2)
        return replace(self, state="degraded" if has_degraded else "learning")

    @property
    def _lost_knn(self) -> float:
        """Return how far the kNN accuracy has fallen, or 0 if sampling noise can explain the fall."""
        if self.knn is None or self.initial_knn is None:
            return 0.0
        variance = sum(accuracy * (100 - accuracy) for accuracy in (self.initial_knn, self.knn))
        lost = self.initial_knn - self.knn
        is_noise = lost <= 0 or lost * lost * (self.knn_images or math.inf) < NOISE_ERRORS**2 * variance
        return 0.0 if is_noise else lost

    def _describe_doubts(self) -> Iterator[str]:
        if lost := round(self._lost_knn, 1):
            yield f"kNN is {lost:.1f} below its initial value"
        yield from self._describe_signs_of_collapse()

    def _describe_signs_of_collapse(self) -> Iterator[str]:
        spread, highest = self.spread, self.highest_spread
        if spread is not None and highest and spread < min(NEAR_COLLAPSE * COLLAPSED_BELOW_SPREAD, highest / 2):
            yield f"output std has fallen from {highest:.2f} towards collapse"
        if self.effective_rank is not None and self.effective_rank < NEAR_COLLAPSE * COLLAPSED_BELOW_RANK:
            yield "rank is close to collapse"

    def describe(self) -> str:
        """Return a text such as `learning: output std 0.81, rank 23.4, kNN 61.2 %`."""
        forms = (("output std {:.2f}", self.spread), ("rank {:.1f}", self.effective_rank), ("kNN {:.1f} %", self.knn))
        numbers = ", ".join(form.format(value) for form, value in forms if value is not None)
        return f"{self.verdict}: {numbers}" if numbers else self.verdict


def is_collapsed(spreads: Sequence[float], ranks: Sequence[float]) -> bool:
    """Return whether the recent mean of the output std or of the effective rank is below its collapse threshold."""
    return _has_low_spread(spreads) or fmean(ranks[-LAST_REPORTS:]) < COLLAPSED_BELOW_RANK


def _has_low_spread(spreads: Sequence[float]) -> bool:
    return fmean(spreads[-LAST_REPORTS:]) < COLLAPSED_BELOW_SPREAD


def _is_spread_rising(spreads: Sequence[float]) -> bool:
    """Return whether the output std is still too low, but has just risen above all of its earlier values."""
    return len(spreads) > 1 and spreads[-1] > max(spreads[:-1]) and _has_low_spread(spreads)


def list_values(reports: Sequence[Mapping[str, float]], metric: str) -> list[float]:
    """Return the finite values that a pretraining run has reported for a metric such as `loss`."""
    values = [report.get(f"pretrain.{metric}", math.nan) for report in reports]
    return [value for value in values if math.isfinite(value)]


def diagnose_pretraining(reports: Sequence[Mapping[str, float]], run_state: str) -> Diagnosis | None:
    """Diagnose a run whose state is `run_state`, such as `running`. Return None if it has no pretraining metrics.

    A run is `starting` until it has enough reports to detect collapse, because an untrained network's projections often
    look collapsed. For the same reason, it remains `starting` while a low output std keeps reaching new highs.
    """
    losses = list_values(reports, "loss")
    spreads = list_values(reports, "spread")
    ranks = list_values(reports, "effective_rank")
    accuracies = list_values(reports, "knn_valid")
    # the report before the first step is the only one without a loss
    initial_knn = reports[0].get("pretrain.knn_valid") if reports and "pretrain.loss" not in reports[0] else None
    highest = max(spreads, default=None)
    images = _last(list_values(reports[:1], "knn_images"))
    starting = Diagnosis("starting", _last(spreads), _last(ranks), _last(accuracies), initial_knn, highest, images)
    if run_state == "diverged":
        return replace(starting, state="diverged")
    if not losses:
        return None
    if run_state != "done" and (len(spreads or losses) < LAST_REPORTS or _is_spread_rising(spreads)):
        return starting
    return starting.judge(bool(spreads and ranks) and is_collapsed(spreads, ranks))


def _last(values: Sequence[float]) -> float | None:
    return values[-1] if values else None
