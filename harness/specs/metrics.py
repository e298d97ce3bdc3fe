"""List every metric that tables can show: results of all kinds of runs, and facts about views and datasets."""

from __future__ import annotations

from harness.specs.base import METRICS, Metric, kinds

__all__ = ["METRICS"]

kinds()  # this call loads all kinds of runs, each of which registers its own metrics
METRICS.update(
    (metric.name, metric)
    for metric in (
        Metric("views.t", "T", "share", 1),
        Metric("views.t_prime", "T'", "share", 1),
        Metric("split.classes", "Classes", "count", 0),
        Metric("split.original_train", "Original train", "count", 0),
        Metric("split.train", "Train", "count", 0),
        Metric("split.valid", "Valid", "count", 0),
        Metric("split.test", "Test", "count", 0),
    )
)
