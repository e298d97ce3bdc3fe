"""`harness publish`: write an encoder or all results for the web."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import replace
from pathlib import Path

from harness.commands.addresses import addressed_cell
from harness.commands.arguments import add_profile
from harness.commands.datasets import prepared_here
from harness.commands.output import say
from harness.commands.planning import plan_of
from harness.commands.rendering import Target, layouts_of, render
from harness.commands.results import as_synced, live
from harness.commands.selection import expansions_of, parse_request
from harness.config.yaml_document import shown
from harness.core.errors import ConfigError
from harness.core.file_io import write_whole
from harness.planning.site import read_site
from harness.tracking.git_commit import current_commit
from harness.tracking.results import write_results_file

RESULTS = "results"


def add_arguments(parser: ArgumentParser) -> None:
    add_profile(parser)
    parser.add_argument(
        "what",
        metavar="CELL|results",
        help="the encoder of a cell, such as table5b:byol, or table5b:byol:1 for seed 1; or all tables and figures",
    )
    parser.add_argument("--out", type=Path, required=True, metavar="FOLDER", help="the folder to write")
    parser.add_argument(
        "--license",
        dest="licence",
        default="apache-2.0",
        metavar="NAME",
        help="the licence of what is published, as the Hugging Face Hub names it (default: %(default)s)",
    )
    parser.set_defaults(command=publish)


def publish(what: str, profile: str, licence: str, out: Path) -> int:
    """Write the encoder of a cell, or all tables, figures and results, to the folder `out`, with a README.md."""
    if what == RESULTS:
        _publish_results(profile, licence, out)
    elif ":" in what:
        _publish_encoder(what, profile, licence, out)
    else:
        raise ConfigError(f"'{what}': name a cell, such as table5b:byol, or publish all `{RESULTS}`")
    return 0


def _publish_encoder(address: str, profile: str, licence: str, out: Path) -> None:
    from harness.interop import exporting  # noqa: PLC0415  # imports torch
    from harness.reporting.cards import render_model_card  # noqa: PLC0415  # imports jinja2

    (chosen, *_) = addressed_cell(address, profile).members
    if chosen.pretraining is None:
        raise ConfigError(f"{address} was not trained here, but imported or not trained at all; publish another cell")
    cell = addressed_cell(":".join(address.split(":")[:2]), profile)
    members = {member.seed: member for member in (*cell.members, chosen)}
    cell = replace(cell, members=tuple(members.values()))
    site = read_site()
    results = as_synced(plan_of([cell], profile, site, measured=False), site)
    facts, libraries = exporting.publish_encoder(chosen.subject_key, out, site.runs)
    write_whole(out / "README.md", render_model_card(cell, chosen, results, facts, libraries, licence).encode())
    say(f"{shown(out)}: README.md shows how to load the encoder")


def _publish_results(profile: str, licence: str, out: Path) -> None:
    from harness.reporting.cards import render_results_card  # noqa: PLC0415  # imports jinja2

    request, site = parse_request([]), read_site()
    expansions = expansions_of(request, profile, None)
    layouts = layouts_of(request, expansions)
    plan = plan_of(expansions, profile, site, measured=False)
    results, prepared = live(plan, site), prepared_here(layouts, profile, site, None)
    target = Target(out, changed=frozenset(run.key for run in plan.runs if run.other_code))
    render(request, layouts, expansions, profile, results, {}, prepared, target)
    write_results_file(out / "results.json.gz", results, plan.keys(), current_commit())
    card = render_results_card((layouts[table] for table in request.tables), profile, current_commit(), licence)
    write_whole(out / "README.md", card.encode())
    say(f"{shown(out)}: before you publish it, check the names of machines and the error messages in results.json.gz")
