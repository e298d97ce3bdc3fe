"""Find methods and evaluations by the short names that commands accept, such as `dino` and `knn`."""

import re
from pathlib import Path
from typing import Any

from harness.config.find_files import USUAL_RECIPES, find_usual_file, map_values
from harness.core.paths import PACKAGE_FOLDER, display_path
from harness.core.text import print_notice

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


def _mention_namesake(word: str, method: str, folder: Path) -> None:
    """Say so if `folder` has a Python file that the user may have meant by the name of one of our methods."""
    for stem in dict.fromkeys((word, Path(method).stem)):
        file = (folder / f"{stem}.py").resolve()
        if file.is_file() and file != Path(method):
            print_notice(f"{word} means the built-in method; to use your own file, write {display_path(file)}")


def resolve_short_names(data: Any, folder: Path) -> Any:
    """Return the keys of an experiment with the full names of its methods, recipes and evaluations.

    `folder` is where the experiment's own files are.
    """

    def resolve(key: str, word: str) -> str:
        if key in ("method", "methods") and (method := find_method(word)):
            _mention_namesake(word, method, folder)
            return method
        if key == "recipe":
            return find_usual_file("recipes", word)
        if key in ("evaluate", "evaluation"):
            return find_usual_file("evaluations", word)
        return word

    return map_values(data, ("method", "methods", "recipe", "evaluate", "evaluation"), resolve)
