"""`harness import`: store an encoder from another project under a name, so that tables can evaluate it."""

from argparse import ArgumentParser
from typing import Any

from harness.commands.arguments import add_profile, positive_int
from harness.core.text import print_line
from harness.models.interop.import_options import ImportOptions
from harness.study.changed_inputs import warn_of_changed_experiment
from harness.study.encoders.import_cache import import_reference
from harness.study.encoders.naming import check_name
from harness.study.encoders.references import ENCODER_HELP, parse_reference
from harness.study.profiles import find_profile


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument("encoder", metavar="ENCODER", help=ENCODER_HELP)
    parser.add_argument("--as", dest="name", required=True, metavar="NAME", help="name to use in commands and tables")
    parser.add_argument("--part", metavar="NAME", help="which encoder of a checkpoint to import, such as student")
    meaning = "the timm model that the weights belong to, arguments such as num_heads=12, or both, separated by commas"
    parser.add_argument("--architecture", metavar="NAME", help=meaning)
    parser.add_argument("--image-size", type=positive_int, metavar="PX", help="default: from the model, or 224")
    for option in ("--mean", "--std"):
        meaning = "input normalisation for pixel values in [0, 1] (default: from the model, or the ImageNet statistics)"
        parser.add_argument(option, type=numbers, metavar="R,G,B", help=meaning)
    meaning = "for weights converted from the official SimCLR release: use TensorFlow padding and unnormalised inputs"
    parser.add_argument("--simclr", action="store_true", help=meaning)
    parser.set_defaults(command=import_encoder)


def numbers(text: str) -> tuple[float, ...]:
    """Parse numbers that are separated by commas."""
    return tuple(float(part) for part in text.split(","))


def import_encoder(encoder: str, name: str, profile: str | None, **options: Any) -> int:
    """Store an encoder from another project as a finished run."""
    check_name(name)
    reference = parse_reference(encoder)
    warn_of_changed_experiment(reference)
    profile = profile or find_profile([encoder])
    import_reference(reference, name, profile, ImportOptions(**options), print_line)
    return 0
