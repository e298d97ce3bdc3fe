"""Find methods and evaluations by the short names that commands accept, such as `dino` and `knn`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from harness.config.find_files import USUAL_RECIPES, find_usual_file, map_values
from harness.core.paths import PACKAGE_FOLDER

BUILT_IN_METHODS = ("byol", "simclr")  # each has several recipes


def list_methods() -> dict[str, str]:
    """Map each method name to itself (for built-in recipes) or to the Python file of an example."""
    recipes = {name: name for name in USUAL_RECIPES}
    examples = {file.stem: str(file) for file in sorted(_find_examples().glob("*.py"))}
    return recipes | examples


def _find_examples() -> Path:
    """Return the package's folder of example methods. Examples in the working directory could be untrusted code."""
    installed = PACKAGE_FOLDER / "examples"
    examples = installed if installed.is_dir() else PACKAGE_FOLDER.parent / "examples"
    return examples / "methods"


def find_method(word: str) -> str | None:
    """Resolve a method name such as `byol` or `Barlow-Twins`. Return None if the name is unknown."""
    methods = {_simplify(name): method for name, method in list_methods().items()}
    return methods.get(_simplify(word))


def _simplify(name: str) -> str:
    return re.sub("[-_]", "", name.lower())


def resolve_short_names(data: Any) -> Any:
    """Return the keys of an experiment with the full names of its methods, recipes and evaluations."""

    def resolve(key: str, word: str) -> str:
        if key in ("method", "methods"):
            return find_method(word) or word
        if key == "recipe":
            return find_usual_file("recipes", word)
        if key in ("evaluate", "evaluation"):
            return find_usual_file("evaluations", word)
        return word

    return map_values(data, ("method", "methods", "recipe", "evaluate", "evaluation"), resolve)
