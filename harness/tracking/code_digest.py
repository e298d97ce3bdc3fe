"""Compute a digest of the code that determines the results of runs.

The key of a run identifies its settings, and the digest identifies the code that computed its results. It covers whole
packages, so it may change although no number does, but no change to a formula escapes it. Docstrings, comments and
formatting do not count, nor does the version number.
"""

from __future__ import annotations

import ast
import hashlib
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from harness.core.paths import PACKAGE_FOLDER
from harness.tracking.record import FINISHED_STATES, Record

# `execution` and all packages that it imports, except `tracking`, which only stores results
HASHED_PACKAGES = (
    "config",
    "core",
    "data",
    "evaluation",
    "execution",
    "interop",
    "methods",
    "models",
    "specs",
    "training",
)
_VERSION_MODULE = ("core", "version")  # left out, or every release would mark all earlier results


@cache
def code_digest() -> str:
    """Return the digest of the installed code."""
    return hash_sources(PACKAGE_FOLDER)


def code_has_changed(record: Record) -> bool:
    """Return True for a finished run if the code that computed any part of it has changed since."""
    return record.state in FINISHED_STATES and has_other_digest(origin.code for origin in record.code_versions)


def has_other_digest(digests: Iterable[str]) -> bool:
    """Return whether any digest is not that of the installed code; an empty one is unknown, and does not count."""
    return any(digest != code_digest() for digest in digests if digest)


def hash_sources(root: Path) -> str:
    """Return a hash of the names and syntax trees of all modules of HASHED_PACKAGES in the folder `root`."""
    digest = hashlib.sha256()
    for package in HASHED_PACKAGES:
        for file in sorted((root / package).rglob("*.py")):
            module = file.relative_to(root).with_suffix("").parts
            is_module = all(part.isidentifier() for part in module)  # editors leave files such as .#loop.py
            if is_module and module != _VERSION_MODULE:
                words = list(module)
                _write_tree(ast.parse(file.read_bytes(), file), words)
                digest.update(" ".join(words).encode())
    return digest.hexdigest()[:16]


def _write_tree(node: ast.AST, words: list[str]) -> None:
    """Append the words that describe a syntax tree, without its docstrings.

    Unlike `ast.dump`, this gives the same words in all versions of Python, because it leaves out empty fields, which
    new versions add.
    """
    words.append(type(node).__name__)
    for field in node._fields:
        value = getattr(node, field)
        if value is None or value == [] or field == "ctx":  # the place of a name says whether it is read or written
            continue
        words.append(field)
        for item in value if isinstance(value, list) else (value,):
            if not isinstance(item, ast.AST):
                words.append(ascii(item))
            elif not (isinstance(item, ast.Expr) and isinstance(item.value, ast.Constant)):
                _write_tree(item, words)
    words.append(")")
