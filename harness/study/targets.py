"""Look up what the targets of a command name.

| target                            | means                                                             |
|-----------------------------------|-------------------------------------------------------------------|
| `table5b`, `5b`, `figure3a`       | a table or figure of the papers; `table14` means all of its parts |
| `tables`, `figures`, `findings`   | Tables 1 to 22 of the BYOL paper; every figure; the findings      |
| `all`, or no target               | every table and figure                                            |
| `no-table9`                       | leaves out Table 9, and the figures that draw its cells           |
| `byol`, `mine.py`                 | a method, like `--method`                                         |
| `byol_r50_300ep`, `recipe.yaml`   | an experiment that trains this recipe                             |
| `mine.yaml`                       | the experiment in this file                                       |
| `mine`, `mine.best`               | an exported or saved experiment; its final table                  |
| `accept-imagenette`               | its file in experiments/, until it has been exported or saved     |
"""

import os
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.config.experiment.built_in import read_papers_table
from harness.config.experiment.definition import Experiment, is_final_name, is_method_file, name_owner
from harness.config.experiment.flags import Reference
from harness.config.experiment.naming import complete_name
from harness.config.experiment.options import Options, parse_options, to_plain
from harness.config.experiment.reading import find_experiment, read_experiment, saved_names
from harness.config.find_files import (
    ACCEPTANCE_FILES,
    EXPERIMENT_FILE,
    experiment_file_names,
    find_acceptance_file,
    is_file_name,
    read_experiment_file,
)
from harness.config.find_methods import find_method, list_methods
from harness.config.site_settings import experiments_folder
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.planning.oversized import EXCLUSION_PREFIX
from harness.reporting.figures.papers import FIGURES
from harness.reporting.layouts.table_layout import table_layout_ids
from harness.study.search import require_final_table
from harness.study.sharing.sources import Source

Target = Reference | Experiment
BYOL_TABLES = range(1, 23)  # the numbers of the tables in the BYOL paper


@dataclass(frozen=True, kw_only=True)
class Targets:
    """Holds what the targets of a command name, before any option is applied.

    Attributes:
        given: the targets themselves, without the methods.
        experiments, figures: the experiments, and the ids of the papers' figures, in the user's order.
        is_everything: whether they cover the papers completely.
        only_finals: the experiments of which only the table NAME.best is named.

    """

    given: Sequence[str | Experiment]
    experiments: list[Experiment]
    figures: list[str]
    is_everything: bool
    only_finals: list[Experiment]

    @property
    def words(self) -> list[str]:
        return [target for target in self.given if isinstance(target, str)]

    @property
    def has_files(self) -> bool:
        return any(map(is_file_name, self.words))


def list_targets(targets: Target | Sequence[Target]) -> list[Target]:
    return list(targets) if isinstance(targets, Sequence) and not isinstance(targets, str) else [targets]


def parse_command(targets: Sequence[Target], arguments: Mapping[str, Any]) -> tuple[list[str | Experiment], Options]:
    """Return the targets and the parsed options. The methods among the targets move to the options.

    >>> targets, options = parse_command(["table16", "simclr"], {"seeds": 3})
    >>> targets, options.keys["methods"]
    (['table16'], ['simclr'])
    """
    given = [target if isinstance(target, Experiment) else str(to_plain(target, "target")) for target in targets]
    is_varied = any(arguments.get(key) for key in ("grid", "paired", "over"))
    if is_varied and not (given or arguments.get("method") or arguments.get("encoder")):
        given = ["byol"]

    of_option = list_targets(to_plain(arguments.get("method") or [], "method"))
    methods = [target for target in given if _is_method(target)]
    others = [target for target in given if target not in methods]
    # several recipes are compared like methods, unless there is a Python method to which each of them applies
    has_code = any(is_method_file(find_method(str(method)) or str(method)) for method in (*methods, *of_option))
    if len(others) > 1 and not has_code and all(map(_is_recipe, others)):
        methods = given
        others = []

    options = parse_options({**arguments, "method": [*methods, *of_option]})
    if not others and ("methods" in options.keys or options.encoders):
        others = [Experiment()]  # the options give it its rows
    return others, options


def _is_method(target: str | Experiment) -> bool:
    return (
        isinstance(target, str) and bool(is_method_file(target) or find_method(target)) and target not in saved_names()
    )


def _is_recipe(target: str | Experiment) -> bool:
    if isinstance(target, Experiment):
        return False
    return _is_recipe_file(target) if is_file_name(target) else target in experiment_file_names("recipes")


def read_targets(given: Sequence[str | Experiment], source: Source | None = None) -> Targets:
    """Load what the targets name. The experiments in `source` take precedence over the saved ones.

    >>> targets = read_targets(["5b", "table14", "figure3"])
    >>> [experiment.name for experiment in targets.experiments], targets.figures
    (['table5b', 'table14a', 'table14b'], ['3a', '3b'])
    """
    exported = source.definitions if source else {}
    custom_names = [*saved_names(), *exported]
    # a user's name or file is taken literally, even if it starts with `no-` or `figure`
    keywords = [word for word in given if isinstance(word, str) and word not in custom_names and not is_file_name(word)]
    exclusions = [word for word in keywords if word.startswith(EXCLUSION_PREFIX)]
    included = [target for target in given if target not in exclusions] or ["tables" if exclusions else "all"]

    experiments: list[Experiment] = []
    figures: list[str] = []
    for target in included:
        if target in ("all", "figures"):
            figures += FIGURES
        if isinstance(target, Experiment):
            experiments.append(target)
        elif target in ("figures", "findings"):
            continue  # `resolve` adds the tables that these need
        elif target.startswith("figure") and target in keywords:
            figures += _match_ids(target, "figure", list(FIGURES), custom_names)
        else:
            experiments += _read_experiments(target, custom_names, source)

    left_out = []
    for word in exclusions:
        name = word.removeprefix(EXCLUSION_PREFIX)
        if name.startswith("figure") or name in custom_names:
            raise ConfigError(f"{word}: only tables of the papers can be left out", "name the targets that you want")
        left_out += _match_ids(name, "table", table_layout_ids(), ())
    kept: list[Experiment] = []
    for experiment in experiments:
        if experiment.id not in left_out and experiment not in kept:
            kept.append(experiment)
    owners = _list_owners_of_finals([word for word in included if isinstance(word, str)], exported)
    return Targets(
        given=given,
        experiments=kept,
        figures=[figure for figure in dict.fromkeys(figures) if FIGURES[figure].cell_ids.keys().isdisjoint(left_out)],
        is_everything="all" in included and not exclusions,
        only_finals=[experiment for experiment in kept if experiment.name in owners],
    )


def _read_experiments(word: str, custom_names: Sequence[str], source: Source | None) -> list[Experiment]:
    """Return the experiments that a word names. Its meanings are tried in this order."""
    if word in ("all", "tables"):
        return [
            read_papers_table(table_id) for table_id in table_layout_ids() if word == "all" or is_byol_table(table_id)
        ]
    if name := name_owner(complete_name(word, source.definitions if source else ())):
        experiment = source.unpack(name) if source and name in source.definitions else find_experiment(name)
        if is_final_name(word):
            require_final_table(experiment)
        return [experiment]
    if word in ACCEPTANCE_FILES:
        return [read_experiment(find_acceptance_file(word))]
    if is_file_name(word):
        return [_read_file(word)]
    if word in experiment_file_names("recipes"):
        return [Experiment(recipe=word)]
    return list(map(read_papers_table, _match_ids(word, "table", table_layout_ids(), custom_names)))


def _list_owners_of_finals(words: Sequence[str], exported: Collection[str]) -> set[str]:
    """Return each NAME for which the words have NAME.best, but not NAME."""
    if not any(map(is_final_name, words)):
        return set()
    names = {complete_name(word, exported) for word in words}
    return set(map(name_owner, names)) - names


def is_byol_table(table_id: str) -> bool:
    """Return whether an id such as `5b` belongs to one of the numbered tables of the BYOL paper."""
    numbered = re.fullmatch(r"(\d+)[a-z]?", table_id)
    return numbered is not None and int(numbered[1]) in BYOL_TABLES


def _read_file(path: str) -> Experiment:
    """Read an experiment file. For a recipe file, return an experiment that trains the recipe."""
    folder = Path(os.path.abspath(path)).parent
    if Path(path).name == EXPERIMENT_FILE and folder.parent == experiments_folder() and folder.name in saved_names():
        return find_experiment(folder.name)
    return Experiment(recipe=os.path.abspath(path)) if _is_recipe_file(path) else read_experiment(Path(path))


def _is_recipe_file(path: str) -> bool:
    """Return whether a file is a recipe rather than an experiment; raise ConfigError if it is neither."""
    # follow `extends` to the last of the user's files, whose keys decide
    root = read_experiment_file("recipes", path)
    seen = {str(root.path)}
    base = root.data.get("extends")
    while is_file_name(base) and base not in seen:
        root = read_experiment_file("recipes", str(base), root.where("extends"))
        seen.add(str(root.path))
        base = root.data.get("extends")
    if root.data.keys() & {"recipe_version", "objective"} or base in experiment_file_names("recipes"):
        return True
    if find_method(str(base)) or not root.data.keys() & {"extends", "recipe", "methods", "encoders", "cells"}:
        recipe = (
            f"a recipe starts with a line such as `extends: byol`, and `harness run dino {path}` applies it to DINO"
        )
        experiment_keys = "an experiment has `recipe`, `methods`, `encoders`, `cells` or `extends`"
        raise root.error("", f"is neither a recipe nor an experiment; {recipe}; {experiment_keys}")
    return False


def _match_ids(word: str, noun: str, ids: Sequence[str], custom_names: Sequence[str]) -> list[str]:
    """Return the id that a word such as `table14` names, or the ids of its parts. An error suggests other targets."""
    name = word.removeprefix(noun)
    if matches := [known for known in ids if known == name or (known[:-1] == name and known[-1].isalpha())]:
        return matches
    papers = [f"table{table_id}" for table_id in table_layout_ids()] + [f"figure{figure}" for figure in FIGURES]
    groups = ["all", "tables", "figures", "findings"]
    others = [*groups, *papers, *list_methods(), *experiment_file_names("recipes"), *ACCEPTANCE_FILES, *custom_names]
    what = noun if noun == "figure" or name[:1].isdigit() else "target"
    raise ConfigError(f"{unknown_name_message(name, ids, what, also=others)} (`harness list` describes them)")
