"""`harness list`: describe each method, table, figure, recipe, profile and experiment in one line."""

import ast
import shutil
import sys
import textwrap
from argparse import ArgumentParser
from pathlib import Path

from harness.config.experiment.built_in import read_table, table_ids
from harness.config.experiment.definition import find_recipe, is_method_file
from harness.config.experiment.reading import find_experiment, read_experiment, saved_names
from harness.config.find_files import (
    ACCEPTANCE_FILES,
    experiment_file_names,
    find_acceptance_file,
    folder_for_kind,
    profile_names,
    short_name,
)
from harness.config.find_methods import list_methods
from harness.config.settings.profile import read_profile
from harness.core.errors import ConfigError
from harness.core.files import read_file
from harness.core.text import pluralize, print_line
from harness.reporting.figures.papers import FIGURES
from harness.reporting.layouts.table_layout import read_table_layout, table_layout_ids


def describe_tables() -> dict[str, str]:
    """Return the question that each table answers, or its caption if the table has no runs."""
    with_runs = table_ids()
    lines = {}
    for table_id in table_layout_ids():
        if table_id in with_runs:
            lines[f"table{table_id}"] = read_table(table_id).display.question
        else:
            lines[f"table{table_id}"] = read_table_layout(table_id).caption
    return lines


def describe_figures() -> dict[str, str]:
    return {f"figure{name}": figure.caption for name, figure in FIGURES.items()}


def describe_recipes() -> dict[str, str]:
    """Return the comment in the first line of each recipe."""
    lines = {}
    for name in experiment_file_names("recipes"):
        text = read_file(folder_for_kind("recipes") / f"{name}.yaml").decode(errors="replace")
        first_line = text.partition("\n")[0]
        lines[name] = first_line.partition("#")[2].strip(" .")
    return lines


def describe_methods() -> dict[str, str]:
    """Return the first line of each method's recipe, or of the docstring of its file."""
    recipes = describe_recipes()
    lines = {}
    for name, method in list_methods().items():
        if is_method_file(method):
            docstring = ast.get_docstring(ast.parse(read_file(Path(method)))) or ""
            lines[name] = docstring.partition("\n")[0].strip(" .")
        else:
            lines[name] = recipes[find_recipe(method)]
    return lines


def describe_profiles() -> dict[str, str]:
    return {name: read_profile(name).description for name in profile_names()}


def describe_acceptance() -> dict[str, str]:
    return {name: read_experiment(find_acceptance_file(name)).display.caption for name in ACCEPTANCE_FILES}


def describe_experiments() -> dict[str, str]:
    """Return the rows, the varied settings, the seeds and the profile of each saved experiment."""
    lines = {}
    for name in saved_names():
        try:
            experiment = find_experiment(name)
        except ConfigError as error:
            lines[name] = f"cannot be read: {error}"
            continue
        rows = [f"table{experiment.table}"] if experiment.table else [cell.id for cell in experiment.cells]
        rows += [*experiment.trained_methods, *experiment.encoders]
        seeds = pluralize(experiment.search.seeds if experiment.search else len(experiment.seeds), "seed")
        parts = [", ".join(map(short_name, rows)), ", ".join(experiment.varied), seeds, experiment.profile]
        lines[name] = "; ".join(filter(None, parts))
    return lines


KINDS = {
    "methods": describe_methods,
    "tables": describe_tables,
    "figures": describe_figures,
    "recipes": describe_recipes,
    "profiles": describe_profiles,
    "acceptance": describe_acceptance,
    "experiments": describe_experiments,
}


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "kind", nargs="?", choices=KINDS, help="what to list; `experiments` lists your saved experiments"
    )
    parser.set_defaults(command=print_list)


def print_list(kind: str | None) -> int:
    """Print the names of one kind, or of all kinds below their headings."""
    if kind is not None:
        print_names(KINDS[kind]())
        return 0
    for number, (heading, describe) in enumerate(KINDS.items()):
        if number:
            print_line("")
        print_line(f"{heading}:")
        print_names(describe())
    return 0


def print_names(descriptions: dict[str, str]) -> None:
    """Print names and descriptions. Lines are truncated only on a terminal, so that grep sees the full text."""
    if not descriptions:
        print_line("none yet")
        return
    width = max(map(len, descriptions))
    room = max(shutil.get_terminal_size().columns - width - 2, len("..."))
    for name, description in descriptions.items():
        shown = textwrap.shorten(description, room, placeholder="...") if sys.stdout.isatty() else description
        print_line(f"{name:{width}}  {shown}")
