"""Build a table from its layout and the results of its runs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial, reduce
from typing import Any

from harness.config.expand import UNTRAINED
from harness.config.members import Expansion, Member
from harness.reporting.layouts.prepared_datasets import Prepared
from harness.reporting.layouts.protocol_tables import COUNTED, described
from harness.reporting.layouts.table_layout import Layout, PaperNumber, cells_of
from harness.reporting.tables.aggregate import CellNumber, Status, aggregate
from harness.reporting.tables.collect import PRETRAINED, SeedResult
from harness.reporting.tables.equivalence import Verdict, verdict
from harness.reporting.tables.replacements import equal_cells, scale_here, telling
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS
from harness.specs.pretraining import Pretrain


def _without_runs(cell: str, metric: str, paper: PaperNumber | None, status: Status, ours: float | None) -> CellNumber:
    """Return a number that does not come from a run, such as a number that the paper quotes from other work."""
    return CellNumber(cell, metric, ours, None, 0, 0, paper, status, collapsed=0, diverged=0, run_keys=())


def build_table(
    layout: Layout,
    expansion: Expansion | None,
    collected: Mapping[str, list[SeedResult]],
    profile: str = "",
    prepared: Prepared = Prepared(),  # noqa: B008  # frozen
) -> Table:
    """Build a table from its layout and the results of its runs.

    If a table has no runs, `expansion` is None, and `profile` is the profile for which the table is printed.
    """
    members = expansion.members if expansion else ()
    profile = expansion.profile if expansion else profile
    facts = described(layout.table, profile, prepared)
    layout = layout.arranged(partial(_means, collected))
    if expansion and expansion.note:
        layout = replace(layout, notes=(expansion.note, *layout.notes))
    conditions: dict[str, tuple[object, ...]] = {}
    for member in members:
        conditions[member.cell] = (*conditions.get(member.cell, ()), member.condition)
    numbers = {}
    for cell, metric in _printed(layout, collected):
        paper = layout.paper.get(cell, {}).get(metric)
        if cell in collected:
            own = [member for member in members if member.cell == cell]
            number = _of_runs(cell, metric, collected[cell], own, paper)
            numbers[cell, metric] = replace(number, condition=conditions[cell])
        elif (cell, metric) in facts:
            fact = _without_runs(cell, metric, paper, "complete", facts[cell, metric])
            numbers[cell, metric] = replace(fact, stand_in=layout.table == COUNTED and prepared.stand_ins)
        else:
            status: Status = "quoted" if cell in layout.quoted else "pending"
            numbers[cell, metric] = _without_runs(cell, metric, paper, status, None)
        if numbers[cell, metric].status not in ("complete", "quoted"):
            commands = prepared.commands.get((layout.table, cell), ())
            numbers[cell, metric] = replace(numbers[cell, metric], commands=commands)
    return Table(
        layout=layout,
        profile=profile,
        stand_in=any(number.stand_in for number in numbers.values()),
        numbers={key: number for key, number in numbers.items() if key[0] != UNTRAINED},
        untrained={metric: number for (cell, metric), number in numbers.items() if cell == UNTRAINED},
        cells=tuple(dict.fromkeys(cell for cell, _ in numbers if cell != UNTRAINED)),
        imported=tuple(dict.fromkeys(m.cell for m in members if m.subject.imported)),
        used=_used(layout, members),
        scale_here=scale_here(members),
        replaced=telling(members),
        one_run=equal_cells({cell: tuple(result.evaluation_key for result in of) for cell, of in collected.items()}),
        one_condition=equal_cells(conditions),
        seeds=_fewer_seeds(expansion),
        tuned_on=expansion.tuned_on if expansion else None,
    )


def _means(collected: Mapping[str, list[SeedResult]], metric: str) -> dict[str, float | None]:
    """Return the mean of all seeds for each cell, or None if a seed has no result."""
    numbers = (aggregate(cell, metric, results, None) for cell, results in collected.items())
    return {one.cell: one.ours if one.seeds == one.seeds_required else None for one in numbers}


def _fewer_seeds(expansion: Expansion | None) -> tuple[int, int] | None:
    if expansion is None or len(expansion.seeds) >= expansion.seeds_declared:
        return None
    return len(expansion.seeds), expansion.seeds_declared


def _printed(layout: Layout, collected: Mapping[str, list[SeedResult]]) -> Iterable[tuple[str, str]]:
    """Yield the cells and metrics of a table in the order of the rows; cells that were not requested are left out."""
    cells = {cell: group for row in layout.rows for group, cell in cells_of(row).items()}
    restricted = bool(collected) and any(cell not in collected and cell not in layout.quoted for cell in cells)
    for cell, group in cells.items():
        if cell in collected or not restricted:
            yield from ((cell, metric) for metric in layout.metrics_of(group) if layout.shows(cell, metric))
    if UNTRAINED in collected:
        shown = (metric for metric in layout.metrics if layout.shows(UNTRAINED, metric))
        yield from ((UNTRAINED, metric) for metric in shown if not metric.startswith(PRETRAINED))


def _of_runs(
    cell: str, metric: str, results: list[SeedResult], members: list[Member], paper: PaperNumber | None
) -> CellNumber:
    """Combine the results of all seeds for one cell and metric, and compare the result with the paper's number.

    If this project did not pretrain the encoder, only the paper's numbers are shown for the metrics of the pretraining.
    """
    if metric.startswith(PRETRAINED) and not any(m.pretraining for m in members):
        return _without_runs(cell, metric, paper, "quoted", None)
    number = replace(
        aggregate(cell, metric, results, paper),
        at_paper_scale=all(member.at_paper_scale for member in members),
        stand_in=any(member.evaluation.data.stand_in for member in members),
    )
    return replace(number, verdict=_verdict(number))


def _verdict(number: CellNumber) -> Verdict | None:
    if number.paper is None or number.seeds < number.seeds_required or METRICS[number.metric].unit != "percent":
        return None
    if number.stand_in or number.unrecorded or not number.at_paper_scale:
        return None
    return verdict(list(number.values.values()), number.paper)


def _used(layout: Layout, members: Iterable[Member]) -> dict[tuple[str, str], Any]:
    """Return the values that our runs used for settings, where they differ from the values in the row's labels.

    The keys of the returned dictionary are pairs of a cell and a column. Settings whose value is None have no effect,
    and are left out.
    """
    subjects = {member.cell: member.pretraining for member in members if member.pretraining}
    return {
        (cell, column): value
        for row in layout.rows
        for cell in cells_of(row).values()
        if cell in subjects
        for column, setting in layout.settings.items()
        if (value := _value(subjects[cell], setting)) is not None and value != row.get(column)
    }


def _value(spec: Pretrain, setting: str) -> Any:
    """Return the value of a setting in a spec, given a path such as `model.projector[-1]`."""
    path, _, place = setting.partition("[")
    value = reduce(getattr, path.split("."), spec)
    return value[int(place.removesuffix("]"))] if place else value  # type: ignore[index]
