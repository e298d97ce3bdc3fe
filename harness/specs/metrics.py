"""List every metric that tables can show, and define the counts that figures show as rings."""

from __future__ import annotations

from dataclasses import dataclass, replace

GRID_EDGE_FLAG = "grid_edge"  # the flag of an evaluation that has chosen the smallest or largest value of a grid


@dataclass(frozen=True)
class Metric:
    """A metric that tables can show in a column.

    Attributes:
        name: the name of the metric. Metrics of a pretraining itself start with `pretrain.`, and facts about the
            configuration start with `views.` or `split.`.
        title: the heading of the metric's column.
        digits: the number of significant digits if the unit is `1`, otherwise the number of decimals.
        guesses: how many classes a classifier may guess for an image, such as 5 for top-5 accuracy; None if random
            guessing has no defined score, as for a loss.

    """

    name: str
    title: str
    unit: str
    digits: int
    guesses: int | None = None
    higher_is_better: bool = True

    def format_value(self, value: float) -> str:
        """Format a value of this metric for a table, with its trailing zeros."""
        if self.unit == "1":
            return f"{value:#.{self.digits}g}".removesuffix(".")
        return f"{value:.{self.digits}f}"

    def chance(self, classes: int) -> float | None:
        """Return the score of random guessing, which tables show for a diverged encoder.

        Return None for a metric in which random guessing has no score, such as a loss.
        """
        return None if self.guesses is None else 100.0 * min(self.guesses, classes) / classes


@dataclass(frozen=True)
class DirectionCounts:
    """How many representations pointed into each sector of a circle after `update` updates of a pretraining."""

    update: int
    counts: tuple[int, ...]


def validation_name(metric: str) -> str:
    """Return the name that a metric has on the validation split: `semi.valid.top1` for `semi.top1`."""
    evaluation, _, what = metric.partition(".")
    return f"{evaluation}.valid.{what}"


def is_test_metric(metric: str) -> bool:
    return not (metric.startswith("pretrain.") or ".valid." in metric)


def trivial_flag(metric: str) -> str:
    """Return the name of the flag by which a run records that a score is no better than the trivial baseline."""
    return f"trivial.{metric}"


def with_validation(*metrics: Metric) -> tuple[Metric, ...]:
    """Return the metrics of an evaluation that compares candidates, followed by the same on the validation split."""
    validation = (
        replace(metric, name=validation_name(metric.name), title=f"{metric.title}, validation") for metric in metrics
    )
    return (*metrics, *validation)


class _Metrics(dict[str, Metric]):
    """The metrics by name. A custom evaluation with another name, such as `my_probe.top1`, has the same ones."""

    def __missing__(self, name: str) -> Metric:
        evaluation, _, score = name.partition(".")
        if any(known.startswith(f"{evaluation}.") for known in self):
            raise KeyError(name)
        for known, metric in self.items():
            if known.partition(".")[2] == score and not known.startswith(("pretrain.", "views.", "split.")):
                return replace(metric, name=name)
        raise KeyError(name)


def find_metric(name: str) -> Metric | None:
    """Return the metric with a name; None for other values that runs report."""
    try:
        return METRICS[name]
    except KeyError:
        return None


METRICS = _Metrics(
    {
        metric.name: metric
        for metric in (
            # pretraining
            Metric("pretrain.top1", "Top-1", "percent", 1, guesses=1),
            Metric("pretrain.top5", "Top-5", "percent", 1, guesses=5),
            Metric("pretrain.effective_rank", "Effective rank", "1", 3),
            Metric("pretrain.spread", "Spread", "1", 3),
            Metric("pretrain.loss", "Loss", "1", 3, higher_is_better=False),
            Metric("pretrain.align", "Align", "1", 3, higher_is_better=False),
            Metric("pretrain.uniform", "Uniform", "1", 3, higher_is_better=False),
            *with_validation(
                # linear
                Metric("linear_imagenet.top1", "Top-1", "percent", 1, guesses=1),
                Metric("linear_imagenet.top5", "Top-5", "percent", 1, guesses=5),
                Metric("linear_places365.top1", "Top-1", "percent", 1, guesses=1),
                Metric("linear_raft.top1", "Top-1", "percent", 2, guesses=1),
                # knn
                Metric("knn_imagenet.top1", "Top-1", "percent", 1, guesses=1),
                Metric("knn_imagenet.top5", "Top-5", "percent", 1, guesses=5),
                Metric("transfer_knn.top1", "Top-1", "percent", 1, guesses=1),
                Metric("transfer_knn.top5", "Top-5", "percent", 1, guesses=5),
                # logistic
                Metric("transfer.top1", "Top-1", "percent", 1, guesses=1),
                Metric("transfer.mean_per_class", "Mean per class", "percent", 1, guesses=1),
                Metric("transfer.map11", "11-point mAP", "percent", 1),
                # finetune
                Metric("semi.top1", "Top-1", "percent", 1, guesses=1),
                Metric("semi.top5", "Top-5", "percent", 1, guesses=5),
                Metric("finetune.top1", "Top-1", "percent", 1, guesses=1),
                Metric("finetune.top5", "Top-5", "percent", 1, guesses=5),
                # segmentation
                Metric("segmentation.miou", "mIoU", "percent", 1),
            ),
            # detection
            Metric("detection.ap50", "AP50", "percent", 1),
            # depth
            Metric("depth.pct_1.25", "pct < 1.25", "percent", 1),
            Metric("depth.pct_1.25_2", "pct < 1.25²", "percent", 1),
            Metric("depth.pct_1.25_3", "pct < 1.25³", "percent", 1),
            Metric("depth.rms", "rms", "1", 3, higher_is_better=False),
            Metric("depth.rel", "rel", "1", 3, higher_is_better=False),
            # facts about views and datasets, which need no run
            Metric("views.t", "T", "share", 1),
            Metric("views.t_prime", "T'", "share", 1),
            Metric("split.classes", "Classes", "count", 0),
            Metric("split.original_train", "Original train", "count", 0),
            Metric("split.train", "Train", "count", 0),
            Metric("split.valid", "Valid", "count", 0),
            Metric("split.test", "Test", "count", 0),
        )
    }
)
