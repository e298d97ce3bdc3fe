"""Map each value of `kind` to its class; harness/execution/evaluate.py maps it to the function that executes it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

from harness.core.from_dict import StructureError, from_dict
from harness.specs.base import Declaration, Spec
from harness.specs.choice import Choice
from harness.specs.depth import Depth
from harness.specs.detection import Detection
from harness.specs.finetune import Finetune, FinetuneGrid
from harness.specs.imported import Imported
from harness.specs.knn import Knn
from harness.specs.linear import Linear
from harness.specs.logistic import Logistic
from harness.specs.pretraining import Pretrain
from harness.specs.segmentation import Segmentation, SegmentationGrid
from harness.specs.untrained import RandomEncoder

S = TypeVar("S")

# The class of every kind of run or encoder.
KINDS: dict[str, type[Spec]] = {
    "pretrain": Pretrain,
    "random": RandomEncoder,
    "imported": Imported,
    "linear": Linear,
    "knn": Knn,
    "logistic": Logistic,
    "finetune": Finetune,
    "segmentation": Segmentation,
    "detection": Detection,
    "depth": Depth,
    "choice": Choice,
}
# The class of a file in experiments/evaluations, by the file's `kind`. A grid becomes several candidates and a choice.
EVALUATION_CONFIGS: dict[str, type[Declaration]] = {
    "depth": Depth,
    "detection": Detection,
    "finetune": FinetuneGrid,
    "logistic": Logistic,
    "knn": Knn,
    "linear": Linear,
    "segmentation": SegmentationGrid,
}


def spec_from(raw: object, of: type[S] = Spec) -> S:  # type: ignore[assignment]
    """Convert a mapping to a spec; the mapping's value `kind` determines the class of the spec.

    This class must be `of` or a subclass of `of`.
    """
    kind = raw.get("kind") if isinstance(raw, Mapping) else None
    if kind not in KINDS:
        raise StructureError("kind", f"{kind!r} is not a kind of run")
    spec = from_dict(KINDS[kind], raw)
    assert isinstance(spec, of), f"{kind} is no {of.__name__}"
    return spec
