"""`harness export`: write the encoder of a run for use in other projects."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path

from harness.commands.addresses import address_with_seed, resolve_run_key, warn_if_outdated
from harness.commands.arguments import add_run_address
from harness.commands.output import print_line
from harness.planning.site import read_site


def add_arguments(parser: ArgumentParser) -> None:
    add_run_address(parser)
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

    site = read_site()
    key = resolve_run_key(address_with_seed(address, seed), profile, site.runs)
    warn_if_outdated(key, site.runs)
    return exporting.export_encoder(key, form, out, site.runs, print_line)
