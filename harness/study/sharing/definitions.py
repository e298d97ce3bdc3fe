"""Define the JSON text of a saved experiment, from which another machine derives the same run keys.

A definition has settings and hashes, but never code: each Python file is replaced by a description. For example:

    experiment.yaml                          refers to the other files by these relative paths
    files/1f0c9a7b3d5e2c44/recipe.yaml       a copy of a YAML file, in a folder named by its hash
    files/8be41d06a2c7f953/vicreg.json       describes the method in vicreg.py
    files/03d7c2e9b8a14f65/crops.transform   describes the transform in crops.py
"""

from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from harness.specs.datasets import (
    DatasetFacts,
)
from harness.specs.method_file import DESCRIPTION_SUFFIX, read_method
from harness.specs.transform_file import TRANSFORM_DESCRIPTION_SUFFIX, read_transform

ANY_BYTES = "latin-1"  # JSON holds only text, and this encoding maps each byte to one character


@dataclass(frozen=True)
class Definition:
    """Everything needed to derive the runs of a custom experiment, as stored in results files and MLflow.

    Attributes:
        files: the experiment's files and encoder descriptions, decoded as Latin-1, by relative path.
        datasets: the properties of the experiment's custom datasets.

    """

    files: dict[str, str]
    datasets: dict[str, DatasetFacts]


def _describe_method(file: Path) -> dict[str, Any]:
    return asdict(replace(read_method(file), file=file.name))


def _describe_transform(file: Path) -> dict[str, Any]:
    return asdict(read_transform(file))


# what a Python file can define, by the suffix of its description
DESCRIBERS: dict[str, Callable[[Path], dict[str, Any]]] = {
    DESCRIPTION_SUFFIX: _describe_method,
    TRANSFORM_DESCRIPTION_SUFFIX: _describe_transform,
}
