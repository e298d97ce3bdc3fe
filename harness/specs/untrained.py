"""Define an encoder that is evaluated with its initial weights."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from harness.specs.backbone import Backbone, TrainableEncoderSpec
from harness.specs.base import NormType, neutral


@dataclass(frozen=True, kw_only=True)
class UntrainedEncoderSpec(TrainableEncoderSpec):
    """An encoder with random initial weights, which is not trained.

    Tables show the result of an untrained encoder for comparison.
    """

    kind: Literal["random"]
    encoder: str
    width: int
    norm: NormType
    seed: int
    backbone: Backbone | None = neutral(None)

    def describe_backbone(self) -> Backbone | None:
        return self.backbone

    @property
    def architecture(self) -> tuple[str, int, NormType]:
        return self.encoder, self.width, self.norm

    @property
    def initial_seed(self) -> int:
        return self.seed
