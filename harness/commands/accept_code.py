"""`harness accept-code`: keep results after an edit to the harness that does not affect them."""

from argparse import ArgumentParser
from typing import Any

from harness.commands.grammar import add_study_arguments, has_target, resolve_arguments
from harness.commands.output import confirm
from harness.core.errors import ConfigError
from harness.core.text import print_line, unique_notices
from harness.study.accepting import accept_changed_runs


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    parser.add_argument(
        "--reason",
        required=True,
        metavar="TEXT",
        help="why the edit does not affect these results; shown in the notes of their tables and by `explain`",
    )
    parser.add_argument("--yes", action="store_true", help="accept the listed files without asking")
    parser.set_defaults(command=accept_code)


@unique_notices()
def accept_code(reason: str, yes: bool, **arguments: Any) -> int:
    """Accept the present code for the runs of the named experiments."""
    if not has_target(arguments):
        raise ConfigError("name the experiments whose runs the edit does not affect, such as table5b")
    resolved = resolve_arguments(arguments, say=print_line)
    accept_changed_runs(resolved, reason, print_line, lambda: yes or confirm("Accept all of them? [y/N] "))
    return 0
