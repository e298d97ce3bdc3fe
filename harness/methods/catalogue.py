"""Choose the method that the spec of a pretraining describes."""

from __future__ import annotations

from pathlib import Path

from harness.methods.ablations import Ablation
from harness.methods.base import Method
from harness.methods.byol import BYOL
from harness.methods.own_method import OwnMethod
from harness.methods.raft import RAFT
from harness.methods.simclr import SimCLR
from harness.methods.supervised import Supervised
from harness.models.heads import build_classifier
from harness.specs.pretraining import ObjectiveSpec, PretrainSpec


def build_method(spec: PretrainSpec, classes: int, method_file: Path | None = None) -> Method:
    """Create a method with initial weights from torch's random numbers; only an own method needs `method_file`."""
    objective = spec.objective
    if objective.name == "supervised":
        return Supervised(build_classifier(spec.model, classes), classes, objective.label_smoothing)
    if objective.name == "own":
        assert method_file is not None, "an own method is read from its file"
        return OwnMethod(spec, method_file)
    if objective.name == "align":
        return RAFT(spec)
    if objective.beta > 0:
        return SimCLR(spec)
    algorithm_1 = ObjectiveSpec(
        name="bootstrap", predictor=True, target="ema", tau_base=objective.tau_base, beta=0.0, temperature=None
    )
    return BYOL(spec) if objective == algorithm_1 else Ablation(spec)
