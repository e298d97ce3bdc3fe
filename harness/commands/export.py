"""`harness export`: write the encoder of a run for use in other projects."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path

from harness.commands.addresses import address_with_seed, warn_if_outdated
from harness.commands.arguments import add_profile
from harness.commands.encoders import ENCODER_HELP, find_own_run, names_own_run, resolve_encoder
from harness.commands.output import print_line
from harness.planning.site import read_site


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument("address", metavar="ENCODER", help=f"a run key or its first characters, {ENCODER_HELP}")
    parser.add_argument(
        "--format",
        dest="form",
        choices=["torchvision", "timm", "safetensors"],
        default="safetensors",
        help="default: %(default)s",
    )
    parser.add_argument("--seed", type=int, metavar="N", help="the seed of the cell (default: its first seed)")
    parser.add_argument(
        "--out",
        type=Path,
        default=None,
        metavar="FILE",
        help="default: named by encoder and key, in the current folder",
    )
    parser.set_defaults(command=export_encoder)


def export_encoder(address: str, profile: str, form: str, out: Path | None, seed: int | None) -> int:
    """Write the encoder of a run to a file for use in other projects."""
    from harness.interop import exporting  # noqa: PLC0415  # imports torch

    site, word = read_site(), address_with_seed(address, seed)
    if names_own_run(word):
        key, size = find_own_run(word, profile), None
    else:
        _, key, size, _ = resolve_encoder(word, profile)
    warn_if_outdated(key, site.runs)
    return exporting.export_encoder(key, form, out, site.runs, print_line, size)
