"""`harness report`: write tables and figures, or a PDF report, from finished runs."""

from argparse import ArgumentParser
from typing import Any

from harness.commands.grammar import add_study_arguments, resolve_arguments
from harness.commands.output import print_lines
from harness.core.text import print_line, unique_notices
from harness.study.names import save_study
from harness.study.profiles import mention_other_profiles
from harness.study.stages import report_study

SELECTION_HELP = "Name an experiment, or repeat the options of `harness run` that defined it, such as --grid."


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser, lists_training=False)
    parser.add_argument_group("experiment options", SELECTION_HELP)
    parser.add_argument(
        "--from",
        dest="source",
        metavar="FILE|ADDRESS",
        help="read results from an exported file (`harness export results`) or MLflow instead of HARNESS_HOME",
    )
    parser.add_argument("--pdf", action="store_true", help="typeset findings, tables and figures as one PDF file")
    parser.add_argument("--columns", type=int, choices=(1, 2), default=1, help="text columns in the PDF (default: 1)")
    parser.set_defaults(command=report)


@unique_notices()
def report(pdf: bool, columns: int, **arguments: Any) -> int:
    """Write and print a report."""
    resolved = resolve_arguments(arguments).without_unnamed_trials()
    if resolved.replaces:
        save_study(resolved, print_line)
    if not resolved.source:
        mention_other_profiles(resolved.table_specs, resolved.site)
    print_lines(report_study(resolved, pdf=pdf, columns=columns).lines)
    return 0
