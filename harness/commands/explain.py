"""`harness explain`: show which runs produced a number."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import asdict

from harness.commands.arguments import add_json, add_profile
from harness.commands.output import print_json, print_lines
from harness.core.text import print_notice
from harness.planning.site import read_site
from harness.reporting.explain import explain_cell, format_explanation, format_tree
from harness.study.references import resolve_cell, resolve_run_key
from harness.tracking.inputs import OUTDATED, InputCheck
from harness.tracking.results import read_results


def add_arguments(parser: ArgumentParser) -> None:
    add_json(parser)
    add_profile(parser)
    parser.add_argument(
        "address",
        metavar="RUN",
        help="a run key or its prefix, or a cell such as table5b:byol, or table5b:byol:1 for seed 1",
    )
    parser.set_defaults(command=explain)


def explain(address: str, profile: str, json: bool) -> int:
    """Print the runs behind a cell's number, with their keys, specs, commits, environments, seeds and costs."""
    site = read_site()
    if ":" in address:
        expansion = resolve_cell(address, profile)
        results = read_results(site.runs, expansion.runs(), warn=print_notice)
        facts = explain_cell(expansion, expansion.cells[0], results)
        text_lines = format_explanation(facts)
    else:
        record = site.runs.read(resolve_run_key(address, profile, site.runs))
        assert record is not None, "resolve_run_key has found the record of this run"
        check = InputCheck(site.runs.read, site.runs.datasets)
        facts = asdict(check.hide_outdated_scores(record))
        if check.is_outdated(record):
            facts["state"] = OUTDATED
        text_lines = format_tree(facts, 0)
    if json:
        return print_json(facts)
    print_lines(text_lines)
    return 0
