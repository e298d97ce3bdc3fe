"""Define a table with all its numbers, from which every format is rendered."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal

from harness.config.members import Replaced
from harness.reporting.layouts.table_layout import Layout, Leaf, Row, cells_of
from harness.reporting.tables.aggregate import CellNumber

if TYPE_CHECKING:  # importing agreement.py would load numpy, which takes long
    from harness.reporting.tables.agreement import Agreement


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


Side = Literal["ours", "paper"]


def heading(table: Table, leaf: Leaf, side: Side) -> tuple[str, ...]:
    """Return the headings of a column from top to bottom; the last one says whose numbers the column shows."""
    return (*leaf.headings, side) if table.layout.shows_paper else leaf.headings


def rows_of(table: Table) -> list[Row]:
    return [row for row in table.layout.rows if any(cell in table.cells for cell in cells_of(row).values())]


def sides(table: Table, leaf: Leaf) -> tuple[Side, ...]:
    """Return whose numbers a column shows: ours and the paper's, or only the paper's if the column has none of ours."""
    cells = [cells_of(row).get(leaf.group, "") for row in rows_of(table)]
    found = [table.numbers[cell, leaf.metric] for cell in cells if (cell, leaf.metric) in table.numbers]
    if not found:
        return ()
    if not (table.layout.has_paper or any(number.paper for number in found)):
        return ("ours",)
    return ("paper",) if all(number.status == "quoted" for number in found) else ("ours", "paper")
