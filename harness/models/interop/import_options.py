"""Declare the options of `harness import`, and hash the files that it reads."""

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from harness.core.errors import ConfigError


@dataclass(frozen=True, kw_only=True)
class ImportOptions:
    """Facts about an encoder that replace what its files say.

    Attributes:
        part: which of the encoders in a checkpoint is meant.
        architecture: the model of timm to which the tensors of a file belong, or settings that shapes cannot show.
        image_size: the side in pixels of the images that the encoder was made for.
        mean, std: by which it normalises red, green and blue from 0 to 1.
        simclr: whether it was converted from SimCLR's release, whose networks scale and pad images in their own way.

    """

    part: str | None = None
    architecture: str | None = None
    image_size: int | None = None
    mean: tuple[float, ...] | None = None
    std: tuple[float, ...] | None = None
    simclr: bool = False


NO_OPTIONS = ImportOptions()


def metadata_file(checkpoint: Path) -> Path:
    """Return the JSON file in which `harness export` describes a .pth file, which has no place for metadata."""
    return checkpoint.with_name(f"{checkpoint.name}.json")


def files_sha256(files: Iterable[Path]) -> str:
    """Return a single SHA-256 hash of the contents of all files."""
    digest = hashlib.sha256()
    for file in files:
        try:
            with file.open("rb") as opened:
                hashlib.file_digest(opened, lambda: digest)
        except OSError as error:
            raise ConfigError(f"{file} cannot be read: {error.strerror}") from None
    return digest.hexdigest()
