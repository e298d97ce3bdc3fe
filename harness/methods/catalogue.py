"""Build the method that a pretraining spec describes."""

from pathlib import Path

from harness.methods.ablations import Ablation
from harness.methods.base import Method
from harness.methods.byol import BYOL
from harness.methods.custom_method import build_custom_method
from harness.methods.raft import RAFT
from harness.methods.simclr import SimCLR
from harness.methods.supervised import Supervised
from harness.models.encoder import Encoder
from harness.models.heads import build_classifier, build_resnet
from harness.models.interop.resnets import EncoderConventions
from harness.specs.pretraining import ObjectiveSpec, PretrainSpec


def build_method(
    spec: PretrainSpec, classes: int, method_file: Path | None = None, encoder: Encoder | None = None, total: int = 1
) -> Method:
    """Create a method initialised from torch's global RNG; only a custom method needs `method_file` and `total`.

    Without `encoder`, the method gets the ResNet that the spec names, which is initialised first.
    """
    if encoder is None:
        encoder = build_resnet(spec.model)
        EncoderConventions.of(spec).apply_to(encoder)
    objective = spec.objective
    if objective.name == "supervised":
        return Supervised(build_classifier(spec.model, encoder, classes), classes, objective.label_smoothing)
    if objective.name == "own":
        assert method_file is not None, "a custom method is read from its file"
        return build_custom_method(spec, encoder, method_file, total)
    if objective.name == "align":
        return RAFT(spec, encoder)
    if objective.beta > 0:
        return SimCLR(spec, encoder)
    algorithm_1 = ObjectiveSpec(
        name="bootstrap", predictor=True, target="ema", tau_base=objective.tau_base, beta=0.0, temperature=None
    )
    if objective == algorithm_1:
        return BYOL(spec, encoder)
    return Ablation(spec, encoder)
