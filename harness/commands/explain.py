"""`harness explain`: show which runs produced a number."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import asdict

from harness.commands.addresses import addressed_cell, addressed_run
from harness.commands.arguments import (
    add_json,
    add_run_address,
)
from harness.commands.output import print_json, say
from harness.commands.planning import plan_of
from harness.commands.results import as_synced
from harness.planning.site import read_site
from harness.reporting.explain import explain_cell, format_explanation, format_tree


def add_arguments(parser: ArgumentParser) -> None:
    add_json(parser)
    add_run_address(parser)
    parser.set_defaults(command=explain)


def explain(address: str, profile: str, json: bool) -> int:
    """Print the runs behind a cell's number, with their keys, specs, commits, environments, seeds and costs."""
    site = read_site()
    if ":" in address:
        expansion = addressed_cell(address, profile)
        results = as_synced(plan_of([expansion], profile, site, measured=False), site)
        facts = explain_cell(expansion, expansion.cells[0], results)
        told = format_explanation(facts)
    else:
        record = site.runs.read(addressed_run(address, profile, site.runs))
        assert record is not None, "addressed_run has found the record of this run"
        facts = asdict(record)
        told = format_tree(facts, 0)
    if json:
        return print_json(facts)
    for line in told:
        say(line)
    return 0
