"""`harness worker SPEC.json`: execute one run from its spec, on a machine that needs only torch."""

from __future__ import annotations

import os
from argparse import ArgumentParser
from pathlib import Path

from harness.commands.arguments import positive_int
from harness.core.paths import default_home


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("spec", type=Path, metavar="SPEC.json", help="a file with the spec of a run")
    parser.add_argument("--device", default="cpu", help="cpu, cuda, cuda:1 ... (default: %(default)s)")
    parser.add_argument("--threads", type=positive_int, default=1, help="CPU threads (default: %(default)s)")
    home = os.environ.get("HARNESS_HOME")
    meaning = "folder that contains runs/ (default: HARNESS_HOME, or else .harness)"
    parser.add_argument("--home", type=Path, default=Path(home) if home else None, help=meaning)
    data = os.environ.get("HARNESS_DATA")
    meaning = "folder of the prepared datasets (default: HARNESS_DATA, or else data/ in --home)"
    parser.add_argument("--data", type=Path, default=Path(data) if data else None, help=meaning)
    parser.set_defaults(command=execute_spec)


def execute_spec(spec: Path, device: str, threads: int, home: Path | None, data: Path | None) -> int:
    """Execute the run in this process and print its results."""
    from harness.execution import standalone  # noqa: PLC0415  # imports torch, for which `--help` should not wait

    return standalone.train_spec_file(spec, device, threads, home or default_home(), data)
