"""Say which runs compile their networks, and which of them compile the same code; this needs no torch.

Only the blocks of a network are compiled, not the loss or the optimizer. Runs that differ in those, in their length or
their dataset therefore share one check (compile_check.py). So do runs that differ in the size of a batch or a head, or
in the depth and width of one of our ResNets: their kernels do the same operations on more or fewer numbers.

tests/execution/test_compiled_runs.py fails for a field of `ModelSpec` that is neither described here nor excused there.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping

from harness.specs.base import EncoderSpec, EndToEndSpec, EvaluationSpec, RunSpec, Spec
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import find_backbone, find_own_normalisation
from harness.specs.pretraining import PretrainSpec

MOST_EAGER_HOURS = 24  # GPU-hours; longer work does not fall back to eager mode, which takes about twice as long
EAGER_REMEDY = "to accept slower runs, repeat the command with HARNESS_COMPILE=0 once its other runs have finished"
# The ResNets that only repeat the blocks of a shallower one, which is checked in their place.
SHALLOWER_RESNETS = {"resnet34": "resnet18", "resnet101": "resnet50", "resnet152": "resnet50", "resnet200": "resnet50"}


def group_by_compiled_code(keys: Iterable[str], specs: Mapping[str, Spec]) -> list[list[str]]:
    """Return the keys of these runs for each distinct compiled code; `specs` also has their encoders and candidates."""
    groups = defaultdict[str, list[str]](list)
    for key in keys:
        run = specs[key]
        assert isinstance(run, RunSpec), "only runs are executed"
        spec = run.training_spec(specs)
        if spec.is_compiled:
            encoder = specs[spec.subject] if isinstance(spec, EvaluationSpec) else spec
            groups[json.dumps(describe_compiled_code(spec, encoder))].append(key)
    return list(groups.values())


def describe_compiled_code(spec: RunSpec, encoder: Spec) -> dict[str, object]:
    """Return the settings that determine which operations a run compiles; a pretraining run is its own `encoder`."""
    assert isinstance(encoder, EncoderSpec), "a run trains or evaluates an encoder"
    name, _, norm = encoder.architecture
    backbone = find_backbone(encoder)
    code: dict[str, object] = {
        "kind": spec.kind if isinstance(spec, PretrainSpec | EndToEndSpec) else "frozen",
        "encoder": backbone.cost_name if backbone else SHALLOWER_RESNETS.get(name, name),
        "norm": norm,
        "padding": backbone.imported.padding if backbone and backbone.imported else "torch",
        "renormalises": _renormalises(encoder),
        "augmentation style": spec.data.style.augmentation_style,
        "images": spec.image_shapes,
        "precision": getattr(spec, "precision", "float32"),
    }
    if isinstance(spec, PretrainSpec):
        objective = spec.objective
        code["method"] = objective.method.sha256 if objective.method else None
        code["passes without gradients"] = objective.target in ("ema", "constant", "stop_gradient")
        code["hidden layers"] = max(len(spec.model.projector), len(spec.model.predictor or ())) > 1
        code["output norm"] = spec.model.output_norm
        code["projector norm"] = spec.model.projector_norm
        code["predictor norm"] = spec.model.predictor_norm
        code["head bias"] = spec.model.head_bias
    return code


def _renormalises(encoder: EncoderSpec) -> bool:
    """Return whether an encoder converts its input to the normalisation of its recipe or of its imported weights.

    A ResNet does this in a hook. torch does not check for new hooks, so a stem that was compiled without one skips it.
    """
    if encoder.normalisation != (None, None):
        return True
    backbone = find_backbone(encoder)
    return backbone is not None and find_own_normalisation(backbone.imported) != (IMAGENET_MEAN, IMAGENET_STD)
