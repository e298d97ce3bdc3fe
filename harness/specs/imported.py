"""Define an encoder that another project has trained."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, Literal, Self

from harness.specs.base import EncoderSpec, NormType, neutral


@dataclass(frozen=True, kw_only=True)
class ImportedEncoderSpec(EncoderSpec):
    """An imported encoder, which was trained by another project and uses batch norm.

    Attributes:
        encoder: the name of one of our encoders, or a text that describes the layers of another encoder.
        padding, inputs: how convolutions pad images, and how pixels are scaled; see
            harness.interop.conventions.

    """

    kind: Literal["imported"]
    encoder: str
    width: int
    padding: Literal["torch", "same", "same_pool"]
    tensors_sha256: str
    inputs: Literal["normalised", "unit"] = neutral("normalised")

    is_imported: ClassVar[bool] = True

    @property
    def architecture(self) -> tuple[str, int, NormType]:
        return self.encoder, self.width, "batch"

    def with_seed(self, seed: int) -> Self:
        return self
