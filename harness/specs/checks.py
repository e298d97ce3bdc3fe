"""Check single settings of a spec; each function raises StructureError with the key of an invalid setting."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from harness.core.from_dict import StructureError
from harness.specs.datasets import DATASETS, RecordType
from harness.specs.views import ViewSpec

_MISSING_LABELS: dict[RecordType, str] = {
    "class": "no class labels",
    "mask": "no masks",
    "boxes": "no boxes",
    "depth": "no depth maps",
}


def check_view(view: ViewSpec, key: str) -> None:
    for name in ("flip", "jitter", "grayscale", "blur", "solarize"):
        check_within(getattr(view, name), 1.0, f"{key}.{name}")
    check_within(view.operations, 2, f"{key}.operations")
    check_within(view.magnitude, 30, f"{key}.magnitude")
    for name, most in (("crop_area", 1.0), ("blur_sigma", math.inf)):
        low, high = getattr(view, name)
        if not 0 < low <= high <= most:
            also = f" and at most {most:g}" if math.isfinite(most) else ""
            raise StructureError(f"{key}.{name}", f"must be a range above 0{also}, not {low} to {high}")


def check_within(value: float, most: float, key: str) -> None:
    if not 0 <= value <= most:
        wanted = f"must lie between 0 and {most:g}" if math.isfinite(most) else "must be at least 0"
        raise StructureError(key, f"{wanted}, not {value}")


def check_labelled(dataset: str, wanted: RecordType | None = None) -> None:
    """Raise an error if a dataset lacks the labels that an evaluation needs; by default, these are classes."""
    record = DATASETS[dataset].record
    if record == "unlabelled":
        remedy = "name a dataset with labels by --evaluate-on, or only pretrain, with --evaluate none"
        raise StructureError("data.dataset", f"{dataset} has no labels to evaluate on; {remedy}")
    accepted = (wanted,) if wanted else ("class", "labels")
    if record not in accepted:
        lacking = _MISSING_LABELS[wanted or "class"]
        raise StructureError("data.dataset", f"{dataset} has {lacking}; its record type is {record}")


def check_statistics_batch(batch: int) -> None:
    if batch < 2:
        raise StructureError("batch", f"must be at least 2, not {batch}: one image has no batch statistics")


def check_sgd_settings(spec: Any) -> None:
    """Check the settings of a training whose length is given in updates; raise an error if one is invalid."""
    check_at_least_1(spec, "steps", "batch")
    if not 0 < spec.momentum < 1:
        raise StructureError("momentum", f"must lie between 0 and 1, not {spec.momentum}")
    check_within(spec.weight_decay, math.inf, "weight_decay")


def check_rate_drops(drops: Sequence[float]) -> None:
    if list(drops) != sorted(set(drops)) or not all(0 < drop < 1 for drop in drops):
        problem = f"must be distinct fractions of the steps between 0 and 1 in ascending order, not {list(drops)}"
        raise StructureError("drops", problem)


def check_at_least_1(spec: Any, *names: str) -> None:
    for name in names:
        if getattr(spec, name) < 1:
            raise StructureError(name, f"must be at least 1, not {getattr(spec, name)}")


def check_grid_values(name: str, values: Sequence[float], least: float | None = None) -> None:
    """Check a list of hyperparameter values to try; each value must be at least `least`, or by default above 0."""
    high_enough = all(value > 0 if least is None else value >= least for value in values)
    if not values or len(set(values)) < len(values) or not high_enough:
        each = "above 0" if least is None else f"at least {least:g}"
        raise StructureError(name, f"must list one or more distinct values, each {each}, not {list(values)}")


def check_range(name: str, ends: tuple[float, float]) -> None:
    low, high = ends
    if not 0 < low <= high:
        raise StructureError(name, f"must be a range above 0, not {low} to {high}")


def check_above_0(value: float, key: str) -> None:
    if value <= 0:
        raise StructureError(key, f"must be above 0, not {value}")
