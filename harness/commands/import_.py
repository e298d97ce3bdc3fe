"""`harness import`: store an encoder from another project, so that tables can evaluate it."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path

from harness.commands.output import print_line
from harness.core.limited_process import memory_limit_for, run_with_memory_limit
from harness.planning.site import read_site
from harness.tracking.git_commit import current_commit


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("file", type=Path, help="a BYOL (.pkl) or SimCLR (.index) checkpoint, or a ResNet state dict")
    parser.add_argument("--as", dest="name", required=True, metavar="NAME")
    parser.set_defaults(command=import_encoder)


def import_encoder(file: Path, name: str) -> int:
    """Store an encoder from another project as a finished run."""
    _read_with_memory_limit(file, name, store=True)
    return 0


def describe_encoder(file: Path, name: str) -> str:
    """Return the description that an import would write to experiments/imported, without writing anything."""
    return _read_with_memory_limit(file, name, store=False)


def _read_with_memory_limit(file: Path, name: str, store: bool) -> str:
    # import the module before memory is limited, so that torch's own memory does not count towards the limit
    module = "harness.interop.importing"
    return run_with_memory_limit(
        _read_encoder, file, name, store, limit_bytes=memory_limit_for(file), files=file, preload=module
    )


def _read_encoder(file: Path, name: str, store: bool) -> str:
    """Store the encoder in a file, or else return its description."""
    from harness.interop import importing  # noqa: PLC0415  # imports torch

    if not store:
        return importing.describe_encoder(file, name)
    importing.import_encoder(file, name, read_site().runs, current_commit(), print_line)
    return ""
