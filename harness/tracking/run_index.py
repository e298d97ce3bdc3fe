"""Index the run keys that each experiment has used with each profile.

A table finds its runs by key, so after a setting has changed, earlier results can be found only through this index.
The index also provides run names without planning a table. No table depends on it.
"""

import json
from pathlib import Path

from harness.config.expansion.table_spec import TableSpec
from harness.core.files import is_storage_failure, list_folder, read_file, write_json
from harness.core.from_dict import from_dict
from harness.core.text import print_notice
from harness.specs.base import RunSpec
from harness.tracking.records import RunsFolder

INDEX_FOLDER = "index"  # in HARNESS_HOME, with a file PROFILE/EXPERIMENT.json

Index = dict[str, tuple[str, ...]]  # the keys of runs by `cell:seed`


def add_to_index(home: Path, table_spec: TableSpec) -> None:
    """Add the current runs of an experiment to its index."""
    file = index_file(home, table_spec.profile, table_spec.name)
    try:
        index = _read_index_file(file)
        for cell_seed in table_spec.cell_seeds:
            name = f"{cell_seed.cell_id}:{cell_seed.seed}"
            keys = list(index.get(name, ()))
            for key, spec in cell_seed.specs.items():
                if isinstance(spec, RunSpec) and key not in keys:  # an imported encoder belongs to no experiment
                    keys.append(key)
            index[name] = tuple(keys)
        write_json(file, index)
    except OSError as error:
        print_notice(f"cannot write {file} ({error.strerror}); `status` and `clean` will identify these runs by key")


def read_index(home: Path, profile: str, experiment: str) -> Index:
    return _read_index_file(index_file(home, profile, experiment))


def read_all_indexes(home: Path) -> dict[tuple[str, str], Index]:
    """Return the index of every experiment that has been run, by its profile and its name."""
    indexes = {}
    for folder in list_folder(home / INDEX_FOLDER):
        for file in list_folder(folder):
            if file.suffix == ".json":
                indexes[folder.name, file.stem] = _read_index_file(file)
    return indexes


def name_indexed_runs(home: Path) -> dict[str, tuple[str, str]]:
    """Return an address such as `table5b:byol:0` and a profile for each run, by its key."""
    names: dict[str, tuple[str, str]] = {}
    for (profile, experiment), index in read_all_indexes(home).items():
        for cell_and_seed, keys in index.items():
            for key in keys:
                names.setdefault(key, (f"{experiment}:{cell_and_seed}", profile))
    return names


def list_profiles_with_runs(home: Path, store: RunsFolder, experiment: str, besides: str) -> list[str]:
    """Return the other profiles with which at least one run of an experiment has started."""
    profiles = []
    for folder in list_folder(home / INDEX_FOLDER):
        if folder.name != besides and folder.is_dir():
            keys = list_keys(read_index(home, folder.name, experiment))
            if any(store.read_all([key]) for key in keys):
                profiles.append(folder.name)
    return profiles


def list_keys(index: Index) -> set[str]:
    return set().union(*index.values())


def list_seeds(index: Index) -> set[int]:
    seeds = [name.rpartition(":")[2] for name in index]
    return {int(seed) for seed in seeds if seed.isdecimal()}


def index_file(home: Path, profile: str, experiment: str) -> Path:
    return home / INDEX_FOLDER / profile / f"{experiment}.json"


def _read_index_file(file: Path) -> Index:
    try:
        return from_dict(Index, json.loads(read_file(file)))
    except FileNotFoundError:
        return {}
    except (OSError, RecursionError, ValueError) as error:
        if is_storage_failure(error):
            raise
        print_notice(f"{file} cannot be read; delete it (no result depends on it)")
        return {}
