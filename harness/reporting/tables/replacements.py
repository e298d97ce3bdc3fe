"""Find the settings that a profile has changed and that a reader of a table must know."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from harness.config.members import Member, Replaced, training


def telling(members: Iterable[Member]) -> dict[str, tuple[Replaced, ...]]:
    """Return for each cell the changed settings that a reader of the table must know.

    A profile may replace each value of the paper, such as 4096 units by 256 and tau 0.996 by 0.95. The table needs no
    note about this if its rows still differ as in the paper. A changed setting of a cell is returned in three cases:

    - Another cell has the same value here, but a different value in the paper.
    - The profile changes the setting only for certain cells.
    - Most cells with the same value in the paper have a different value here.
    """
    cells = {member.cell: member for member in members}
    replaced = {cell: {one.setting: one for one in member.replaced} for cell, member in cells.items()}
    if not any(replaced.values()):
        return {}
    settings = {cell: member.settings for cell, member in cells.items()}
    found: defaultdict[str, list[Replaced]] = defaultdict(list)
    for setting in dict.fromkeys(setting for own in replaced.values() for setting in own):
        changed = {cells[cell].evaluation.kind for cell, own in replaced.items() if setting in own}
        here = {
            cell: replaced[cell].get(setting) or _kept(setting, settings[cell])
            for cell, member in cells.items()
            if member.evaluation.kind in changed  # other kinds of evaluation may lack the setting
        }
        ways = {(repr(one.paper), repr(one.here)) for one in here.values()}
        untuned = Counter((repr(one.paper), repr(one.here)) for one in here.values() if not one.tuned)
        for cell, one in here.items():
            merged = len({paper for paper, ran in ways if ran == repr(one.here)}) > 1
            if one.paper != one.here and (merged or one.tuned or repr(one.here) != _usual(untuned, one)):
                found[cell].append(one)
    return {cell: tuple(ones) for cell, ones in found.items()}


def _usual(ways: Mapping[tuple[str, str], int], replaced: Replaced) -> str:
    """Return the value that most cells have here if they have the value `replaced.paper` in the paper."""
    return max((count, ran) for (paper, ran), count in ways.items() if paper == repr(replaced.paper))[1]


def _kept(setting: str, settings: Mapping[str, Any]) -> Replaced:
    """Return a setting that the profile did not change; its value is None if the cell does not have the setting."""
    value = settings.get(setting)
    return Replaced(setting, value, value)


def equal_cells(behind: Mapping[str, tuple[Any, ...]]) -> list[tuple[str, ...]]:
    """Return each group of two or more cells whose tuples in `behind` are equal and not empty."""
    groups: defaultdict[tuple[Any, ...], list[str]] = defaultdict(list)
    for cell, one in behind.items():
        groups[one].append(cell)
    return [tuple(cells) for one, cells in groups.items() if one and len(cells) > 1]


def scale_here(members: Sequence[Member]) -> str:
    """Describe the data and epochs with which the runs of a table are trained; return "" if all is as in the paper.

    If data and epochs are the same as in the paper, describe all settings that differ from the paper's.
    """
    trained = [one.pretraining for one in members if one.pretraining and not one.at_paper_scale]
    if not trained:
        return ""
    changed = defaultdict[str, set[str]](set)
    for replaced in (one for member in members for one in member.replaced):
        changed[replaced.setting].add(str(replaced.here))
    if not changed.keys() & {"data.dataset", "schedule.epochs"}:
        return ", ".join(f"{setting} {' and '.join(sorted(here))}" for setting, here in changed.items())
    return training(trained, members)
