"""Copy the files that an experiment refers to, and identify the experiment by its content and by these files.

A saved experiment refers only to copies in its own folder, so that later edits of the originals cannot change it:

    experiment.yaml                       recipe: files/1f0c9a7b3d5e2c44/mine.yaml
    files/1f0c9a7b3d5e2c44/mine.yaml      extends: ../../files/8be41d06a2c7f953/base.yaml
    files/8be41d06a2c7f953/base.yaml
    originals.json                        where each copy came from, to notice such edits

A copy's folder is named by the hash of its content, which for Python files ignores comments and formatting. The default
names of experiments contain `hash_experiment`, so a change to these hashes gives every sweep a new name.
"""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from harness.config.experiment.definition import Experiment
from harness.config.experiment.origin import Imports
from harness.config.experiment.writing import format_yaml, list_changed_keys, to_file_content
from harness.config.find_files import EXPERIMENT_FILE, follow_project, locate_files, map_files, read_user_file
from harness.config.settings.recipes import map_encoders
from harness.core.custom_code import hash_code, is_saved_copy, read_code
from harness.core.errors import ConfigError
from harness.core.files import read_file, write_user_file
from harness.core.from_dict import from_dict
from harness.core.paths import display_path, output_root

ORIGINALS_FILE = "originals.json"
_TO_EXPERIMENT_FOLDER = "../../"  # from the folder of a copy
WRITE_REMEDY = "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"


@dataclass(frozen=True)
class Original:
    """A user's file at the time of saving: the path of its copy in the experiment's folder, and its hash."""

    copy: str
    digest: str


@dataclass(frozen=True)
class _OriginalsFile:
    """The originals by their absolute paths, and the folder of the project, in case it is moved."""

    project: str
    files: dict[str, Original]


class FileCopies:
    """Copies of the files that experiments refer to.

    Attributes:
        contents: the content of each copy, by its relative path.
        originals: the user's original files, by absolute path.
        imports: by the path of a recipe, the name under which each encoder in it was imported. The copy has the names.

    """

    def __init__(self, imports: Imports | None = None) -> None:
        self.imports = imports or {}
        self.contents: dict[str, bytes] = {}
        self.originals: dict[str, Original] = {}

    def add_files(self, data: Any, prefix: str = "", ancestors: Sequence[Path] = ()) -> Any:
        """Copy the YAML and Python files that keys such as `recipe` and `methods` name in the content of a YAML file.

        Return the content with the paths of the copies, each after `prefix`. `ancestors` are the files that are being
        copied and have led to this content.
        """
        return map_files(data, lambda path: prefix + self._copy(path, ancestors))

    def _copy(self, path: Path, ancestors: Sequence[Path]) -> str:
        """Copy a file, and the files that it names; return the path of its copy."""
        if path in ancestors:
            raise ConfigError(f"{display_path(path)}: would extend itself")
        if path.suffix == ".py":
            content = read_code(path, display_path(path))
        else:
            data = self.add_files(self._read_yaml(path), _TO_EXPERIMENT_FOLDER, [*ancestors, path])
            content = format_yaml(data).encode()
        copy = self.add(path.name, content)

        if is_saved_copy(path):  # it belongs to another experiment, which knows the user's original
            _, _, its_experiment, *_ = path.parents
            known = read_originals(its_experiment)
            self.originals |= {file: original for file, original in known.items() if original.copy == copy}
        else:
            self.originals[str(path)] = Original(copy, hash_file(path))
        return copy

    def _read_yaml(self, path: Path) -> Any:
        """Return a file's content with absolute paths, and with the names of its imported encoders."""
        # `read_experiment_file` would interpret `extends: byol`, whose meaning depends on the kind of file
        data = locate_files(read_user_file(str(path)).data, path.parent)
        if names := self.imports.get(str(path)):
            data = map_encoders(data, lambda _setting, reference: names.get(reference, reference))
        return data

    def add(self, name: str, content: bytes) -> str:
        """Add a copy with this file name and content, and return its path."""
        digest = hash_code(content) if name.endswith(".py") else hashlib.sha256(content).hexdigest()
        path = f"files/{digest[:16]}/{name}"
        self.contents[path] = content
        return path

    def write(self, folder: Path) -> None:
        originals = _OriginalsFile(str(output_root()), self.originals)
        write_user_file(folder / ORIGINALS_FILE, json.dumps(asdict(originals), indent=1).encode(), WRITE_REMEDY)
        for name, content in self.contents.items():
            write_user_file(folder / name, content, WRITE_REMEDY)


def copy_experiment(experiment: Experiment) -> FileCopies:
    """Return the files of an experiment's folder. experiment.yaml comes last, so a folder that has it is complete."""
    copies = FileCopies(experiment.origin.imports)
    content = copies.add_files(to_file_content(experiment))
    copies.contents[EXPERIMENT_FILE] = format_yaml(content).encode()
    return copies


def describe_runs(experiment: Experiment) -> dict[str, Any]:
    """Return the keys that determine an experiment's runs. Each file is given by the path of its copy."""
    content = list_changed_keys(experiment)
    if experiment.origin.kind != "exported":  # an export has these paths already, but lacks the Python files to hash
        content = FileCopies(experiment.origin.imports).add_files(content)
    return {key: content[key] for key in sorted(content) if key not in vars(experiment.display)}


def hash_experiment(experiment: Experiment) -> str:
    """Return a hash of an experiment without its name and display. The order of rows and of swept settings counts."""
    return hashlib.sha256(json.dumps(describe_runs(experiment)).encode()).hexdigest()


def read_originals(folder: Path) -> dict[str, Original]:
    """Return the user's files that were copied into a folder, by their absolute paths."""
    try:
        originals = from_dict(_OriginalsFile, json.loads(read_file(folder / ORIGINALS_FILE)))
    except FileNotFoundError, RecursionError, ValueError:  # the originals are needed only for warnings
        return {}
    return {follow_project(path, originals.project): original for path, original in originals.files.items()}


def hash_file(path: Path) -> str:
    if path.suffix == ".py":
        return hash_code(read_code(path, display_path(path)))
    return hashlib.sha256(read_file(path)).hexdigest()
