"""Describe a backbone: an encoder that is trained here, but whose architecture or first weights come from elsewhere."""

from __future__ import annotations

import json
from dataclasses import dataclass, field

from harness.specs.base import EncoderSpec
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.run_key import run_key

TIMM_PREFIX = "timm/"
# the keyword arguments with which timm builds a model
Arguments = dict[str, bool | int | float | str | tuple[int, ...] | tuple[float, ...] | None]


@dataclass(frozen=True, kw_only=True)
class Backbone:
    """All that is needed to build a backbone.

    Attributes:
        imported: the import that has its architecture; None for a model of timm, which is built from its name.
        continues: whether it starts with the weights of `imported`.
        timm_name: the name of the model of timm.
        image_size: the side in pixels of the images for which the model of timm is built.
        arguments: replace those with which timm builds the model.

    """

    imported: ImportedEncoderSpec | None = None
    continues: bool = False
    timm_name: str = ""
    image_size: int = 0
    arguments: Arguments = field(default_factory=dict, hash=False)

    @property
    def cost_name(self) -> str:
        """Return the name of the import or model; if this does not suffice to build it, JSON with the rest follows."""
        if self.imported is None:
            rest = {"timm_name": self.timm_name, "image_size": self.image_size, "arguments": self.arguments}
            return f"{TIMM_PREFIX}{self.timm_name} {json.dumps(rest, sort_keys=True)}"
        rest = {"imported": run_key(self.imported), "continues": self.continues, "arguments": self.arguments}
        return self.imported.cost_name + (f" {json.dumps(rest, sort_keys=True)}" if self.arguments else "")


class TrainableEncoderSpec(EncoderSpec):
    """An encoder before or after a pretraining, which is one of our ResNets or a backbone."""

    def describe_backbone(self) -> Backbone | None:
        """Return the backbone; None for one of our ResNets that starts with random weights."""
        raise NotImplementedError

    @property
    def cost_name(self) -> str:
        backbone = self.describe_backbone()
        return super().cost_name if backbone is None else backbone.cost_name

    @property
    def has_feature_maps(self) -> bool:
        backbone = self.describe_backbone()
        return backbone is None or (backbone.imported is not None and backbone.imported.has_feature_maps)


def find_backbone(spec: EncoderSpec) -> Backbone | None:
    """Return what builds any encoder that is not simply one of our ResNets; an import is its own backbone."""
    if isinstance(spec, ImportedEncoderSpec):
        return Backbone(imported=spec, continues=True)
    return spec.describe_backbone() if isinstance(spec, TrainableEncoderSpec) else None


def find_import_key(spec: EncoderSpec) -> str | None:
    """Return the key of the import whose files an encoder needs; None if it needs none."""
    backbone = find_backbone(spec)
    return run_key(backbone.imported) if backbone and backbone.imported else None
