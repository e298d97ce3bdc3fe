"""`harness export`: write an encoder for other projects, or all results, to a file or to a folder for the web."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path

from harness.commands.arguments import add_profile
from harness.core.errors import ConfigError
from harness.core.notice import print_line
from harness.core.paths import display_path
from harness.planning.site import read_site
from harness.study.addresses import address_with_seed, warn_if_outdated
from harness.study.encoders import ENCODER_HELP, find_named_run, names_run, resolve_encoder
from harness.study.export import export_results, publish_encoder, publish_results


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument(
        "address", metavar="results|ENCODER", help=f"all results, a run key or its first characters, {ENCODER_HELP}"
    )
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
        help="default: results.json.gz, or named by encoder and key; with --publish, a folder",
    )
    parser.add_argument("--publish", action="store_true", help="write a folder for the web, with a README.md")
    parser.add_argument(
        "--license",
        dest="licence",
        default="apache-2.0",
        metavar="NAME",
        help="the licence of what is published, as the Hugging Face Hub names it (default: %(default)s)",
    )
    parser.set_defaults(command=export)


def export(
    address: str, profile: str, form: str, out: Path | None, *, seed: int | None, publish: bool, licence: str
) -> int:
    """Export or publish an encoder or all results."""
    if not publish and address != "results":
        return export_encoder(address, profile, form, out, seed)
    if not publish:
        written = export_results(file := out or Path("results.json.gz"))
        size = file.stat().st_size / 1e6
        print_line(f"{written} runs in {file}, {size:.1f} MB; `harness report --from {file}` rebuilds the tables")
    elif out is None:
        raise ConfigError("--publish writes a folder", "name it with --out")
    elif address == "results":
        if custom := publish_results(profile, licence, out):
            print_line(f"your custom experiments are included, with the code of their methods: {', '.join(custom)}")
        advice = "before you publish it, check the names of machines and the error messages in results.json.gz"
        print_line(f"{display_path(out)}: {advice}")
    else:
        publish_encoder(address_with_seed(address, seed), profile, licence, out)
        print_line(f"{display_path(out)}: README.md shows how to load the encoder")
    return 0


def export_encoder(address: str, profile: str, form: str, out: Path | None, seed: int | None) -> int:
    """Write the encoder of a run to a file for use in other projects."""
    from harness.interop import exporting  # noqa: PLC0415  # imports torch

    site, reference = read_site(), address_with_seed(address, seed)
    if names_run(reference):
        key, size = find_named_run(reference, profile), None
    else:
        _, key, size, _ = resolve_encoder(reference, profile)
    warn_if_outdated(key, site.runs)
    return exporting.export_encoder(key, form, out, site.runs, print_line, size)
