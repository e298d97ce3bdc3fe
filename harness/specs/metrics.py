"""Define the common table metrics, and the histograms for ring figures. Evaluations declare additional metrics."""

import math
from dataclasses import dataclass, replace

PRETRAIN_METRIC_PREFIX = "pretrain."  # metrics logged during pretraining, such as alignment
GRID_EDGE_FLAG = "grid_edge"  # set if an evaluation's best hyperparameter is the smallest or largest value tried
ONLINE_TOP1 = "pretrain.online_top1"  # the accuracy of the online classifier on the test split
REPRESENTATION_UNIFORMITY = "pretrain.representation_uniform"  # of the encoder's output, as in the RAFT paper
SUPERVISED_SCORES = ("pretrain.top1", "pretrain.top5")  # the test accuracies of a supervised run
# These classifiers have seen the validation labels, so they have no validation score and cannot select models.
CLASSIFIER_SCORES = (ONLINE_TOP1, *SUPERVISED_SCORES)


@dataclass(frozen=True)
class Metric:
    """A metric that tables can show in a column.

    Attributes:
        name: the name of the score, such as `top1`. An evaluation reports it with a prefix: `semi.top1`, and
            `semi.valid.top1` on the validation split.
        title: the heading of the metric's column.
        digits: the number of significant digits if the unit is `1`, otherwise the number of decimals.
        guesses: the k of a top-k accuracy or error rate in percent; None for any other metric.
        higher_is_better: False for an error rate or a loss.
        number_format: a format such as `.2e` that replaces `digits`, for values that span orders of magnitude.
        is_ranked: False if no direction is better, as for a norm. Such a column has no bold number.
        is_counter: whether the metric counts from the start of the run, so that tables show its last value.

    """

    name: str
    title: str
    unit: str
    digits: int
    guesses: int | None = None
    higher_is_better: bool = True
    number_format: str = ""
    is_ranked: bool = True
    is_counter: bool = False

    def format_value(self, value: float) -> str:
        """Format a value of this metric for a table, with its trailing zeros."""
        if self.number_format:
            return format(value, self.number_format)
        if self.unit == "1":
            return f"{value:#.{self.digits}g}".removesuffix(".")
        return f"{value:.{self.digits}f}"

    def merit(self, value: float | None) -> float:
        """Return a sort key that is higher for a better value; a missing value or NaN is the worst."""
        if value is None or math.isnan(value):
            return -math.inf
        return value if self.higher_is_better else -value

    def chance(self, classes: int) -> float | None:
        """Return the score of random guessing, which tables show for a diverged encoder.

        Return None for a metric in which random guessing has no score, such as a loss.
        """
        if self.guesses is None:
            return None
        accuracy = 100.0 * min(self.guesses, classes) / classes
        return accuracy if self.higher_is_better else 100.0 - accuracy


@dataclass(frozen=True)
class DirectionCounts:
    """A histogram of the angles of the representations after `update` pretraining steps."""

    update: int
    counts: tuple[int, ...]


def validation_name(metric: str) -> str:
    """Return the name that a metric has on the validation split: `semi.valid.top1` for `semi.top1`."""
    evaluation, _, what = metric.partition(".")
    return f"{evaluation}.valid.{what}"


def is_test_metric(metric: str) -> bool:
    return metric in CLASSIFIER_SCORES or not (metric.startswith(PRETRAIN_METRIC_PREFIX) or ".valid." in metric)


def trivial_flag(metric: str) -> str:
    """Return the name of the flag by which a run records that a score is no better than the trivial baseline."""
    return f"trivial.{metric}"


def outdated_flag(metric: str) -> str:
    """Return the name of the flag that replaces a classifier's score when the test split has changed."""
    return f"outdated.{metric}"


TOP1 = Metric("top1", "Top-1", "percent", 1, guesses=1)
TOP5 = Metric("top5", "Top-5", "percent", 1, guesses=5)
# a dataset may ask for one of these in place of the top-1 accuracy
MEAN_PER_CLASS = Metric("mean_per_class", "Mean per class", "percent", 1, guesses=1)
MAP11 = Metric("map11", "11-point mAP", "percent", 1)

# Everything that pretraining with a built-in method logs or scores. Any of these can be a column of a table.
PRETRAINING_METRICS = (
    replace(TOP1, name="pretrain.top1"),
    replace(TOP5, name="pretrain.top5"),
    replace(TOP1, name=ONLINE_TOP1, title="Online top-1"),
    Metric("pretrain.effective_rank", "Effective rank", "1", 3),
    Metric("pretrain.spread", "Output std", "1", 3),
    Metric("pretrain.loss", "Loss", "1", 3, higher_is_better=False),
    Metric("pretrain.align", "Align", "1", 3, higher_is_better=False, number_format=".2e"),
    Metric(REPRESENTATION_UNIFORMITY, "Uniform", "1", 3, higher_is_better=False, number_format="z.2f"),
    Metric("pretrain.uniform", "Uniform (projections)", "1", 3, higher_is_better=False),
    Metric("pretrain.knn_valid", "kNN accuracy (%)", "percent", 1),
    Metric("pretrain.knn_images", "kNN validation images", "count", 0, is_ranked=False),
    Metric("pretrain.train_top1", "Training top-1", "percent", 1),
    Metric("pretrain.representation_norm", "Representation norm", "1", 3, is_ranked=False),
    Metric("pretrain.projection_norm", "Projection norm", "1", 3, is_ranked=False),
    Metric("pretrain.gradient_norm", "Gradient norm", "1", 3, is_ranked=False),
    Metric("pretrain.learning_rate", "Learning rate", "1", 3, is_ranked=False),
    Metric("pretrain.tau", "τ", "1", 5, is_ranked=False),
    Metric("pretrain.updates", "Steps", "count", 0, is_ranked=False, is_counter=True),
    Metric("pretrain.ema_updates", "EMA updates", "count", 0, is_ranked=False, is_counter=True),
    Metric("pretrain.skipped_updates", "Skipped steps", "count", 0, is_ranked=False, is_counter=True),
    Metric("pretrain.loss_scale", "Loss scale", "1", 3, is_ranked=False),
    Metric("pretrain.images_per_s", "Images per second", "count", 0, is_ranked=False),
    Metric("pretrain.stalled_ms", "Waiting for data (ms)", "1", 3, is_ranked=False),
)

# Metrics with a fixed full name, including the properties of views and datasets.
NAMED_METRICS = (
    replace(TOP1, name="linear_raft.top1", digits=2),  # as the RAFT paper prints it
    *PRETRAINING_METRICS,
    Metric("views.t", "T", "share", 1),
    Metric("views.t_prime", "T'", "share", 1),
    Metric("split.classes", "Classes", "count", 0),
    Metric("split.original_train", "Original train", "count", 0),
    Metric("split.train", "Train", "count", 0),
    Metric("split.valid", "Valid", "count", 0),
    Metric("split.test", "Test", "count", 0),
)
