"""`harness evaluate`: evaluate encoders from other projects, and compare them in a table."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.commands.arguments import add_profile, positive_int
from harness.commands.import_ import import_encoder
from harness.commands.sweep import plan_or_run, run_sweep
from harness.commands.sweep_declaration import compose_sweep, save_sweep
from harness.commands.sweep_options import SweepOptions, add_settings, add_sweep_options
from harness.config.experiment_files import experiment_file_names


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument("encoders", nargs="+", metavar="ENCODER", help="a file, or a name from `harness import --as`")
    settings = {"--grid": "values to try for a setting of the evaluation, such as evaluate.epochs=20,80"}
    add_settings(parser, settings)
    add_sweep_options(parser)
    parser.add_argument("--seeds", type=positive_int, metavar="N", help="evaluations of each encoder (default: 1)")
    parser.set_defaults(command=evaluate)


def evaluate(encoders: Sequence[str], **arguments: Any) -> int:
    """Evaluate encoders in the same way, and write a table with their test results.

    Each of `encoders` is the name of an imported encoder, or a file, which is imported under the stem of its name.
    """
    options = SweepOptions(what=None, test="all", **arguments)
    # without values of the user, the evaluation is the paper's, and the table says what the profile has changed
    options = replace(options, paper_scale=not (options.grid or options.set or options.data))
    fields = {**options.declaration(), "encoders": [*dict.fromkeys(map(_import_if_file, encoders))]}
    return plan_or_run(save_sweep(*compose_sweep(fields, options.name), options.profile), options, run_sweep)


def _import_if_file(encoder: str) -> str:
    """Return the name of an encoder, after importing it if it is given as a file."""
    file = Path(encoder)
    if encoder in experiment_file_names("imported") or not file.is_file():
        return encoder
    import_encoder(file, file.stem)
    return file.stem
