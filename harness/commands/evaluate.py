"""`harness evaluate`: evaluate encoders from other projects, and compare them in a table."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.commands.arguments import add_profile, positive_int
from harness.commands.import_ import describe_encoder, import_encoder
from harness.commands.sweep import plan_or_run, run_sweep
from harness.commands.sweep_declaration import compose_sweep, draft_sweep
from harness.commands.sweep_options import SweepOptions, add_settings, add_sweep_options
from harness.config.experiment_files import experiment_file_names
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError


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
    imported = experiment_file_names("imported")
    files = {encoder: Path(encoder) for encoder in encoders if encoder not in imported and Path(encoder).is_file()}
    if len({file.stem for file in files.values()}) < len({file.resolve() for file in files.values()}):
        raise ConfigError("ENCODER: two files have the same name", "give each its own with `harness import FILE --as`")
    unimported = {}
    for file in files.values():
        if options.plan:
            unimported[file.stem] = read_yaml(file, describe_encoder(file, file.stem))
        else:
            import_encoder(file, file.stem)
    names = dict.fromkeys(files[encoder].stem if encoder in files else encoder for encoder in encoders)
    declared, document = compose_sweep({**options.declaration(), "encoders": [*names]}, options.name)
    return plan_or_run(draft_sweep(declared, replace(document, unimported=unimported)), options, run_sweep)
