"""Find the encoder that a word names, and import it first if the home does not have it."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from harness.commands.import_ import import_encoder
from harness.config.experiment_files import experiment_file_names, read_experiment_file
from harness.core.from_dict import from_dict
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.run_key import run_key


class NamedEncoder(NamedTuple):
    """An imported encoder.

    Attributes:
        name: the name of its description, by which a cell refers to it; it can be part of a cell's id.
        key: the key of the run that holds its weights.
        image_size: the side in pixels of the images that it was made for; None if nothing tells.
        title: what tables call it.

    """

    name: str
    key: str
    image_size: int | None
    title: str


def resolve_encoder(word: str, profile: str) -> NamedEncoder:
    """Return the encoder that a word names; `profile` is that of a cell."""
    name = word
    if word not in experiment_file_names("imported") and Path(word).is_file():
        name = Path(word).stem
        import_encoder(Path(word), name)
    described = dict(read_experiment_file("imported", name, f"ENCODER at {profile}").data)
    size, _ = described.pop("pretraining_size", None), described.pop("source", None)
    return NamedEncoder(name, run_key(from_dict(ImportedEncoderSpec, {"kind": "imported", **described})), size, word)
