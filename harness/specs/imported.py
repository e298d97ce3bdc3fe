"""Define an encoder that another project has trained."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import ClassVar, Literal, Self

from harness.specs.base import EncoderSpec, NormType, neutral
from harness.specs.run_key import run_key

Library = Literal["harness", "timm", "transformers", "python"]


@dataclass(frozen=True, kw_only=True)
class ImportedEncoderSpec(EncoderSpec):
    """An imported encoder, which was trained by another project.

    Attributes:
        encoder: the name of one of our encoders, a text that describes the layers of another ResNet, or the name
            of the architecture in its library.
        padding, inputs: how convolutions pad images, and how pixels are scaled; see
            harness.interop.conventions.
        library: what builds the network: this project (a ResNet), timm, transformers, or a user's Python file.
        definition_sha256: the hash of the file from which the library builds the network: a configuration, or the
            Python file with the source that it imports. The folder of the run has a copy.
        mean, std: by which the encoder normalises red, green and blue from 0 to 1; None if `inputs` says so.
        features: the length of the vectors of a network that another library builds.
        fingerprint: for a Python file, an image size followed by a few numbers that its features of noise give. Its
            code and weights do not tell all, because the packages that it imports may change.
        norm: the normalisation layers of a ResNet that this project builds.

    """

    kind: Literal["imported"]
    encoder: str
    width: int
    padding: Literal["torch", "same", "same_pool", "wide_stem"]
    tensors_sha256: str
    inputs: Literal["normalised", "unit"] = neutral("normalised")
    library: Library = neutral("harness")
    definition_sha256: str = neutral("")
    mean: tuple[float, ...] | None = neutral(None)
    std: tuple[float, ...] | None = neutral(None)
    features: int = neutral(0)
    norm: NormType = neutral("batch")
    fingerprint: tuple[float, ...] = neutral(())

    is_imported: ClassVar[bool] = True

    @property
    def architecture(self) -> tuple[str, int, NormType]:
        return self.encoder, self.width, self.norm

    @property
    def cost_name(self) -> str:
        """Return the name and width of a ResNet; another library's network can only be built from its run's folder."""
        if self.library == "harness":
            return super().cost_name
        return f"{re.sub(r'[^A-Za-z0-9_.-]', '_', self.encoder)}@{run_key(self)}"

    @property
    def has_feature_maps(self) -> bool:
        return self.library == "harness"

    @property
    def definition_file(self) -> str:
        """Return the name that the file from which a library builds the network has in the folder of the run."""
        return "network.py" if self.library == "python" else "network.json"

    def with_seed(self, seed: int) -> Self:
        return self
