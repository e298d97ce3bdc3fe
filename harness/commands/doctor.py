"""`harness doctor`: check whether this machine or cluster can make the requested tables."""

from __future__ import annotations

from argparse import ArgumentParser
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, replace
from functools import partial
from itertools import groupby

from rich.console import Console
from rich.text import Text

from harness.commands.arguments import RowChoice, add_json, add_selection
from harness.commands.datasets import table10_datasets
from harness.commands.output import print_json
from harness.commands.own_rows import name_tables_with_rows
from harness.commands.planning import plan_runs
from harness.commands.selection import expand_tables, filter_cells, parse_table_names
from harness.config.profile import read_profile
from harness.core.check_result import CheckResult, fail_result
from harness.core.redaction import escape_controls, mask_secrets
from harness.doctor.all_checks import list_checks
from harness.doctor.runner import CHECK_TIMEOUT_S, Check, run_checks, run_in_thread
from harness.doctor.storage import STORAGE_REMEDY
from harness.planning.site import read_site

STATE_COLOURS = {"ok": "green", "warn": "yellow", "fail": "bold red"}
TRACKING_REMEDY = "check that the server or database at MLFLOW_TRACKING_URI answers"


def add_arguments(parser: ArgumentParser) -> None:
    add_selection(parser)
    add_json(parser)
    parser.set_defaults(command=doctor)


def doctor(
    names: Sequence[str],
    profile: str,
    seeds: int | None,
    cell: Sequence[str],
    json: bool,
    rows: Sequence[RowChoice] = (),
) -> int:
    """Print one line for each check; return 1 if a check fails, else 0."""
    names = name_tables_with_rows(names, rows, profile)
    pending = (_redact(result) for result in _run_all_checks(names, profile, seeds, cell))
    if json:
        results = list(pending)
        print_json([asdict(result) for result in results])
    else:
        results = list(_print_results(pending))
    return 1 if any(result.state == "fail" for result in results) else 0


def _run_all_checks(
    names: Sequence[str], profile: str, seeds: int | None, cell: Sequence[str]
) -> Iterator[CheckResult]:
    selection = parse_table_names(names)
    expansions = filter_cells(expand_tables(selection, profile, seeds), cell)
    machine = read_profile(profile)[0].machine
    counted = table10_datasets(selection.tables, profile).values()
    try:
        site = run_in_thread(read_site).result(CHECK_TIMEOUT_S)
    except TimeoutError:  # resolving a path accesses its disk or network storage, which may not answer
        yield fail_result(
            "site", f"HARNESS_HOME or HARNESS_DATA did not answer within {CHECK_TIMEOUT_S:g} s", STORAGE_REMEDY
        )
        return
    plan = run_in_thread(lambda: plan_runs(expansions, profile, site, measured=False))
    tracking = Check("mlflow", partial(_check_mlflow, site.tracking_uri), TRACKING_REMEDY)
    yield from run_checks([*list_checks(plan, machine, counted, site), tracking])


def _check_mlflow(uri: str) -> CheckResult:
    from harness.tracking.health import check_mlflow  # noqa: PLC0415  # importing MLflow takes seconds

    return check_mlflow(uri)


def _redact(result: CheckResult) -> CheckResult:
    return replace(
        result, found=escape_controls(mask_secrets(result.found)), remedy=escape_controls(mask_secrets(result.remedy))
    )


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
