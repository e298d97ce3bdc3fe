"""`harness publish` and `harness compare`: write an encoder or all results for the web, and compare results."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import mean

from harness.commands.report import Target, as_synced, build_tables, layouts_of, live, render
from harness.commands.request import addressed_cell, expansions_of, parse_request, plan_of, prepared_here
from harness.commands.screen import count, grid, print_grid, say
from harness.config.yaml_document import shown
from harness.core.errors import ConfigError
from harness.core.file_io import write_for_user, write_whole
from harness.core.limited_process import room_for, run_limited
from harness.planning.site import read_site
from harness.reporting.layouts.prepared_datasets import Prepared
from harness.specs.base import Metric
from harness.specs.metrics import METRICS
from harness.tracking.git_commit import current_commit
from harness.tracking.results import ResultsFile, write_results_file

RESULTS = "results"

TEXTS, NUMBERS = ["cell", "metric"], ["first", "second", "difference", "90 % interval", "seeds"]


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
    from harness.reporting.cards import model_card  # noqa: PLC0415  # imports jinja2

    (chosen, *_) = addressed_cell(address, profile).members
    if chosen.pretraining is None:
        raise ConfigError(f"{address} was not trained here, but imported or not trained at all; publish another cell")
    cell = addressed_cell(":".join(address.split(":")[:2]), profile)
    members = {member.seed: member for member in (*cell.members, chosen)}
    cell = replace(cell, members=tuple(members.values()))
    site = read_site()
    results = as_synced(plan_of([cell], profile, site, measured=False), site)
    facts, libraries = exporting.publish_encoder(chosen.subject_key, out, site.runs)
    write_whole(out / "README.md", model_card(cell, chosen, results, facts, libraries, licence).encode())
    say(f"{shown(out)}: README.md shows how to load the encoder")


def _publish_results(profile: str, licence: str, out: Path) -> None:
    from harness.reporting.cards import results_card  # noqa: PLC0415  # imports jinja2

    request, site = parse_request([]), read_site()
    expansions = expansions_of(request, profile, None)
    layouts = layouts_of(request, expansions)
    plan = plan_of(expansions, profile, site, measured=False)
    results, prepared = live(plan, site), prepared_here(layouts, profile, site, None)
    target = Target(out, changed=frozenset(run.key for run in plan.runs if run.other_code))
    render(request, layouts, expansions, profile, results, {}, prepared, target)
    write_results_file(out / "results.json.gz", results, plan.keys(), current_commit())
    card = results_card((layouts[table] for table in request.tables), profile, current_commit(), licence)
    write_whole(out / "README.md", card.encode())
    say(f"{shown(out)}: before you publish it, check the names of machines and the error messages in results.json.gz")


def compare(first: Path, second: Path, names: Sequence[str], profile: str, out: Path | None) -> int:
    """Print the means in two results files for each cell and metric, and their difference with its interval."""
    room, files = room_for(first) + room_for(second), f"{first} and {second}"
    return run_limited(_compare, first, second, names, profile, out, room=room, files=files)


def _compare(first: Path, second: Path, names: Sequence[str], profile: str, out: Path | None) -> int:
    before, after = (_numbers(ResultsFile(file), names, profile) for file in (first, second))
    common = [name for name in before if name in after]
    if not common:
        raise ConfigError(f"{first} and {second} have no results in common for these tables at profile {profile}")
    made, rows = grid(TEXTS, NUMBERS), []
    for table, cell, metric in common:
        values = [list(numbers[table, cell, metric].values()) for numbers in (before, after)]
        rows.append([f"{table}:{cell}", metric, *_row(METRICS[metric], *values)])
        made.add_row(*rows[-1])
    say(f"first: {first}, second: {second}, difference: second - first")
    print_grid(made)
    if left := len(before.keys() ^ after.keys()):
        say(f"{count(left, 'more number')} {'is' if left == 1 else 'are'} in only one of the files")
    if out is not None:
        title = f"first: {first.name}, second: {second.name}, difference: second - first, profile: {profile}"
        write_for_user(out, _markdown(title, rows).encode(), "name another file with --out")
        say(f"written: {out}")
    return 0


def _markdown(title: str, rows: Sequence[Sequence[str]]) -> str:
    rule = ["---"] * len(TEXTS) + ["---:"] * len(NUMBERS)
    return f"{title}\n\n" + "".join(f"| {' | '.join(row)} |\n" for row in (TEXTS + NUMBERS, rule, *rows))


def _numbers(
    results: ResultsFile, names: Sequence[str], profile: str
) -> dict[tuple[str, str, str], Mapping[int, float]]:
    """Return the results for each seed, by table, cell and metric, in the order of the tables."""
    request = parse_request(names)
    expansions = expansions_of(request, profile, None)
    tables = build_tables(layouts_of(request, expansions), expansions, profile, results, Prepared())
    return {
        (table.layout.name, cell, metric): number.values
        for table in tables.values()
        for (cell, metric), number in table.numbers.items()
        if number.values
    }


def _row(metric: Metric, first: Collection[float], second: Collection[float]) -> list[str]:
    """Return the means, their difference with its interval, and the numbers of seeds, as text."""
    from harness.reporting.tables.difference import welch_interval  # noqa: PLC0415  # scipy takes a second to import

    means = mean(first), mean(second)
    interval = welch_interval(first, second)
    ends = [metric.text(end) for end in interval or ()]
    return [
        *map(metric.text, means),
        metric.text(means[1] - means[0]),
        f"{ends[0]} to {ends[1]}" if ends else "-",
        f"{len(first)}, {len(second)}",
    ]
