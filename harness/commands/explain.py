"""`harness explain`: show which runs produced a number."""

from argparse import ArgumentParser
from dataclasses import asdict
from typing import Any

from harness.commands.arguments import add_json, add_profile
from harness.commands.output import print_json, print_lines, print_table, text_table
from harness.config.expansion.table_spec import TableSpec
from harness.core.paths import display_path
from harness.core.text import escape_controls, print_notice
from harness.planning.site import Site, read_site
from harness.planning.summary import summarize_experiments
from harness.reporting.explain import (
    explain_cell,
    format_details,
    format_results,
    format_tree,
    list_remarks,
    show_names,
    summarize_run,
)
from harness.study.encoders.addresses import complete_key, resolve_cell
from harness.study.encoders.references import parse_address
from harness.study.profiles import find_profile
from harness.tracking.accepted_code import add_acceptances
from harness.tracking.inputs import OUTDATED, InputCheck
from harness.tracking.results import read_results
from harness.tracking.run_index import name_indexed_runs


def add_arguments(parser: ArgumentParser) -> None:
    add_json(parser)
    add_profile(parser)
    parser.add_argument(
        "address",
        metavar="RUN",
        help="a run key or its prefix, or a cell such as table5b:byol, or table5b:byol:1 for seed 1",
    )
    parser.add_argument("--details", action="store_true", help="print all settings, and the whole record of each run")
    parser.set_defaults(command=explain)


def explain(address: str, profile: str | None, json: bool, details: bool) -> int:
    """Print the results, settings, commits and costs of a cell's runs, or of one run."""
    site = read_site()
    profile = profile or find_profile([address])
    if ":" in address:
        table_spec = resolve_cell(parse_address(address), profile)
        results = read_results(site.store, table_spec.runs(), warn=print_notice)
        facts = explain_cell(table_spec, table_spec.cells[0].id, results)
        if json:
            return print_json(facts)
        print_lines(format_results(facts))
        if details:
            print_lines(format_details(facts))
        else:
            _print_cell_summary(table_spec, facts)
    else:
        facts = _read_run(complete_key(address, site.store), site)
        if json:
            return print_json(facts)
        shown = show_names(facts)
        print_lines(format_tree(shown if details else _select_main_facts(shown, site), 0))
    if not details:
        print_lines(["", "--details shows all settings, and everything that was recorded"])
    return 0


def _print_cell_summary(table_spec: TableSpec, facts: dict[str, Any]) -> None:
    """Print the main settings of a cell, and a line for each of its runs."""
    print_lines(["", *summarize_experiments([table_spec], {}), ""])
    table = text_table(["seed", "run", "key", *summarize_run({})], [])
    remarks = []
    for seed in facts["seeds"]:
        for role, run in seed["runs"].items():
            table.add_row(str(seed["seed"]), role, run["key"], *map(escape_controls, summarize_run(run).values()))
            remarks += [f"{role}: {remark}" for remark in list_remarks(run)]
    print_table(table)
    print_lines(dict.fromkeys(remarks))


def _read_run(key: str, site: Site) -> dict[str, Any]:
    """Return the record of a run, without scores that are outdated."""
    record = site.store.read(key)
    assert record is not None, "resolve_run_key has found the record of this run"
    check = InputCheck(site.store.read, site.store.datasets)
    facts = asdict(add_acceptances(check.hide_outdated_scores(record), site.store))
    if check.is_outdated(record):
        facts["state"] = OUTDATED
    return facts


def _select_main_facts(run: dict[str, Any], site: Site) -> dict[str, Any]:
    """Return what is shown of a run by default, including a cell that it belongs to."""
    facts = {"key": run["key"], "kind": run["kind"]}
    if named := name_indexed_runs(site.home).get(run["key"]):
        facts["cell"], facts["profile"] = named
    facts |= summarize_run(run)
    facts["folder"] = display_path(site.store.run_folder(run["key"]))
    facts["results"] = run["results"]
    facts["flags"] = ", ".join(flag for flag, is_set in run["flags"].items() if is_set)
    facts["remarks"] = "; ".join(list_remarks(run))
    return {name: value for name, value in facts.items() if value}
