"""Find the run that an address names: the beginning of a run key, or a cell such as `table5b:byol:1`."""

from __future__ import annotations

from dataclasses import replace

from harness.config.cells import BEST_CELL
from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import find_experiment, saved_names, table_ids
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.core.text import print_notice
from harness.launch.site import read_site
from harness.reporting.layouts.table_yaml import table_layout_ids
from harness.reporting.winners import find_winners, read_scores
from harness.tracking.inputs import InputCheck
from harness.tracking.results import Results, read_results
from harness.tracking.runs_folder import RunsFolder


def address_with_seed(address: str, seed: int | None) -> str:
    """Add a seed to the address of a cell."""
    if seed is None:
        return address
    if ":" not in address:
        raise ConfigError(f"seed {seed}: {address} is not a cell, such as table5b:byol; leave out the seed")
    if address.count(":") > 1:
        raise ConfigError(f"seed {seed}: {address} already names a seed; give only one of them")
    return f"{address}:{seed}"


def resolve_cell(address: str, profile: str) -> ExpandedTable:
    """Return the runs of a table cell, for all seeds (address `table5b:byol`) or for one seed (`table5b:byol:1`)."""
    table, *rest = address.split(":")
    name, known_names = (
        table.removeprefix("table"),
        [*table_ids(), *(one.removeprefix("table") for one in saved_names())],
    )
    if len(rest) not in (1, 2) or not all(rest):
        raise ConfigError(f"'{address}': name a run by its key, or by table and cell, such as table5b:byol")
    if name not in (*known_names, *table_layout_ids()):
        raise ConfigError(unknown_name_message(name, known_names, "table"))
    if name not in known_names:
        raise ConfigError(f"no runs are declared for table {name}; its numbers come from the paper or from datasets")
    cell = rest[0]
    if cell == BEST_CELL or find_experiment(name).varied:
        whole = expand_table(name, profile)
        if cell not in whole.cells and cell in (BEST_CELL, *(one.row for one in whole.declared.values())):
            cell = find_best_cell(whole, cell, read_results(read_site().runs, (), warn=print_notice))
    if len(rest) == 1:
        return expand_table(name, profile, None, cell)
    if not rest[1].isdigit():
        raise ConfigError(f"'{address}': the seed must be a number, such as table5b:byol:1")
    seed = int(rest[1])
    expansion = expand_table(name, profile, None, cell, also=(seed,))
    replicates = tuple(replicate for replicate in expansion.replicates if replicate.seed == seed)
    if not replicates:
        known = ", ".join(str(replicate.seed) for replicate in expansion.replicates)
        raise ConfigError(f"'{address}': the seeds of this cell are {known}")
    return replace(expansion, replicates=replicates)


def find_best_cell(expansion: ExpandedTable, among: str, results: Results) -> str:
    """Return the cell with the best validation score, `among` those of a row, or of all if that is `best`."""
    winners = find_winners(expansion, read_scores(expansion, results))
    if among not in winners:
        problem = f"{expansion.name}:{among} is not known until all its cells have a score on the validation split"
        raise ConfigError(problem, f"`harness run {expansion.name} --profile {expansion.profile}` executes them")
    return winners[among]


def resolve_run_key(address: str, profile: str, runs: RunsFolder) -> str:
    """Return the full key of a run, given the beginning of the key or a table cell such as `table5b:byol`.

    If the user named a cell, return the key of the encoder that the cell evaluates. If the user named a cell without a
    seed, use the first seed.
    """
    if ":" in address:
        return resolve_cell(address, profile).replicates[0].encoder_key
    matches = [key for key in runs.keys() if key.startswith(address)]  # noqa: SIM118  # Runs is not a mapping
    if address in matches:
        return address
    if len(matches) == 1:
        return matches[0]
    if not matches:
        if (runs.path / address).is_dir():
            runs.read(address)  # `read` raises an error if the record belongs to another user
        raise ConfigError(
            f"there is no run {address} in {runs.path}; `harness status tables` lists the cells, such as table5b:byol"
        )
    raise ConfigError(
        f"{address} matches the keys of {len(matches)} runs, {', '.join(matches[:4])}; give more characters"
    )


def suggest_missing_run(address: str, profile: str) -> str:
    """Say which command executes the run of a cell, or shows the progress of a run that was named by its key."""
    if ":" not in address:
        return "`harness status` shows its progress"
    table, cell, *seed = address.split(":")
    # the seeds of a sweep need not begin at 0
    count = int(seed[0]) + 1 - resolve_cell(f"{table}:{cell}", profile).seeds[0] if seed else 0
    seeds = f" --seeds {count}" if count > 0 else ""
    return f"`harness run {table} --cell {cell}{seeds} --profile {profile}` executes its runs"


def is_run_outdated(key: str, runs: RunsFolder) -> bool:
    """Return whether a run has finished, and something that it was made from has changed since."""
    record = runs.read(key)
    return record is not None and InputCheck(runs.read, runs.datasets).is_outdated(record)


def warn_if_outdated(key: str, runs: RunsFolder) -> None:
    """Tell a user who takes the weights or curves of a run that tables leave this run out."""
    if is_run_outdated(key, runs):
        print_notice(f"{key} is outdated, because what it was made from has changed; `harness run` executes it again")
