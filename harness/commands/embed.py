"""`harness embed`: write the features of the images in a folder to a file."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path

from harness.commands.arguments import add_profile, positive_int
from harness.commands.submit import Submission, add_submit_arguments
from harness.core.notice import print_line
from harness.core.wording import pluralize
from harness.data.raw_files.class_folders import list_image_names
from harness.evaluation.embedding_file import require_writable_format
from harness.study.encoders import ENCODER_HELP, load_embedder, resolve_encoder


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument("encoder", metavar="ENCODER", help=ENCODER_HELP)
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="the images, which may be in subfolders")
    parser.add_argument("--out", type=Path, required=True, metavar="FILE", help="a .parquet or .npz file")
    parser.add_argument("--image-size", type=positive_int, metavar="PIXELS", help="default: the encoder's own size")
    parser.add_argument("--device", help="cpu, cuda, cuda:1 ... (default: a GPU if there is one)")
    add_submit_arguments(parser, Submission(check_job, most_gpus=1))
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


def check_job(_gpus: object, encoder: str, folder: Path, out: Path, profile: str, **_others: object) -> bool:
    """Look at the files, and import the encoder here, because a node may be unable to download it."""
    require_writable_format(out)
    names = list_image_names(folder, print_line)
    print_line(f"to do: {pluralize(len(names), 'image')} with {resolve_encoder(encoder, profile).title}")
    return True
