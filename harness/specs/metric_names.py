"""Translate between the names under which metrics are stored and the names that users see.

Records, results files and all code use the stored names. DataFrames, CSV files, MLflow, Ray Tune and `harness explain`
use the shown names, which are the same with every profile and dataset. YAML files and options accept both.
"""

import re
from collections.abc import Container

from harness.core.from_dict import StructureError
from harness.specs.kinds import find_metric
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX

FINAL_PREFIX = "final."  # replaces `pretrain.` in MLflow for a run's result, because its curve has the usual name
# A custom evaluation or method may store a metric under one of the shown names, so it is shown with `custom`.
_EVALUATIONS = {"linear_imagenet": "linear", "linear": "linear.custom", "knn_imagenet": "knn", "knn": "knn.custom"}
_PRETRAINING = {"pretrain.spread": "pretrain.output_std", "pretrain.output_std": "pretrain.custom.output_std"}


def check_metric_name(name: str, key: str) -> None:
    """Raise StructureError unless a name is safe as a key in NAME.numbers.tex, where it cannot be escaped."""
    if not re.fullmatch(r"[\w .:/@()+-]+", name):
        raise StructureError(key, f"'{name}' may contain only letters, digits, spaces and _ . : / @ ( ) + -")


def shown_name(stored: str) -> str:
    """Return the name that users see: `linear.top1` for `linear_imagenet.top1`, which any dataset may have produced."""
    evaluation, _, score = stored.partition(".")
    if evaluation in _EVALUATIONS and find_metric(stored):  # not a curve such as `linear.loss`
        return f"{_EVALUATIONS[evaluation]}.{score}"
    return _PRETRAINING.get(stored, stored)


def stored_name(shown: str) -> str:
    """Return the name in the records; the inverse of `shown_name`."""
    candidates = [evaluation + shown.removeprefix(prefix) for evaluation, prefix in _EVALUATIONS.items()]
    return next((stored for stored in (*candidates, *_PRETRAINING) if shown_name(stored) == shown), shown)


def read_metric_name(written: str, known: Container[str] = ()) -> str:
    """Return the stored name for a name that the user has written. The stored names in `known` stand for themselves."""
    if written in known:
        return written
    if written.startswith(FINAL_PREFIX):
        written = PRETRAIN_METRIC_PREFIX + written.removeprefix(FINAL_PREFIX)
    return stored_name(written)
