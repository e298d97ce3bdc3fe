"""Look up a kind of evaluation by the name of its folder in harness/evaluation.

The folder's spec.py sets `CONFIG` to the class for its files in experiments/evaluations, and must not import torch.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from importlib import import_module

from harness.core.errors import CustomCodeError
from harness.core.from_dict import StructureError, from_dict
from harness.core.paths import PACKAGE_FOLDER
from harness.specs.base import EvaluationConfig, Spec
from harness.specs.choice import CandidateGrid, ChoiceSpec
from harness.specs.encoders import ImportedEncoderSpec, UntrainedEncoderSpec
from harness.specs.metrics import MAP11, MEAN_PER_CLASS, NAMED_METRICS, PRETRAIN_METRIC_PREFIX, TOP1, TOP5, Metric
from harness.specs.pretraining import PretrainSpec

_WITHOUT_FOLDER: dict[str, type[Spec]] = {
    "pretrain": PretrainSpec,
    "random": UntrainedEncoderSpec,
    "imported": ImportedEncoderSpec,
    "choice": ChoiceSpec,
}


@cache
def find_kinds() -> dict[str, type[EvaluationConfig]]:
    """Return the `CONFIG` of each kind of evaluation."""
    names = sorted(file.parent.name for file in PACKAGE_FOLDER.glob("evaluation/*/spec.py"))
    kinds = {name: import_module(f"harness.evaluation.{name}.spec").CONFIG for name in names}
    _refuse_redefined_metrics(kinds)
    return kinds


def _refuse_redefined_metrics(kinds: Mapping[str, type[EvaluationConfig]]) -> None:
    """Raise CustomCodeError if two metrics share a name. All evaluations look up a metric's direction by its name."""
    defined = {metric.name: (metric, "harness/specs/metrics.py") for metric in (TOP1, TOP5, MEAN_PER_CLASS, MAP11)}
    for kind, config in kinds.items():
        file = f"harness/evaluation/{kind}/spec.py"
        for metric in config.metrics:
            first, first_file = defined.setdefault(metric.name, (metric, file))
            if metric != first:
                problem = f"{file} and {first_file} define the metric '{metric.name}' differently"
                raise CustomCodeError(problem, "use the existing definition, or give the new metric another name")


def parse_spec[S](raw: object, of: type[S] = Spec) -> S:  # type: ignore[assignment]
    """Convert a mapping to a spec; the mapping's value `kind` determines the class of the spec.

    This class must be `of` or a subclass of `of`. Bounds are not checked, so that a recorded run stays readable if they
    become narrower.
    """
    kind = raw.get("kind") if isinstance(raw, Mapping) else None
    cls = (_WITHOUT_FOLDER | find_kinds()).get(str(kind))
    if cls is None:
        raise StructureError("kind", f"{kind!r} is not a kind of run")
    if issubclass(cls, CandidateGrid):
        cls = cls.candidate_class
    spec = from_dict(cls, raw, bounded=False)
    assert isinstance(spec, of), f"{kind} is not a {of.__name__}"
    return spec


@cache
def find_metric(name: str) -> Metric | None:
    """Return the metric with a full name, such as `semi.valid.top1`; None for other values that evaluations report."""
    declared = {metric.name: metric for metric in NAMED_METRICS}
    if name.startswith(PRETRAIN_METRIC_PREFIX):  # a custom method may log any name
        return declared.get(name, Metric(name, name.removeprefix(PRETRAIN_METRIC_PREFIX), "1", 3, is_ranked=False))
    for config in find_kinds().values():
        declared |= {metric.name: metric for metric in config.metrics}
    tested = name.replace(".valid.", ".")
    metric = declared.get(tested) or declared.get(tested.partition(".")[2])
    if metric is None or name == tested:
        return metric
    return replace(metric, title=f"{metric.title}, validation")


def get_metric(name: str) -> Metric:
    """Return the metric of a column."""
    metric = find_metric(name)
    assert metric is not None, f"no evaluation declares {name}"
    return metric
