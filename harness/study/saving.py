"""Save experiments with copies of their files, so that no later command or edit takes a result out of a table."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from harness.config.backbone_settings import ENCODER, IMPORT_PREFIX
from harness.config.encoder_descriptions import read_description
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import (
    ENCODER_KEYS,
    EXPERIMENT_FILE,
    STATISTICS_KEYS,
    Experiment,
    find_experiment,
    format_yaml,
    is_method_file,
    numbered_names,
    read_experiment,
    read_saved,
    saved_names,
)
from harness.config.experiment_files import (
    FILE_KEYS,
    experiment_file_names,
    map_files,
    map_values,
    profile_names,
    read_experiment_file,
)
from harness.config.grid import list_combinations
from harness.config.method_file import read_method_settings
from harness.config.site_settings import experiments_folder
from harness.core.atomic_write import write_user_file
from harness.core.custom_code import read_code
from harness.core.errors import ConfigError
from harness.core.from_dict import from_dict
from harness.core.lease import hold_lease
from harness.core.notice import print_notice
from harness.core.paths import display_path
from harness.core.redaction import escape_controls, mask_secrets
from harness.core.wording import join_words
from harness.data.storage.dataset_names import CUSTOM_NAME_PATTERN
from harness.planning.site import check_tables_writable
from harness.specs.datasets import DATASETS, DatasetFacts
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.tracking.inputs import find_usual_splits
from harness.tracking.local_store import open_tracking_store
from harness.tracking.results import read_results
from harness.tracking.results_file import ResultsFile

REPORT_FOLDER = "report"  # takes the place of the profile if the runs are the same at every profile
_COPY = re.compile(r"files/[0-9a-f]{16}/[^/\0]{1,200}\.(py|ya?ml)")
_NAMED_FILE = re.compile(r"(.+\.(?:ya?ml|py))(\.[^.]*)?")  # the name of any part may follow that of a file of views
_REMEDY = "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"


def experiment_folder(experiment: Experiment, variant: str) -> Path:
    """Return the folder that a custom experiment has for a profile, which may have an ending such as `-from-FILE`."""
    ignores_profile = experiment.values == "recipe" and variant in profile_names()
    return experiments_folder() / experiment.name / (REPORT_FOLDER if ignores_profile else variant)


def list_started(profile: str) -> list[Experiment]:
    """Return the saved experiments that have been started at a profile."""
    return [one for one in map(find_experiment, saved_names()) if experiment_folder(one, profile).is_dir()]


def _copy_files(data: Any, copies: dict[str, bytes], root: str = "", inside: Sequence[Path] = ()) -> Any:
    """Return data that names copies of its files, and add these to `copies`; `root` leads to the experiment's folder.

    The path of a copy has the hash of its content, so two experiments are equal only if their files are.
    """

    def copy(path: Path) -> str:
        if path in inside:
            raise ConfigError(f"{display_path(path)}: would extend itself")
        if path.suffix == ".py":
            content = read_code(path, display_path(path))
        else:
            located = read_experiment_file("recipes", str(path)).data
            content = format_yaml(_copy_files(located, copies, "../../", [*inside, path])).encode()
        return root + _add_copy(path.name, content, copies)

    return map_files(data, copy)


def _add_copy(name: str, content: bytes, copies: dict[str, bytes]) -> str:
    copies[path := f"files/{hashlib.sha256(content).hexdigest()[:16]}/{name}"] = content
    return path


def match_saved(asked: Experiment) -> tuple[Experiment, str]:
    """Return an experiment as it will be saved, and whether it starts, extends or continues one; write nothing.

    The candidates have the requested name, or this name and a number. One is extended only if it keeps all its results.
    Raises ConfigError if the user has typed a name that another experiment has.
    """
    *names, unused = numbered_names(asked.name)
    is_typed, extended, refusal = asked.where("name") == "--name", None, ""
    for saved in (find_experiment(name) for name in names if name == asked.name or not is_typed):
        merged = _inherit(asked, saved)
        looks = {key: getattr(saved, key) for key in ("labels", "caption", *STATISTICS_KEYS)}
        if differences := _list_conflicts(saved, merged):
            refusal = refusal or f"'{saved.name}' differs in {join_words(differences)}"
        elif _copy_files(replace(merged, **looks).to_dict(), {}) == _copy_files(saved.to_dict(), {}):
            return merged, f"this continues the experiment '{saved.name}'"
        else:
            extended = merged
    if extended:
        return extended, f"this extends the experiment '{extended.name}'"
    if refusal and is_typed:
        file = display_path(experiments_folder() / asked.name / EXPERIMENT_FILE)
        raise ConfigError(f"--name: the experiment {refusal} ({file})", "choose another name")
    reason = f", because {refusal} and stays as it is" if unused != asked.name else ""
    return replace(
        _inherit(asked, asked), name=unused, best_of=None, tuning=None
    ), f"this starts the new experiment '{unused}'{reason}"


def _inherit(asked: Experiment, saved: Experiment) -> Experiment:
    """Return an experiment with what a command need not repeat: further seeds and trials, and labels."""
    search = asked.search
    if search and saved.search:
        trials = max(search.trials, saved.search.trials)
        search = replace(search, trials=trials, seeds=max(search.seeds, saved.search.seeds))
    kept = asked if "" in asked.origins and not asked.table else saved  # a file says all its labels itself
    return replace(
        asked,
        name=saved.name,
        seeds=saved.seeds if set(saved.seeds) >= set(asked.seeds) and saved.seeds[0] == asked.seeds[0] else asked.seeds,
        search=search,
        labels={name: text for name, text in (kept.labels | asked.labels).items() if text},
        **{key: getattr(kept, key) for key in ("test", "caption", *STATISTICS_KEYS) if key not in asked.origins},
    )


def _list_conflicts(saved: Experiment, asked: Experiment) -> list[str]:
    """Return the keys by which `asked` would change or remove a result of `saved`; none if it only adds results."""

    def describe(experiment: Experiment) -> dict[str, Any]:
        data = asdict(replace(experiment, origins={}, seed_count=None, methods=experiment.trained_methods, paired={}))
        return dict(_copy_files(data | {"grid": list_combinations(experiment)}, {}))

    before, after = describe(saved), describe(asked)
    if before["search"] and after["search"]:
        before["search"] |= {name: after["search"][name] for name in ("trials", "seeds")}
    growing, texts = (
        ("seeds", "cells", "methods", "encoders", "grid"),
        ("labels", "caption", "notes", "published", "source", "question", "test", *STATISTICS_KEYS),
    )
    return [
        key
        for key in before
        if key not in texts
        and (any(one not in after[key] for one in before[key]) if key in growing else before[key] != after[key])
    ]


def save_experiment(experiment: Experiment, profile: str) -> None:
    """Write an experiment to its folder, after the copies of its files, and note that it is started at a profile.

    Raises ConfigError if another command has saved something else under its name since `match_saved`.
    """
    with ExitStack() as stack:
        try:
            stack.enter_context(hold_lease(experiments_folder() / f".{experiment.name}.lease"))
        except OSError as error:
            raise ConfigError(f"{experiments_folder()} cannot be written ({error.strerror})", _REMEDY) from None
        _write_experiment(experiment, profile)


def _write_experiment(experiment: Experiment, profile: str) -> None:
    folder, saved, files = experiments_folder() / experiment.name, read_saved(experiment.name), dict[str, bytes]()
    if saved and not (saved.best_of and saved.best_of == experiment.best_of) and _list_conflicts(saved, experiment):
        raise ConfigError(f"another command has just saved the experiment '{saved.name}'", "repeat this command")
    declaration = format_yaml(_copy_files(experiment.to_dict(), files)).encode()
    for name, content in (files | {EXPERIMENT_FILE: declaration}).items():
        if not (folder / name).is_file() or (folder / name).read_bytes() != content:
            write_user_file(folder / name, content, _REMEDY)
    check_tables_writable(experiment_folder(experiment, profile))


@dataclass(frozen=True)
class Definition:
    """Everything from which the runs of a custom experiment follow, as results files and MLflow keep it.

    Attributes:
        files: the bytes of its files and of the descriptions of its encoders, as Latin-1, by relative path.
        datasets: the properties of its custom datasets.

    """

    files: dict[str, str]
    datasets: dict[str, DatasetFacts]


def pack_definitions(expansions: Iterable[ExpandedTable]) -> dict[str, str]:
    """Return the definitions of those experiments that are saved, as JSON by their names."""
    expanded = {one.name: one for one in expansions}
    return {name: _pack_definition(saved, one) for name, one in expanded.items() if (saved := read_saved(name))}


def _pack_definition(experiment: Experiment, expansion: ExpandedTable) -> str:
    files: dict[str, bytes] = {}

    def copy_description(key: str, reference: str) -> str:
        name = reference.removeprefix(IMPORT_PREFIX)
        if name not in experiment_file_names("imported") or (key == ENCODER and reference in ENCODER_NAMES):
            return reference
        described = read_description(name)
        public = {"title": described.title, "source": {"file": described.source.get("file", "")}}
        return _add_copy(
            f"{name}.yaml", format_yaml(read_experiment_file("imported", name).data | public).encode(), files
        )

    data = map_values(_copy_files(experiment.to_dict(), files), ENCODER_KEYS, copy_description)
    files[EXPERIMENT_FILE] = format_yaml(data).encode()
    datasets = sorted({spec.data.dataset for spec in expansion.runs().values()})
    definition = Definition(
        {name: content.decode("latin-1") for name, content in files.items()},
        {name: DATASETS[name] for name in datasets if DATASETS[name].is_custom},
    )
    return json.dumps(asdict(definition))


def unpack_definition(name: str, text: str, folder: Path) -> Experiment:
    """Write the files of a definition to an empty folder, and return its experiment.

    Anybody may have made the definition, so it can neither write nor name a file elsewhere. Nothing is executed.
    """

    def check_inside(_key: str, text: str) -> str:
        file = _NAMED_FILE.fullmatch(text.removeprefix(IMPORT_PREFIX))
        if file and not (
            (path := os.path.relpath(folder / file[1], folder)) in definition.files and _COPY.fullmatch(path)
        ):
            raise ValueError(f"it names the file {Path(path).name} outside of itself")
        return text

    try:
        definition = from_dict(Definition, json.loads(text))
        for path, content in definition.files.items():
            if path != EXPERIMENT_FILE and not _COPY.fullmatch(path):
                raise ValueError(f"{path} is not the name of a copy")
            write_user_file(file := folder / path, content.encode("latin-1"), "set TMPDIR to a writable folder")
            is_method = is_method_file(path)
            data = read_method_settings(file, path) if is_method else read_experiment_file("tables", str(file)).data
            map_values(data, (*FILE_KEYS, *ENCODER_KEYS, "table"), check_inside)
        if (experiment := read_experiment(folder / EXPERIMENT_FILE)).name != name:
            raise ValueError(f"its experiment has the name {experiment.name}")
        for dataset, facts in definition.datasets.items():
            if not CUSTOM_NAME_PATTERN.fullmatch(dataset) or facts.train_images < 1:
                raise ValueError(f"{dataset} is no dataset")
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"the definition of '{name}' is damaged ({error})", "export the results again") from None
    DATASETS.update(
        {
            one: facts
            for one, facts in definition.datasets.items()
            if facts.is_custom and DATASETS.get(one, facts).is_custom
        }
    )
    return experiment


class Source:
    """Results from elsewhere, a results file or an MLflow store, with the custom experiments that they define.

    Attributes:
        name, origin: a word for the folder of its reports, and a sentence for their notes.
        splits: the `split_id` of each dataset in a results file, which tells a copy from the original.
        unpacked: the names of the experiments that `unpack` has returned.

    """

    def __init__(self, address: str) -> None:
        self.splits: dict[str, str] = {}
        if "://" in address:
            self.results = read_results(None, (), open_tracking_store(address), warn=print_notice)
            self.name, self.origin = "mlflow", f"Our numbers come from MLflow at {mask_secrets(address)}."
        else:
            self.results = results = ResultsFile(file := Path(address))
            self.splits = find_usual_splits(results.list_inputs())
            self.name = file.name.removesuffix(".gz").removesuffix(".json")
            self.origin = escape_controls(f"Our numbers come from {file.name}, written at commit {results.commit[:7]}.")
        self.definitions = self.results.definitions()
        self.unpacked: set[str] = set()

    def unpack(self, name: str) -> Experiment:
        """Return one of its experiments, whose files exist as long as this object."""
        folder = tempfile.mkdtemp(prefix="harness-")
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        experiment = unpack_definition(name, self.definitions[name], Path(folder))
        self.unpacked.add(name)
        return experiment
