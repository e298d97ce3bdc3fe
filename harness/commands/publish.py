"""`harness publish`: write an encoder or all results for the web."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import replace
from pathlib import Path

from harness.commands.addresses import is_run_outdated, resolve_cell
from harness.commands.arguments import add_profile
from harness.commands.datasets import inspect_datasets
from harness.commands.output import print_line
from harness.commands.planning import plan_runs
from harness.commands.publication_folder import CARD_FILE, stage_publication
from harness.commands.rendering import ReportDestination, read_layouts, render_report
from harness.commands.results import read_results_without_sync, sync_and_read_results
from harness.commands.selection import expand_tables, parse_table_names
from harness.core.atomic_write import write_atomically
from harness.core.errors import ConfigError
from harness.core.paths import display_path
from harness.planning.site import read_site
from harness.tracking.git_commit import current_commit
from harness.tracking.results_file import write_results_file

ALL_RESULTS = "results"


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
    if what == ALL_RESULTS:
        _publish_results(profile, licence, out)
    elif ":" in what:
        _publish_encoder(what, profile, licence, out)
    else:
        raise ConfigError(f"'{what}': name a cell, such as table5b:byol, or publish all `{ALL_RESULTS}`")
    return 0


def _publish_encoder(address: str, profile: str, licence: str, out: Path) -> None:
    from harness.interop import exporting  # noqa: PLC0415  # imports torch
    from harness.reporting.cards import render_model_card  # noqa: PLC0415  # imports jinja2

    (chosen, *_) = resolve_cell(address, profile).replicates
    if chosen.pretraining is None:
        raise ConfigError(f"{address} was not trained here, but imported or not trained at all; publish another cell")
    cell = resolve_cell(":".join(address.split(":")[:2]), profile)
    replicates = {replicate.seed: replicate for replicate in (*cell.replicates, chosen)}
    cell = replace(cell, replicates=tuple(replicates.values()))
    site = read_site()
    if is_run_outdated(chosen.subject_key, site.runs):
        raise ConfigError(f"{address} is outdated, because its dataset has changed; `harness run` trains it again")
    results = read_results_without_sync(plan_runs([cell], profile, site, measured=False), site)
    with stage_publication(out, optional_files=[exporting.TIMM_CONFIG_FILE]) as staged:
        facts, libraries = exporting.publish_encoder(chosen.subject_key, staged, site.runs)
        card = render_model_card(cell, chosen, results, facts, libraries, licence)
        write_atomically(staged / CARD_FILE, card.encode())
    print_line(f"{display_path(out)}: README.md shows how to load the encoder")


def _publish_results(profile: str, licence: str, out: Path) -> None:
    from harness.reporting.cards import render_results_card  # noqa: PLC0415  # imports jinja2

    selection, site = parse_table_names([]), read_site()
    expansions = expand_tables(selection, profile, None)
    layouts = read_layouts(selection, expansions)
    plan = plan_runs(expansions, profile, site, measured=False)
    results, prepared = sync_and_read_results(plan, site), inspect_datasets(layouts, profile, site, None)
    card = render_results_card((layouts[table] for table in selection.tables), profile, current_commit(), licence)
    # a figure or an agreement with the paper is written only if it has results
    figures = ["agreement", *(f"figure{figure}" for figure in selection.figures)]
    optional_files = [f"{figure}.{form}" for figure in figures for form in ("svg", "png", "csv")]
    optional_files += [f"{layouts[table].name}.agreement.csv" for table in selection.tables]
    with stage_publication(out, optional_files) as staged:
        destination = ReportDestination(staged, moved_to=out)
        render_report(selection, layouts, expansions, profile, results, {}, prepared, destination)
        write_results_file(staged / "results.json.gz", results, plan.keys(), current_commit())
        write_atomically(staged / CARD_FILE, card.encode())
    advice = "before you publish it, check the names of machines and the error messages in results.json.gz"
    print_line(f"{display_path(out)}: {advice}")
