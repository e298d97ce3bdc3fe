"""Parse a user's Python file without running it, and keep its source so that each run can store a copy."""

import ast
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness.core.custom_code import hash_code, is_saved_copy, read_code
from harness.core.errors import ConfigError
from harness.core.files import read_file
from harness.core.from_dict import StructureError, from_dict

# the code of the files that this process has read (see core/custom_code.py), by SHA-256
CODE_SOURCES: dict[str, bytes] = {}
CODE_PATHS: dict[str, Path] = {}  # the path from which each file was last read


class CodeFileError(ValueError):
    """Raised if a part of a file does not have the required form."""

    def __init__(self, node: ast.AST, problem: str) -> None:
        super().__init__(problem)
        self.line = getattr(node, "lineno", 1)


@contextmanager
def locate_mistakes(display_name: str) -> Iterator[None]:
    """Turn an error in parsing a file into a ConfigError with the file and the line."""
    try:
        yield
    except CodeFileError as error:
        raise ConfigError(f"{display_name}:{error.line}: {error}") from None
    except SyntaxError as error:
        raise ConfigError(f"{display_name}:{error.lineno or 1}: is not valid Python: {error.msg}") from None
    except (ValueError, RecursionError) as error:  # the file is not text, or nests too deeply
        raise ConfigError(f"{display_name}: {error}") from None


def find_description[T](cls: type[T], path: Path, suffix: str) -> T | None:
    """Return the description that replaces a code file in experiments from a results file or MLflow, or None."""
    if is_saved_copy(path) and not path.exists() and path.with_suffix(suffix).exists():
        return from_dict(cls, json.loads(read_file(path.with_suffix(suffix))))
    return None


def register_code(source: bytes, path: Path) -> str:
    """Keep a file's source until it is copied into the run folders, and return its hash."""
    sha256 = hash_code(source)
    CODE_SOURCES[sha256] = source
    CODE_PATHS[sha256] = path
    return sha256


def read_code_copy(path: Path, sha256: str) -> bytes:
    """Return the code of a user's file or of a run's copy; raise ConfigError if it is not the planned file."""
    try:
        source = read_file(path)
    except OSError as error:
        raise ConfigError(f"{path}, which this run needs, cannot be read: {error}") from None
    if hash_code(source) != sha256:  # only a run's copy already includes the imported modules
        source = read_code(path, str(path))
    if hash_code(source) != sha256:
        raise ConfigError(f"{path} is not the file with which this run was planned; edit your own file instead")
    CODE_SOURCES[sha256] = source
    return source


def read_literal(node: ast.expr) -> Any:
    try:
        return ast.literal_eval(node)
    except ValueError:
        problem = f"{ast.unparse(node)} must be a literal, because the file is parsed without running it"
        raise CodeFileError(node, problem) from None


def convert_literal(cls: Any, value: object, node: ast.AST, key: str) -> Any:
    try:
        return from_dict(cls, value, key)
    except StructureError as error:
        raise CodeFileError(node, str(error)) from None
