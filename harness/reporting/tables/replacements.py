"""Find the settings that a profile has changed and that a reader of a table must know."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from harness.config.custom_rows import CustomCell
from harness.config.expanded_table import CellReplicate, ReplacedSetting, describe_training


def notable_replacements_by_method(
    replicates: Iterable[CellReplicate], custom_cells: Mapping[str, CustomCell]
) -> dict[str, tuple[ReplacedSetting, ...]]:
    """Return the notable changes, for which the cells of a custom method are compared only with each other.

    Otherwise a method's recipe would put marks on the paper's rows; the notes say what the profile has made of it.
    """
    groups: defaultdict[str, list[CellReplicate]] = defaultdict(list)
    for replicate in replicates:
        own = custom_cells.get(replicate.cell)
        groups[own.row if own and own.method else ""].append(replicate)
    return {cell: changed for group in groups.values() for cell, changed in notable_replacements(group).items()}


def notable_replacements(replicates: Iterable[CellReplicate]) -> dict[str, tuple[ReplacedSetting, ...]]:
    """Return for each cell the changed settings that a reader of the table must know.

    A profile may replace each value of the paper, such as 4096 units by 256 and tau 0.996 by 0.95. The table needs no
    note about this if its rows still differ as in the paper. A changed setting of a cell is returned in three cases:

    - Another cell has the same value here, but a different value in the paper.
    - The profile changes the setting only for certain cells.
    - Most cells with the same value in the paper have a different value here.
    """
    cells = {replicate.cell: replicate for replicate in replicates}
    replaced = {
        cell: {override.setting: override for override in replicate.replaced} for cell, replicate in cells.items()
    }
    if not any(replaced.values()):
        return {}
    settings = {cell: replicate.settings for cell, replicate in cells.items()}
    notable: defaultdict[str, list[ReplacedSetting]] = defaultdict(list)
    for setting in dict.fromkeys(setting for cell_overrides in replaced.values() for setting in cell_overrides):
        changed = {
            cells[cell].evaluation.kind for cell, cell_overrides in replaced.items() if setting in cell_overrides
        }
        here = {
            cell: replaced[cell].get(setting) or _unchanged_setting(setting, settings[cell])
            for cell, replicate in cells.items()
            if replicate.evaluation.kind in changed  # other kinds of evaluation may lack the setting
        }
        value_pairs = {(repr(override.paper), repr(override.here)) for override in here.values()}
        untuned = Counter(
            (repr(override.paper), repr(override.here)) for override in here.values() if not override.tuned
        )
        for cell, override in here.items():
            merged = len({paper for paper, value_here in value_pairs if value_here == repr(override.here)}) > 1
            if override.paper != override.here and (
                merged or override.tuned or repr(override.here) != _most_common_value(untuned, override)
            ):
                notable[cell].append(override)
    return {cell: tuple(overrides) for cell, overrides in notable.items()}


def _most_common_value(value_pairs: Mapping[tuple[str, str], int], replaced: ReplacedSetting) -> str:
    """Return the value that most cells have here if they have the value `replaced.paper` in the paper."""
    return max(
        (count, value_here) for (paper, value_here), count in value_pairs.items() if paper == repr(replaced.paper)
    )[1]


def _unchanged_setting(setting: str, settings: Mapping[str, Any]) -> ReplacedSetting:
    """Return a setting that the profile did not change; its value is None if the cell does not have the setting."""
    value = settings.get(setting)
    return ReplacedSetting(setting, value, value)


def group_equal_cells(identities: Mapping[str, tuple[Any, ...]]) -> list[tuple[str, ...]]:
    """Return each group of two or more cells whose tuples in `identities` are equal and not empty."""
    groups: defaultdict[tuple[Any, ...], list[str]] = defaultdict(list)
    for cell, identity in identities.items():
        groups[identity].append(cell)
    return [tuple(cells) for identity, cells in groups.items() if identity and len(cells) > 1]


def describe_evaluation_scale(replicates: Sequence[CellReplicate]) -> str:
    """Say how evaluations differ from the paper's, where no pretraining tells the scale; return "" if they do not."""
    replaced = [setting for replicate in replicates for setting in replicate.replaced]
    datasets = list(dict.fromkeys(str(one.here) for one in replaced if one.setting == "evaluate.data.dataset"))
    if datasets:
        return f"evaluated on {datasets[0]}" + (f" and {len(datasets) - 1} more" if datasets[1:] else "")
    return "evaluated with other settings than in the paper" if replaced else ""


def describe_scale(replicates: Sequence[CellReplicate]) -> str:
    """Describe the data and epochs with which the runs of a table are trained; return "" if all is as in the paper.

    If data and epochs are the same as in the paper, describe all settings that differ from the paper's.
    """
    pretrainings = [
        replicate.pretraining for replicate in replicates if replicate.pretraining and not replicate.at_paper_scale
    ]
    if not pretrainings:
        return ""
    changed = defaultdict[str, set[str]](set)
    for replaced in (setting for replicate in replicates for setting in replicate.replaced):
        changed[replaced.setting].add(str(replaced.here))
    if not changed.keys() & {"data.dataset", "schedule.epochs"}:
        return ", ".join(f"{setting} {' and '.join(sorted(here))}" for setting, here in changed.items())
    return describe_training(pretrainings, replicates)
