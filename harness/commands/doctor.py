"""`harness doctor`: check whether this machine or cluster can run the requested tables."""

from argparse import ArgumentParser
from collections import Counter
from dataclasses import asdict
from typing import Any

from rich.console import Console
from rich.text import Text

from harness.commands.arguments import add_json
from harness.commands.grammar import add_study_arguments, resolve_arguments
from harness.commands.output import print_json
from harness.commands.submit import JobCommand, Submission, add_submit_arguments
from harness.core.text import print_line
from harness.launch.doctor.check_result import CheckResult
from harness.launch.doctor.checks import require_answering_storage
from harness.study.stages import diagnose, read_progress

STATE_COLOURS = {"ok": "green", "warn": "yellow", "fail": "bold red"}


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    add_submit_arguments(parser, Submission(check_job))
    parser.set_defaults(command=doctor, uses_ray=True)


def doctor(json: bool, **arguments: Any) -> int:
    """Print one line for each result; return 1 if a check fails, else 0."""
    require_answering_storage()  # resolving the arguments already reads from storage
    results = []
    for result in diagnose(resolve_arguments(arguments)):
        results.append(result)
        if not json:
            _print_result(result)
    states: Counter[str] = Counter(result.state for result in results)
    if json:
        print_json([asdict(result) for result in results])
    else:
        print_line(", ".join(f"{states[state]} {state}" for state in STATE_COLOURS))
    return 1 if states["fail"] else 0


def _print_result(result: CheckResult) -> None:
    """Print a result and its suggested fix. Column widths are fixed, because results are printed as they arrive."""
    state = Text(f"{result.state:4}", style=STATE_COLOURS[result.state])
    subject = f"  {result.check:7}  {result.where:12}  "
    Console().print(Text.assemble(state, subject, result.found), soft_wrap=True)
    if result.remedy:
        print_line(" " * (len(state) + len(subject)) + f"-> {result.remedy}")


def check_job(_job: object, words: list[str], /, **arguments: Any) -> JobCommand:
    """Validate only the command line; the job itself reports all other problems."""
    del arguments["json"], arguments["dry_run"]
    read_progress(resolve_arguments(arguments))
    return JobCommand(words)
