"""`harness export`: write an encoder for other projects, or all results, to a file."""

from argparse import ArgumentParser
from pathlib import Path

from harness.commands.arguments import add_profile
from harness.config.experiment.encoders import find_image_size
from harness.core.errors import ConfigError
from harness.core.text import pluralize, print_line
from harness.planning.site import read_site
from harness.specs.base import Spec
from harness.specs.encoders import ImportedEncoderSpec
from harness.study.changed_inputs import warn_of_changed_experiment
from harness.study.encoders.addresses import resolve_run_key
from harness.study.encoders.import_cache import resolve_encoder
from harness.study.encoders.references import ENCODER_HELP, RunAddress, parse_reference, select_seed
from harness.study.encoders.run_encoders import find_snapshot, warn_if_outdated
from harness.study.profiles import find_profile
from harness.study.sharing.archive import export_results
from harness.tracking.records import read_spec


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument(
        "address",
        metavar="results|ENCODER",
        help=f"`results` for all results, or a run key or its prefix, {ENCODER_HELP}",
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
        "--output",
        type=Path,
        default=None,
        metavar="FILE",
        help="default: results.json.gz, or the encoder's name and run key",
    )
    parser.set_defaults(command=export)


def export(address: str, profile: str | None, form: str, out: Path | None, seed: int | None) -> int:
    """Export an encoder or all results."""
    if address != "results":
        return export_encoder(address, profile or find_profile([address]), form, out, seed)
    file = out or Path("results.json.gz")
    runs = pluralize(export_results(file), "run")
    size = file.stat().st_size / 1e6
    print_line(f"{runs} in {file}, {size:.1f} MB; `harness report NAME --from {file}` rebuilds a table")
    return 0


def export_encoder(address: str, profile: str, form: str, out: Path | None, seed: int | None) -> int:
    """Write the encoder of a run to a file for use in other projects."""
    from harness.study.encoders import exporting  # noqa: PLC0415  # imports torch

    if form == "safetensors" and out and out.suffix in (".pt", ".pth"):
        problem = f"{out} would be a safetensors file, which torch.load cannot read under this name"
        raise ConfigError(problem, "add --format torchvision or --format timm, or end the name in .safetensors")
    site = read_site()
    reference = select_seed(parse_reference(address), seed)
    snapshot = None
    if isinstance(reference, RunAddress):
        snapshot = find_snapshot(reference, profile, site.store)
        key = snapshot.key if snapshot else resolve_run_key(reference, profile, site.store)
        if not site.store.has_spec(key):
            problem = f"{reference} was not trained with the {profile} profile (run {key})"
            raise ConfigError(problem, "check its seed and --profile, or run it first")
        spec: Spec = read_spec(site.store, key)
        size = find_image_size(spec) if isinstance(spec, ImportedEncoderSpec) else None
    else:
        imported = resolve_encoder(reference, profile)
        key = imported.key
        size = imported.image_size
    warn_of_changed_experiment(reference)
    warn_if_outdated(key, site.store)
    return exporting.export_encoder(key, form, out, site.store, print_line, size, snapshot)
