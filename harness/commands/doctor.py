"""`harness doctor`: check whether this machine or cluster can make the requested tables."""

from __future__ import annotations

from argparse import ArgumentParser
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from itertools import groupby
from typing import Any

from rich.console import Console
from rich.text import Text

from harness.commands.arguments import add_json
from harness.commands.grammar import add_study_arguments, make_study
from harness.commands.output import print_json
from harness.commands.submit import JobCommand, Submission, add_submit_arguments
from harness.core.check_result import CheckResult
from harness.study.study import check_site_answers

STATE_COLOURS = {"ok": "green", "warn": "yellow", "fail": "bold red"}


def add_arguments(parser: ArgumentParser) -> None:
    add_study_arguments(parser)
    add_json(parser)
    add_submit_arguments(parser, Submission(check_job))
    parser.set_defaults(command=doctor)


def doctor(json: bool, **arguments: Any) -> int:
    """Print one line for each check; return 1 if a check fails, else 0."""
    pending = check_site_answers() or make_study(arguments).doctor()  # making a study already reads the storage
    results = list(pending if json else _print_results(pending))
    if json:
        print_json([asdict(result) for result in results])
    return 1 if any(result.state == "fail" for result in results) else 0


def _print_results(results: Iterable[CheckResult]) -> Iterator[CheckResult]:
    """Print and yield each result as soon as it is known; nodes with the same good result share one line."""
    console, states = Console(), Counter[str]()
    for (name, state, _), alike in groupby(
        results, lambda result: (result.name, result.state, result.state == "ok" or result)
    ):
        group = list(alike)
        states[state] += len(group)
        first = group[0]
        where = f" on {first.node}" if first.node else ""
        more = f" and {len(group) - 1} more" if len(group) > 1 else ""
        line = Text(f"{state:5}", style=STATE_COLOURS[state])
        line.append(f"{name}{where}{more}: {first.found}", style="default")
        line.append(f"; {first.remedy}" if first.remedy else "", style="default")
        console.print(line, soft_wrap=True)
        yield from group
    console.print(", ".join(f"{states[state]} {state}" for state in STATE_COLOURS))


def check_job(_gpus: dict[str, Any], words: list[str], /, **arguments: Any) -> JobCommand:
    """Find only the mistakes in the command; everything else is for the doctor to report."""
    del arguments["json"]
    make_study(arguments).status()
    return JobCommand(words)
