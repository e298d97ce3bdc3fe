"""Describe the specs and runs behind one cell, for `harness explain`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

from harness.config.expand import expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.reporting.frame import list_hidden_cells, tabulate_results
from harness.reporting.marks import list_seed_marks
from harness.reporting.seed_results import collect_results
from harness.specs.base import Spec
from harness.specs.metrics import is_test_metric
from harness.tracking.inputs import OUTDATED
from harness.tracking.record import Record
from harness.tracking.results import Results
from harness.tracking.store import TrackedRun


def explain_cell(expansion: ExpandedTable, cell: str, results: Results) -> dict[str, Any]:
    """Return the specs and runs that produced the numbers of a cell, without test results that its table hides."""
    whole = expand_experiment(expansion.experiment, expansion.profile) if expansion.experiment.varied else expansion
    is_hidden = cell in list_hidden_cells(whole, tabulate_results(whole, collect_results(whole, results)))
    seeds = []
    for result in collect_results(expansion, results)[cell]:
        reported = {name for run in (result.encoder, result.evaluation) if run for name in run.results}
        marks = list_seed_marks(result, reported)
        entry: dict[str, Any] = {"seed": result.seed, "state": result.state, "marks": marks, "runs": {}}
        for role, key, stored in (
            ("encoder", result.encoder_key, result.encoder),
            ("evaluation", result.evaluation_key, result.evaluation),
        ):
            # a cell without an evaluation shows metrics that its pretraining has reported
            if role == "evaluation" and key == result.encoder_key:
                continue
            record, folder = results.record(key), results.folder(key)
            entry["runs"][role] = {
                "key": key,
                "folder": str(folder) if folder else None,
                **_run_facts(stored, record),
            }
            if is_hidden and (scores := entry["runs"][role].get("results")):
                entry["runs"][role]["results"] = {name: one for name, one in scores.items() if not is_test_metric(name)}
        seeds.append(entry)
    replicate = next(candidate for candidate in expansion.replicates if candidate.cell == cell)
    specs: dict[str, Spec] = {"encoder": replicate.encoder}
    if replicate.evaluation_key != replicate.encoder_key:
        specs["evaluation"] = replicate.evaluation
    return {
        "cell": f"{expansion.name}:{cell}",
        "profile": expansion.profile,
        **{role: asdict(spec) for role, spec in specs.items()},
        "seeds": seeds,
    }


def _run_facts(stored: TrackedRun | None, record: Record | None) -> dict[str, Any]:
    """Return what is known about a run: its state, results and flags, and more facts from its record."""
    facts: dict[str, Any] = {}
    for source, names in (
        (stored or record, ("state", "results", "flags", "caveats")),
        (record, ("selection", "commit", "code", "inputs", "output", "environment", "cost", "error", "notes")),
    ):
        facts.update({name: value for name in names if (value := getattr(source, name, None))})
    if facts.get("state") == OUTDATED:  # these are no longer results of the cell
        facts = {name: value for name, value in facts.items() if name not in ("results", "flags", "selection")}
    if record is not None and record.earlier:
        facts["earlier_commits"] = [origin.commit for origin in record.earlier]
    return facts


def format_explanation(explained: dict[str, Any]) -> Iterator[str]:
    """Yield the result of `explain_cell` as lines of text: the results, the common specs, and each seed's runs."""
    yield f"{explained['cell']} at profile {explained['profile']}"
    for seed in explained["seeds"]:
        *_, last = seed["runs"].values()
        numbers = [f"{name} {value:g}" for name, value in last.get("results", {}).items()]
        yield f"  seed {seed['seed']}, run {last['key']}: {', '.join(numbers) or seed['state']}"
    for part in ("encoder", "evaluation"):
        if part in explained:
            yield ""
            yield f"{part} (of the first seed)"
            yield from format_tree(explained[part], 1)
    for seed in explained["seeds"]:
        yield ""
        yield f"seed {seed['seed']}: {', '.join(dict.fromkeys([seed['state'], *seed['marks']]))}"
        for role, run in seed["runs"].items():
            yield f"  {role}"
            yield from format_tree(run, 2)


def format_tree(value: dict[str, Any], depth: int) -> Iterator[str]:
    """Yield a line for each value of nested data; lines are indented below the name to which they belong."""
    for name, item in value.items():
        if isinstance(item, dict):
            yield f"{'  ' * depth}{name}"
            yield from format_tree(item, depth + 1)
        else:
            shown = "-" if item is None else f"{item:g}" if isinstance(item, float) else item
            yield f"{'  ' * depth}{name}: {shown}"
