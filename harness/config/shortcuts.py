"""Apply the shortcuts of a profile, which give some cells fewer seeds or candidates than the paper's protocol."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import Any

from harness.config.cells import DeclaredCell, SettingChange
from harness.config.experiment import Experiment
from harness.config.yaml_document import YamlDocument


@dataclass(frozen=True, kw_only=True)
class Shortcut:
    """An entry under `shortcuts:` in a profile. Only the first entry that changes a cell applies to this cell.

    Attributes:
        name: what plans and tables call the shortcut; entries with the same name count as one shortcut.
        cells: the ids of cells in these tables, with wildcards as in a shell.
        seeds: the largest number of seeds, unless the user requests a number.
        evaluate: new values for settings of the evaluation, by dotted key.

    """

    name: str
    tables: tuple[str, ...]
    cells: tuple[str, ...] = ("*",)
    seeds: int | None = None
    evaluate: dict[str, Any] = field(default_factory=dict)


def check_shortcuts(shortcuts: Sequence[Shortcut], document: YamlDocument) -> None:
    """Raise ConfigError if a shortcut leaves no seed."""
    for number, shortcut in enumerate(shortcuts):
        if shortcut.seeds is not None and shortcut.seeds < 1:
            raise document.error(f"shortcuts[{number}].seeds", f"must be at least 1, not {shortcut.seeds}")


def apply_shortcuts(
    cell: DeclaredCell,
    row: str,
    experiment: Experiment,
    shortcuts: Sequence[Shortcut],
    document: YamlDocument,
    seeds_requested: bool,
) -> DeclaredCell:
    """Return the cell with the first shortcut for the paper's cell `row`; `document` is the profile that has them."""
    for number, shortcut in enumerate(shortcuts):
        if experiment.table not in shortcut.tables or not any(fnmatchcase(row, name) for name in shortcut.cells):
            continue
        changes = {
            key: SettingChange(value, document.where(f"shortcuts[{number}].evaluate.{key}"))
            for key, value in shortcut.evaluate.items()
            if key not in cell.evaluation_changes or cell.evaluation_changes[key].origin != "experiment"
        }
        saves_seeds = (
            shortcut.seeds is not None
            and not seeds_requested
            and shortcut.seeds < (cell.seeds or len(experiment.seeds))
        )
        if changes or saves_seeds:
            return replace(
                cell,
                evaluation_changes=cell.evaluation_changes | changes,
                seeds=shortcut.seeds if saves_seeds else cell.seeds,
                shortcut=shortcut.name,
            )
    return cell
