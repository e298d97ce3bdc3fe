"""Find the settings that a profile has changed and that a reader of a table must know."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from harness.config.expansion.cell import EDITED, Cell, ReplacedSetting
from harness.config.expansion.descriptions import describe_training
from harness.config.experiment.labels import title_dataset
from harness.core.text import shorten_hashes


def find_notable_replacements(cells: Iterable[Cell]) -> dict[str, tuple[ReplacedSetting, ...]]:
    """Return the notable changes by cell id, treating the cells of each custom method as a separate group.

    Otherwise a custom method's recipe would add notes to the paper's rows. A separate note describes its scaling.
    """
    groups = defaultdict[str, list[Cell]](list)
    for cell in cells:
        custom = cell.declared.custom
        groups[custom.row if custom and cell.declared.method else ""].append(cell)
    notable: dict[str, tuple[ReplacedSetting, ...]] = {}
    for group in groups.values():
        notable |= _find_notable_in_group(group)
    return notable


def _find_notable_in_group(cells: Sequence[Cell]) -> dict[str, tuple[ReplacedSetting, ...]]:
    """Return for each cell the changed settings that a reader of the table must know.

    A profile may replace each value of the paper, such as 4096 units by 256 and tau 0.996 by 0.95. The table needs no
    note about this if its rows still differ as in the paper. A changed setting of a cell is returned in three cases:

    - Another cell has the same value here, but a different value in the paper.
    - The profile changes the setting only for certain cells.
    - Most cells with the same value in the paper have a different value here.
    """
    by_setting = defaultdict[str, dict[str, ReplacedSetting]](dict)
    kinds = defaultdict[str, set[str]](set)  # other kinds of evaluation may lack a setting
    for cell in cells:
        for change in cell.deviations.from_paper:
            by_setting[change.setting][cell.id] = change
            kinds[change.setting].add(cell.evaluation.kind)

    notable = defaultdict[str, tuple[ReplacedSetting, ...]](tuple)
    for setting, changes in by_setting.items():
        compared = list(changes.values())
        for cell in cells:
            if cell.id not in changes and cell.evaluation.kind in kinds[setting]:
                value = cell.settings.get(setting)
                compared.append(ReplacedSetting(setting, value, value))
        pairs = Counter((repr(change.paper), repr(change.here), change.tuned) for change in compared)
        for cell_id, change in changes.items():
            if change.paper != change.here and _is_notable(change, pairs):
                notable[cell_id] += (change,)
    return dict(notable)


def _is_notable(replaced: ReplacedSetting, pairs: Mapping[tuple[str, str, bool], int]) -> bool:
    """Decide whether a change needs a note. `pairs` counts the cells per (paper's value, our value, tuned)."""
    if replaced.tuned:
        return True
    usual = []
    for (paper, here, tuned), count in pairs.items():
        if here == repr(replaced.here) and paper != repr(replaced.paper):
            return True
        if paper == repr(replaced.paper) and not tuned:
            usual.append((count, here))
    _, most_common = max(usual)
    return most_common != repr(replaced.here)


def describe_evaluation_scale(cells: Sequence[Cell]) -> str:
    """Describe how the evaluations differ from the paper's, if at all, for tables without scaled-down pretraining."""
    replaced = _list_replaced(cells)
    names = [change.here for change in replaced if change.setting == "evaluate.data.dataset"]
    datasets = list(dict.fromkeys(title_dataset(str(name)) for name in names))
    if len(datasets) > 1:
        return f"evaluated on {datasets[0]} and {len(datasets) - 1} more"
    if datasets:
        return f"evaluated on {datasets[0]}"
    return "evaluated with other settings than in the paper" if replaced else ""


def describe_scale(cells: Sequence[Cell], *, names_evaluation: bool = True) -> str:
    """Describe the data and epochs with which the runs of a table are trained; return "" if all is as in the paper.

    If data and epochs are the same as in the paper, describe all settings that differ from the paper's.
    """
    pretrainings = [cell.pretraining for cell in cells if cell.pretraining and not cell.at_paper_scale]
    if not pretrainings:
        return ""
    changed = defaultdict[str, set[str]](set)
    for replaced in _list_replaced(cells):
        changed[replaced.setting].add(shorten_hashes(replaced.here))
    details = [f"{setting} {' and '.join(sorted(here))}" for setting, here in changed.items()]
    training = describe_training(pretrainings, cells if names_evaluation else ())
    if changed.keys() & {"data.dataset", "schedule.epochs"}:
        return training
    is_edited = {EDITED} in changed.values()  # the edit may have changed the data or the epochs
    return ", ".join([training, *details] if is_edited else details)


def _list_replaced(cells: Sequence[Cell]) -> list[ReplacedSetting]:
    return [change for cell in cells for change in cell.deviations.from_paper]
