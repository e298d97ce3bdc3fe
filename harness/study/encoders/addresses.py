"""Find the cell and the run key that an address such as `table5b:byol:1` names."""

from dataclasses import replace

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import table_ids
from harness.config.experiment.cells import BEST_CELL
from harness.config.experiment.definition import FINAL_SUFFIX, Experiment, name_owner
from harness.config.experiment.naming import complete_name
from harness.config.experiment.options import use_default_seeds
from harness.config.experiment.reading import saved_names
from harness.config.find_files import ACCEPTANCE_FILES
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.planning.site import read_site
from harness.reporting.layouts.table_layout import table_layout_ids
from harness.reporting.requested import count_available_seeds
from harness.reporting.winners import (
    find_winners,
    list_competing_cells,
    list_rival_rows,
    read_scores,
    require_validation_scores,
)
from harness.study.encoders.references import RunAddress
from harness.study.search import recall_experiment
from harness.tracking.records import RunsFolder
from harness.tracking.results import Results


def resolve_run_key(address: RunAddress, profile: str, store: RunsFolder) -> str:
    """Return the full key of a run. For a cell, this is the key of the encoder that it evaluates."""
    if address.experiment:
        return resolve_cell(address, profile).cell_seeds[0].encoder_key
    return complete_key(address.key, store)


def complete_key(prefix: str, store: RunsFolder) -> str:
    """Return the key of the only stored run that begins with these characters."""
    matches = [key for key in store.keys() if key.startswith(prefix)]  # noqa: SIM118  # not a mapping
    if prefix in matches:
        return prefix
    if len(matches) == 1:
        return matches[0]
    if matches:
        problem = f"{prefix} matches the keys of {len(matches)} runs, {', '.join(matches[:4])}"
        raise ConfigError(problem, "give more characters")
    if (store.path / prefix).is_dir():
        store.read(prefix)  # raises a better error if the record belongs to another user
    remedy = "`harness status all` lists the cells, such as table5b:byol"
    raise ConfigError(f"there is no run {prefix} in {store.path}", remedy)


def resolve_cell(address: RunAddress, profile: str) -> TableSpec:
    """Return a table with only the addressed cell: with all its seeds, or with the seed that the address names."""
    experiment = _find_experiment(address.experiment, profile)
    results = Results(read_site().store)
    cell_id = address.cell_id or _find_only_encoder(expand_experiment(experiment, profile))
    if cell_id == BEST_CELL or experiment.varied:
        whole_table = expand_experiment(use_default_seeds(experiment, profile), profile)
        cell_id = _resolve_alias(whole_table, cell_id, results)

    if address.seed is None:
        table_spec = expand_experiment(experiment, profile, cell_id=cell_id)
        # `--seeds` may have run more seeds of a table of the papers than its file declares
        count = count_available_seeds(table_spec, results) if experiment.is_packaged else 0
        if count > len(table_spec.seeds):
            return expand_experiment(experiment.with_seed_count(count), profile, cell_id=cell_id)
        return table_spec

    table_spec = expand_experiment(experiment, profile, cell_id=cell_id, also=(address.seed,))
    of_seed = table_spec.with_seeds(lambda cell_seed: cell_seed.seed == address.seed)
    if not of_seed.cells:
        known = ", ".join(str(cell_seed.seed) for cell_seed in table_spec.cell_seeds)
        raise ConfigError(f"'{address}': the seeds of this cell are {known}")
    return of_seed


def _find_experiment(name: str, profile: str) -> Experiment:
    if complete_name(name):
        return recall_experiment(name, profile)
    if name in ACCEPTANCE_FILES:
        raise ConfigError(f"{name} has not been run here", f"start it with `make {name}`")
    table_id = name.removeprefix("table")
    if table_id not in table_layout_ids():
        known = table_ids() + [saved.removeprefix("table") for saved in saved_names()]
        raise ConfigError(unknown_name_message(table_id, known, "table"))
    if table_id not in table_ids():
        problem = f"no runs are declared for table {table_id}"
        raise ConfigError(problem, "its numbers come from the paper or from datasets")
    return recall_experiment(table_id, profile)


def _find_only_encoder(table_spec: TableSpec) -> str:
    """Return the first cell of the only encoder that a table trains or, if it trains none, evaluates."""
    cells = table_spec.trained_cells or [cell for cell in table_spec.cells if not cell.is_untrained_baseline]
    cell_by_encoder: dict[str, str] = {}
    for cell in cells:  # cells that differ only in the evaluation share their encoder
        cell_by_encoder.setdefault(cell.seeds[0].encoder_key, cell.id)
    first, *others = cell_by_encoder.values()
    if others:
        name = table_spec.name
        _refuse_several_methods(table_spec, name)
        remedy = f"name {name}:{BEST_CELL}, or a cell such as {name}:{first}"
        raise ConfigError(f"the sweep {name} has {1 + len(others)} encoders", remedy)
    return first


def _resolve_alias(table_spec: TableSpec, cell_id: str, results: Results) -> str:
    """Return the best cell for `best` or for the id of a swept row, and any other id unchanged."""
    if cell_id == BEST_CELL:
        _refuse_several_methods(table_spec, f"{table_spec.name}:{BEST_CELL}")
    aliases = {BEST_CELL, *(cell.row for cell in table_spec.all_cells)}.difference(table_spec.cell_ids)
    return find_best_cell(table_spec, cell_id, results) if cell_id in aliases else cell_id


def _refuse_several_methods(table_spec: TableSpec, address: str) -> None:
    """Raise ConfigError if the user must name a method, because a baseline might have the best score."""
    if rows := list_rival_rows(table_spec):
        choices = ", ".join(f"{table_spec.name}:{row}" for row in rows)
        raise ConfigError(f"{address} is ambiguous, because it covers several methods", f"name one of {choices}")


def find_best_cell(table_spec: TableSpec, among: str, results: Results) -> str:
    """Return the cell with the best validation score in the row `among`, or in all rows if `among` is `best`."""
    competing = list_competing_cells(table_spec).get(among, ())
    require_validation_scores(table_spec, competing, "the best cell", "name a cell")
    winners = find_winners(table_spec, read_scores(table_spec, results))
    if among not in winners:
        problem = f"{table_spec.name}:{among} is not known until all its cells have a score on the validation split"
        raise ConfigError(problem, f"`harness run {table_spec.name} --profile {table_spec.profile}` runs them")
    return winners[among].id


def suggest_missing_run(address: RunAddress, profile: str) -> str:
    """Suggest the command that trains the run of an address or, for a run key, that shows the run's progress."""
    if not address.cell_id:
        return "`harness status` shows its progress"
    declared = resolve_cell(replace(address, seed=None), profile)
    if declared.search and address.seed not in (None, *declared.seeds):
        return f"a search repeats only its best trials with other seeds, in {declared.name}{FINAL_SUFFIX}"
    if Results(read_site().store).seed_state(declared.cell_seeds[0]) == "stopped":
        return f"it was stopped early; `harness search {declared.name} --no-stop-early --replace` finishes all trials"
    seeds_option = ""
    if address.seed is not None:
        count = address.seed + 1 - declared.seeds[0]  # the seeds of a sweep need not begin at 0
        if count > len(declared.seeds) and not declared.experiment.is_packaged:
            return f"`harness run {name_owner(address.experiment)} --seeds {count} --replace` adds this seed"
        if count > 0 and declared.experiment.is_packaged:
            seeds_option = f" --seeds {count}"
    return (
        f"`harness run {address.experiment} --cell {address.cell_id}{seeds_option} --profile {profile}` runs this cell"
    )
