"""`harness embed`: write the features of the images in a folder to a file."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path
from typing import TYPE_CHECKING

from harness.commands.addresses import resolve_cell, suggest_missing_run, warn_if_outdated
from harness.commands.arguments import add_profile, positive_int
from harness.commands.encoders import ENCODER_HELP, find_own_run, names_own_run, resolve_encoder
from harness.commands.output import pluralize, print_line
from harness.config.encoder_descriptions import find_image_size
from harness.core.errors import ConfigError
from harness.data.raw_files.class_folders import list_image_names
from harness.evaluation.embedding_file import require_writable_format
from harness.planning.site import read_site
from harness.specs.base import EncoderSpec, subject_key
from harness.specs.imported import ImportedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.spec_file import read_spec

if TYPE_CHECKING:
    from harness.evaluation.embedding import Embedder


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument("encoder", metavar="ENCODER", help=ENCODER_HELP)
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="the images, which may be in subfolders")
    parser.add_argument("--out", type=Path, required=True, metavar="FILE", help="a .parquet or .npz file")
    parser.add_argument("--image-size", type=positive_int, metavar="PIXELS", help="default: the encoder's own size")
    parser.add_argument("--device", help="cpu, cuda, cuda:1 ... (default: a GPU if there is one)")
    parser.set_defaults(command=embed_folder)


def embed_folder(
    encoder: str, folder: Path, out: Path, profile: str, image_size: int | None, device: str | None
) -> int:
    """Write the names and vectors of a folder's images, and continue the work of an interrupted command."""
    require_writable_format(out)
    names = list_image_names(folder, print_line)

    from harness.core.devices import choose_device, device_name  # noqa: PLC0415  # imports torch
    from harness.evaluation.folder_embedding import FolderEmbedding  # noqa: PLC0415  # imports torch

    chosen = choose_device(device)
    embedder = load_embedder(encoder, profile, image_size, "--image-size 224")
    work = FolderEmbedding(embedder, folder, out, print_line)
    embedder.to(chosen)
    print_line(f"{encoder}: {pluralize(len(names), 'image')} at {embedder.image_size} px on {device_name(chosen)}")
    rows = work.write(names, encoder)
    left_out = f"; {pluralize(len(names) - rows, 'unreadable image')} left out" if rows < len(names) else ""
    print_line(f"wrote {out}: {pluralize(rows, 'vector')} of {embedder.features} features{left_out}")
    return 0


def load_embedder(word: str, profile: str, image_size: int | None, size_example: str) -> Embedder:
    """Return the encoder that a word names, with its preprocessing; `size_example` shows how to give a size.

    The runs of this home are read as they are; any other encoder is imported first.
    """
    from harness.evaluation.embedding import Embedder  # noqa: PLC0415  # imports torch
    from harness.execution.encoders import load_encoder  # noqa: PLC0415  # imports torch

    runs = read_site().runs
    if names_own_run(word):
        key = find_own_run(word, profile)
        own_size = resolve_cell(word, profile).replicates[0].pretraining_size if ":" in word else None
    else:
        named = resolve_encoder(word, profile)
        key, own_size = named.key, named.image_size
    try:
        key = subject_key(read_spec(runs, key)) or key
        spec, network = read_spec(runs, key, EncoderSpec), load_encoder(runs, key)
    except FileNotFoundError:
        record = runs.read(key)
        if record is not None and record.state == "diverged":
            raise ConfigError(f"{word} has no encoder, because its pretraining diverged") from None
        raise ConfigError(f"{word} has no encoder yet", suggest_missing_run(word, profile)) from None
    if own_size is None and isinstance(spec, ImportedEncoderSpec):
        own_size = find_image_size(spec)
    size = image_size or (spec.data.image_size if isinstance(spec, PretrainSpec) else own_size)
    if size is None:
        raise ConfigError(f"{word} was not pretrained here", f"give the size of its images, such as {size_example}")
    warn_if_outdated(key, runs)
    return Embedder(network, key, size)
