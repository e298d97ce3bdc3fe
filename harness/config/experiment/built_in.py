"""Read the papers' tables from experiments/tables."""

import re
from pathlib import Path

from harness.config.experiment.checks import check_experiment
from harness.config.experiment.definition import (
    Experiment,
)
from harness.config.experiment.file_keys import merge_keys
from harness.config.find_files import (
    folder_for_kind,
    read_experiment_file,
)
from harness.config.place import list_places


def read_table(table_id: str, where: str | None = None) -> Experiment:
    """Read a built-in table from experiments/tables. `where` is the origin of the name, for error messages.

    >>> table = read_table("5b")
    >>> table.name, table.origin.kind, table.recipe
    ('table5b', 'built-in', 'byol_r50_300ep')
    """
    document = read_experiment_file("tables", f"table{table_id}", where)
    experiment = merge_keys(Experiment(name=f"table{table_id}"), document.data, list_places(document))
    check_experiment(experiment)
    if experiment.table != table_id:
        raise document.error("table", f"must be {table_id} in this file, not '{experiment.table}'")
    return experiment.with_origin(kind="built-in", new_options=())


def read_papers_table(table_id: str) -> Experiment:
    """Return a table of the papers. Tables of settings or dataset sizes have no runs."""
    if table_id in table_ids():
        return read_table(table_id)
    return Experiment(name=f"table{table_id}", table=table_id).with_origin(kind="built-in")


def find_base(experiment: Experiment) -> Experiment | None:
    """Return the built-in table whose cells, recipe and evaluation an experiment keeps, or None."""
    if not experiment.table:
        return None
    if experiment.is_packaged:
        return read_papers_table(experiment.table)
    base = read_table(experiment.table, experiment.where("table"))
    has_its_cells = experiment.cells[: len(base.cells)] == base.cells
    if has_its_cells and experiment.recipe == base.recipe and experiment.evaluations == base.evaluations:
        return base
    return None


def table_ids() -> list[str]:
    """Return the ids of all declared tables in the paper's order, such as `5b` for table5b.yaml."""
    return list_table_files(folder_for_kind("tables"))


def list_table_files(folder: Path) -> list[str]:
    """Return the id of each file table<ID>.yaml in a folder, in the paper's order."""
    return sorted((path.stem.removeprefix("table") for path in folder.glob("table*.yaml")), key=_table_sort_key)


def _table_sort_key(table_id: str) -> tuple[bool, list[tuple[int, str]]]:
    """Return a sort key that puts 5b before 14a, and tables that do not start with a number last."""
    parts = [(int(part), "") if part.isdigit() else (0, part) for part in re.findall(r"\d+|\D+", table_id)]
    return not table_id[:1].isdigit(), parts
