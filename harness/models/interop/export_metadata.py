"""Read what `harness export` says about an encoder, in a safetensors file or in the JSON file beside a .pth file."""

import json
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from harness.core.errors import ConfigError
from harness.core.files import is_file
from harness.core.from_dict import from_dict
from harness.models.interop.import_options import metadata_file
from harness.models.interop.resnets import EncoderConventions, InputScale, Padding
from harness.models.tensor_files import open_tensor_file
from harness.specs.base import NormType
from harness.specs.encoders import Library
from harness.specs.style import AugmentationStyle, Interpolation, ViewStyle

_WRITTEN_AS_JSON = ("width", "mean", "std", "image_size")  # in a safetensors file, which holds only texts


@dataclass(frozen=True, kw_only=True)
class ExportMetadata:
    """The facts from which an exported encoder is built again; see `ImportedEncoderSpec` for their meanings."""

    encoder: str
    width: int
    norm: NormType
    library: Library = "harness"
    definition: str = ""
    padding: Padding
    inputs: InputScale
    mean: tuple[float, ...]
    std: tuple[float, ...]
    augmentation_style: AugmentationStyle
    interpolation: Interpolation
    image_size: int | None

    @property
    def conventions(self) -> EncoderConventions:
        if self.inputs == "unit":
            return EncoderConventions(self.padding, self.inputs)
        return EncoderConventions(self.padding, self.inputs, self.mean, self.std)

    @property
    def style(self) -> ViewStyle:
        return ViewStyle(self.augmentation_style, self.interpolation)


def read_export_metadata(checkpoint: Path, is_safetensors: bool) -> ExportMetadata | None:
    """Return the metadata of an export; None for a checkpoint of another project."""
    path = checkpoint if is_safetensors else metadata_file(checkpoint)
    if not is_file(path):
        return None
    try:
        facts = _read_texts(path) if is_safetensors else json.loads(path.read_bytes())
        if not (isinstance(facts, dict) and facts.get("inputs") in ("normalised", "unit")):
            return None
        if is_safetensors:
            facts |= {name: json.loads(facts[name]) for name in _WRITTEN_AS_JSON if name in facts}
        known = {field.name: facts[field.name] for field in fields(ExportMetadata) if field.name in facts}
        return from_dict(ExportMetadata, known)
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"the metadata in {path} is damaged ({error})", "export the encoder again") from None


def _read_texts(path: Path) -> dict[str, Any]:
    with open_tensor_file(path) as file:
        return dict(file.metadata() or {})
