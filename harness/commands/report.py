"""`harness report`: write tables and figures, or a PDF report, from finished runs."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from harness.commands.grammar import add_study_arguments, make_study
from harness.commands.output import print_lines
from harness.core.limited_process import memory_limit_for, run_with_memory_limit


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    parser.add_argument(
        "--from",
        dest="source",
        metavar="FILE|ADDRESS",
        help="read results from a file of `harness export results` or from an MLflow store, not from HARNESS_HOME",
    )
    parser.add_argument("--pdf", action="store_true", help="write a reproducibility report as a PDF file")
    parser.add_argument("--columns", type=int, choices=(1, 2), default=1, help="of the PDF report (default: 1)")
    parser.set_defaults(command=report)


def report(**arguments: Any) -> int:
    """Write and print a report; anybody may have made a results file, so it is read with limited memory."""
    files = [one for one in (arguments["source"],) if one and "://" not in one]
    if not files:
        return _print_report(arguments)
    limit = sum(memory_limit_for(Path(file)) for file in files)
    return run_with_memory_limit(_print_report, arguments, limit_bytes=limit, files=" and ".join(files))


def _print_report(arguments: dict[str, Any]) -> int:
    options = {name: arguments.pop(name) for name in ("pdf", "columns")}
    print_lines(make_study(arguments).report(**options).lines)
    return 0
