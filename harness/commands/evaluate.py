"""`harness evaluate`: evaluate encoders from other projects, and compare them in a table."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from harness.commands.arguments import add_profile, positive_int
from harness.commands.encoders import ENCODER_HELP, resolve_encoders
from harness.commands.sweep import plan_or_run, run_sweep
from harness.commands.sweep_declaration import compose_sweep, draft_sweep
from harness.commands.sweep_options import SweepOptions, add_settings, add_sweep_options


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument("encoders", nargs="+", metavar="ENCODER", help=ENCODER_HELP)
    settings = {"--grid": "values to try for a setting of the evaluation, such as evaluate.epochs=20,80"}
    add_settings(parser, settings)
    add_sweep_options(parser)
    parser.add_argument("--seeds", type=positive_int, metavar="N", help="evaluations of each encoder (default: 1)")
    parser.set_defaults(command=evaluate)


def evaluate(encoders: Sequence[str], **arguments: Any) -> int:
    """Evaluate encoders in the same way, and write a table with their test results."""
    options = SweepOptions(what=None, test="all", **arguments)
    # without values of the user, the evaluation is the paper's, and the table says what the profile has changed
    options = replace(options, paper_scale=not (options.grid or options.set or options.data))
    names = {word: encoder.name for word, encoder in resolve_encoders(encoders, options.profile).items()}
    options = replace(options, label=[(names.get(name, name), text) for name, text in options.label])
    declared, document = compose_sweep(
        {**options.declaration(), "encoders": [*dict.fromkeys(names.values())]}, options.name
    )
    return plan_or_run(draft_sweep(declared, document), options, run_sweep)
