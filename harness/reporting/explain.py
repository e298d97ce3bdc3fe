"""Describe the specs and runs behind one cell, for `harness explain`."""

import time
from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.core.text import format_duration, shorten_hashes
from harness.reporting.frame import (
    MARK_COLUMNS,
    list_hidden_cells,
    list_reported_metrics,
    tabulate_results,
    tabulate_seed,
)
from harness.specs.datasets import dataset_facts
from harness.specs.kinds import find_metric
from harness.specs.metric_names import shown_name
from harness.specs.metrics import is_test_metric
from harness.tracking.accepted_code import describe_acceptance
from harness.tracking.inputs import OUTDATED
from harness.tracking.records import Acceptance
from harness.tracking.results import Results, list_scores

RECORD_FACTS = (
    "caveats",
    "leaks",
    "selection",
    "commit",
    "code",
    "inputs",
    "output",
    "environment",
    "started_unix_s",
    "ended_unix_s",
    "cost",
    "error",
    "notes",
)
TIMESTAMP_SUFFIX = "_unix_s"


def explain_cell(table_spec: TableSpec, cell_id: str, results: Results) -> dict[str, Any]:
    """Return the specs and runs that produced the numbers of a cell, without test results that its table hides."""
    cell = table_spec.find_cell(cell_id)
    whole = table_spec
    # finding the best cell requires all candidates, including other snapshots of an imported encoder
    if table_spec.experiment.varied or cell.declared.imported:
        whole = expand_experiment(table_spec.experiment, table_spec.profile)
    is_hidden = cell.id in list_hidden_cells(whole, tabulate_results(whole, results))
    seeds = []
    for cell_seed in cell.seeds:
        runs = {"encoder": _describe_run(cell_seed.encoder_key, results, is_hidden)}
        if cell_seed.evaluation_key != cell_seed.encoder_key:  # otherwise the cell shows pretraining metrics
            runs["evaluation"] = _describe_run(cell_seed.evaluation_key, results, is_hidden)
        marks = _list_marks(cell_seed, results)
        seeds.append({"seed": cell_seed.seed, "state": results.seed_state(cell_seed), "marks": marks, "runs": runs})

    first = cell.seeds[0]
    specs = {"encoder": asdict(first.encoder)}
    if first.evaluation_key != first.encoder_key:
        specs["evaluation"] = asdict(first.evaluation)
    profile = "" if table_spec.ignores_profile else table_spec.profile
    return {"cell": f"{table_spec.name}:{cell.id}", "profile": profile, **specs, "seeds": seeds}


def _list_marks(cell_seed: CellSeed, results: Results) -> list[str]:
    """Return a seed's marks over all metrics, ignoring top-5 accuracy if there are five classes or fewer."""
    classes = dataset_facts(cell_seed.evaluation.data.dataset).classes
    metrics = ["pretrain.loss"]  # for the marks of the whole run
    for name in list_reported_metrics([cell_seed], results):
        metric = find_metric(name)
        if metric and metric.chance(classes) != 100:
            metrics.append(name)
    marks: list[str] = []
    for row in tabulate_seed(cell_seed, results, metrics):
        marks += filter(row.get, MARK_COLUMNS)
    return list(dict.fromkeys(marks))


def _describe_run(key: str, results: Results, hides_test: bool) -> dict[str, Any]:
    """Return a run's location and the contents of its record."""
    folder = results.folder(key)
    place = {"key": key, "folder": str(folder) if folder else None}
    record = results.record(key)
    if record is None:
        return place
    scores = {name: value for name, value in list_scores(record).items() if not (hides_test and is_test_metric(name))}
    facts: dict[str, Any] = {"state": results.state(key), "results": scores, "flags": record.flags}
    facts |= {name: getattr(record, name) for name in RECORD_FACTS}
    facts["accepted"] = [asdict(acceptance) for acceptance in record.accepted]
    facts["earlier_commits"] = [origin.commit for origin in record.earlier]
    if facts["state"] == OUTDATED:  # these are no longer results of the cell
        del facts["results"], facts["flags"], facts["selection"]
    return place | {name: value for name, value in facts.items() if value}


def format_results(explained: dict[str, Any]) -> Iterator[str]:
    """Yield the name of a cell from `explain_cell`, and a line with the results and marks of each seed."""
    profile = f" with the {explained['profile']} profile" if explained["profile"] else ""
    yield explained["cell"] + profile
    for seed in explained["seeds"]:
        *_, last = seed["runs"].values()
        numbers = [f"{shown_name(name)} {value:g}" for name, value in last.get("results", {}).items()]
        facts = dict.fromkeys([*(numbers or [seed["state"]]), *seed["marks"]])
        yield f"  seed {seed['seed']}, run {last['key']}: {', '.join(facts)}"


def summarize_run(run: dict[str, Any]) -> dict[str, str]:
    """Return the state, date, duration, device and commit of a run as text, with "-" for what is unknown."""
    started = run.get("started_unix_s")
    seconds = run.get("cost", {}).get("wall_s")
    environment = run.get("environment", {})
    device = environment.get("device", "-")
    if environment.get("world", 1) > 1:
        device = f"{environment['world']} x {device}"
    commit, plus, changes = run.get("commit", "-").partition("+")
    return {
        "state": run.get("state", "-"),
        "started": "-" if started is None else _format_date(started),
        "duration": "-" if seconds is None else format_duration(seconds),
        "device": device,
        "commit": f"{commit[:7]}{plus}{changes}",
    }


def list_remarks(run: dict[str, Any]) -> Iterator[str]:
    """Yield the error of a run, the caveats and leaks that affect its results, and the code accepted for it."""
    if run.get("error"):
        yield run["error"].strip().splitlines()[-1]
    yield from run.get("caveats", ())
    yield from run.get("leaks", ())
    for acceptance in run.get("accepted", ()):
        yield describe_acceptance(Acceptance(**acceptance))


def format_details(explained: dict[str, Any]) -> Iterator[str]:
    """Yield the specs of a cell from `explain_cell`, and the records of each seed's runs."""
    for part in ("encoder", "evaluation"):
        if part in explained:
            yield ""
            yield f"{part} (first seed)"
            yield from format_tree(explained[part], 1)
    for seed in explained["seeds"]:
        yield ""
        state_and_marks = dict.fromkeys([seed["state"], *seed["marks"]])
        yield f"seed {seed['seed']}: {', '.join(state_and_marks)}"
        for role, run in seed["runs"].items():
            yield f"  {role}"
            yield from format_tree(show_names(run), 2)


def show_names(run: dict[str, Any]) -> dict[str, Any]:
    """Return the facts of a run with the shown names of its metrics, to be printed as text."""
    shown = dict(run)
    if "results" in run:
        shown["results"] = {shown_name(name): value for name, value in run["results"].items()}
    if "flags" in run:
        shown["flags"] = {_show_flag(flag): is_set for flag, is_set in run["flags"].items()}
    if metric := run.get("selection", {}).get("metric"):
        shown["selection"] = run["selection"] | {"metric": shown_name(metric)}
    return shown


def _show_flag(flag: str) -> str:
    mark, dot, metric = flag.partition(".")
    return mark + dot + shown_name(metric)


def format_tree(value: dict[str, Any], depth: int) -> Iterator[str]:
    """Yield nested data as indented lines, one per value."""
    indent = "  " * depth
    for name, item in value.items():
        if isinstance(item, dict):
            yield f"{indent}{name}"
            yield from format_tree(item, depth + 1)
        elif name.endswith(TIMESTAMP_SUFFIX):
            yield f"{indent}{name.removesuffix(TIMESTAMP_SUFFIX)}: {'-' if item is None else _format_date(item)}"
        elif isinstance(item, float):
            yield f"{indent}{name}: {item:g}"
        elif item is None:
            yield f"{indent}{name}: -"
        else:
            yield f"{indent}{name}: {shorten_hashes(item)}"


def _format_date(unix_s: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(unix_s))
