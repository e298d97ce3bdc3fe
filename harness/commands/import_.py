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
    # import the module before memory is limited, so that torch's own memory does not count towards the limit
    module = "harness.interop.importing"
    return run_with_memory_limit(
        _import_encoder, file, name, limit_bytes=memory_limit_for(file), files=file, preload=module
    )


def _import_encoder(file: Path, name: str) -> int:
    from harness.interop import importing  # noqa: PLC0415  # imports torch

    return importing.import_encoder(file, name, read_site().runs, current_commit(), print_line)
