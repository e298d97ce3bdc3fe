"""Look up the results of a table's runs, and compute the mean, range and state of every number in the table."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial, reduce
from statistics import mean
from typing import TYPE_CHECKING, Any, Literal

from harness.config.expand import UNTRAINED
from harness.config.members import Expansion, Member, Replaced
from harness.reporting.layouts.protocol_tables import COUNTED, Prepared, described
from harness.reporting.layouts.table_layout import Layout, PaperNumber, cells_of
from harness.reporting.tables.replacements import equal_cells, scale_here, telling
from harness.specs.datasets import DATASETS
from harness.specs.metrics import METRICS
from harness.specs.pretraining import Pretrain
from harness.tracking.results import Results
from harness.tracking.store import Stored

if TYPE_CHECKING:
    from harness.reporting.tables.agreement import Agreement
    from harness.reporting.tables.equivalence import Verdict

# the prefix of all metrics that the pretraining itself reports, such as alignment
PRETRAINED = "pretrain."

Status = Literal["complete", "partial", "pending", "failed", "diverged", "quoted"]


@dataclass(frozen=True)
class SeedResult:
    """The results of all runs for one seed of a cell; None stands for a run that has no results yet."""

    seed: int
    subject_key: str
    evaluation_key: str
    subject: Stored | None
    evaluation: Stored | None
    classes: int
    # the evaluations from which the best is selected; empty if there is only one evaluation
    candidates: tuple[Stored | None, ...] = ()

    @property
    def state(self) -> str:
        """Return a single state for all runs of this seed: done, diverged, failed or pending."""
        for stored in (self.evaluation, self.subject):
            if stored is not None and stored.state in ("failed", "diverged"):
                return stored.state
        if self.evaluation is None and any(one is not None and one.state == "failed" for one in self.candidates):
            return "failed"  # a diverged candidate is no failure, because another candidate can be selected
        return "done" if self.evaluation is not None and self.evaluation.state == "done" else "pending"

    def value(self, metric: str) -> float | None:
        """Return the value of a metric; None if there is no value yet.

        A diverged run has the score of random guessing.
        """
        if self.state == "diverged":
            return METRICS[metric].chance(self.classes)
        of = self.subject if metric.startswith(PRETRAINED) else self.evaluation
        return of.results.get(metric) if self.state == "done" and of else None

    @property
    def intact(self) -> bool:
        """Return whether the numbers in MLflow are still the same as those that the runs recorded."""
        return all(stored is None or stored.intact for stored in (self.subject, self.evaluation))

    @property
    def collapsed(self) -> bool:
        return bool(self.subject is not None and self.subject.flags.get("collapsed"))


def collect(expansion: Expansion, results: Results) -> dict[str, list[SeedResult]]:
    """Return the results of every cell, sorted by seed."""
    keys = {key for member in expansion.members for key in member.keys}
    stored = results.find(sorted(keys))
    cells: dict[str, list[SeedResult]] = {cell: [] for cell in expansion.cells}
    for member in expansion.members:
        cells[member.cell].append(_result(member, stored))
    return cells


def _result(member: Member, stored: Mapping[str, Stored]) -> SeedResult:
    return SeedResult(
        member.seed,
        member.subject_key,
        member.evaluation_key,
        stored.get(member.subject_key),
        stored.get(member.evaluation_key),
        DATASETS[member.evaluation.data.dataset].classes,
        tuple(stored.get(key) for key in member.keys[1:-1]),
    )


@dataclass(frozen=True)
class CellNumber:
    """The result of one cell for one metric, computed from all seeds, and the number that the paper prints for it.

    `half_range` is half the difference between the highest and lowest result; None if there are fewer than two seeds.
    """

    cell: str
    metric: str
    ours: float | None
    half_range: float | None
    seeds: int
    seeds_required: int
    paper: PaperNumber | None
    status: Status
    collapsed: int  # number of seeds for which the diagnostics detected a collapse
    diverged: int  # number of seeds whose run diverged; their result is the score of random guessing
    run_keys: tuple[str, ...]
    # for each seed, all settings that affect the runs; equal for two cells that differ only in settings without effect
    condition: tuple[object, ...] = ()
    values: Mapping[int, float] = field(default_factory=dict)  # our result for each seed
    not_finite: int = 0  # number of seeds whose result is NaN or infinite; they count as failed
    unrecorded: int = 0  # number of seeds whose result in MLflow differs from the result that the run recorded
    at_paper_scale: bool = False
    stand_in: bool = False
    # the verdict is None if data or scale differ from the paper's, or if a seed has no result yet
    verdict: Verdict | None = None
    commands: tuple[str, ...] = ()  # the commands that prepare missing datasets

    @property
    def delta(self) -> float | None:
        return None if self.ours is None or self.paper is None else self.ours - self.paper.mean


def aggregate(cell: str, metric: str, results: list[SeedResult], paper: PaperNumber | None) -> CellNumber:
    values: dict[int, float] = {}
    states: list[str] = []
    for result in results:
        value = result.value(metric)
        if value is not None and math.isfinite(value):
            values[result.seed] = value
        states.append("not finite" if result.state == "done" and result.seed not in values else result.state)
    return CellNumber(
        cell=cell,
        metric=metric,
        ours=mean(values.values()) if values else None,
        half_range=(max(values.values()) - min(values.values())) / 2 if len(values) > 1 else None,
        seeds=len(values),
        seeds_required=len(results),
        paper=paper,
        status=_status(states),
        collapsed=sum(result.collapsed for result in results),
        diverged=states.count("diverged"),
        run_keys=tuple(result.evaluation_key for result in results),
        values=values,
        not_finite=states.count("not finite"),
        unrecorded=sum(result.seed in values and not result.intact for result in results),
    )


def _status(states: list[str]) -> Status:
    if all(state == "done" for state in states):
        return "complete"
    if "failed" in states or "not finite" in states:
        return "failed"
    if "diverged" in states:
        return "diverged"
    return "partial" if "done" in states else "pending"


def _without_runs(cell: str, metric: str, paper: PaperNumber | None, status: Status, ours: float | None) -> CellNumber:
    """Return a number that does not come from a run, such as a number that the paper quotes from other work."""
    return CellNumber(cell, metric, ours, None, 0, 0, paper, status, collapsed=0, diverged=0, run_keys=())


@dataclass(frozen=True)
class Table:
    """A table with all its numbers and notes, which can be written to files.

    Attributes:
        numbers: our number and the paper's, by cell and metric.
        untrained: the results of the untrained encoder by metric, if the profile evaluates it.
        imported: the cells whose encoder was imported, and not trained by this project.
        used: the values of settings that our runs used instead of the values in the row's labels, by cell and column.
        scale_here: a text that says how data, epochs or other settings differ from the paper's; empty if they do not
            differ.
        replaced: for each cell, the settings that the profile changed and that the notes below the table must mention.
        one_run: groups of cells that need the same run at this profile.
        one_condition: groups of cells whose runs have the same settings at this profile, except for settings without
            effect.
        seeds: the number of requested seeds and the number of declared seeds; None if all declared seeds were
            requested.
        origin: a sentence that says where our numbers come from, if they do not come from the runs in HARNESS_HOME.
        changed: the cells with at least one run that was executed by an earlier version of its code.
        agreements: how similar our order of the rows is to the paper's, for each metric.
        claims: how many of the papers' claims about this table alone hold, how many fail, and how many are undecided.
        tuned_on: the tables by whose results the profile's settings were chosen; None if the profile does not say.

    """

    layout: Layout
    profile: str
    stand_in: bool
    numbers: dict[tuple[str, str], CellNumber]
    untrained: dict[str, CellNumber]
    cells: tuple[str, ...]
    imported: tuple[str, ...]
    used: Mapping[tuple[str, str], Any] = field(default_factory=dict)
    scale_here: str = ""
    replaced: Mapping[str, tuple[Replaced, ...]] = field(default_factory=dict)
    one_run: Sequence[tuple[str, ...]] = ()
    one_condition: Sequence[tuple[str, ...]] = ()
    seeds: tuple[int, int] | None = None
    origin: str = ""
    changed: tuple[str, ...] = ()
    agreements: tuple[Agreement, ...] = ()
    claims: tuple[int, int, int] = (0, 0, 0)
    tuned_on: tuple[str, ...] | None = None

    @property
    def used_for_tuning(self) -> bool:
        """Return whether the profile was tuned on this table, so that agreement with the paper says less."""
        return self.layout.table in (self.tuned_on or ())

    @property
    def caption(self) -> str:
        """Return the paper's caption, followed by a text that says how our data and training differ from it."""
        return f"{self.layout.caption}; here {self.scale_here}" if self.scale_here else self.layout.caption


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
    from harness.reporting.tables.equivalence import verdict  # noqa: PLC0415  # scipy takes a second to import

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
