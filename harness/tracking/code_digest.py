"""Compute a digest of the code that determines the results of runs.

The key of a run identifies its settings, and the digest identifies the code that computed its results. It covers whole
packages, so it may change although no number does, but no change to a formula escapes it. Docstrings, comments and
formatting do not count, nor do the texts of errors. The home keeps a digest of each file, to say which have changed.
"""

from __future__ import annotations

import ast
import hashlib
import json
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

from harness.core.atomic_write import write_json, write_user_file
from harness.core.from_dict import from_dict
from harness.core.paths import PACKAGE_FOLDER
from harness.core.wording import join_words
from harness.tracking.record import FINISHED_STATES, Record
from harness.tracking.runs_folder import RunsFolder

# `execution` and all packages that it imports, except `tracking`, which only stores results, and `config`, which
# builds specs, so that its effect is in the key
HASHED_PACKAGES = (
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
# the version number, and modules that only refuse or explain settings
_LEFT_OUT = ("core/version.py", "specs/checks.py", "specs/meanings.py", "specs/pretraining_checks.py")
_ERROR_VARIABLES = {"problem", "remedy"}  # the parts of an error's text have these names before it is raised
CODE_FOLDER = "code"  # in HARNESS_HOME
ACCEPTED_TAG = "harness.accepted."  # in MLflow, followed by the digest of the code for which a change was accepted
_MOST_FILES = 8  # that a sentence names


@cache
def _installed_files() -> dict[str, str]:
    return hash_files(PACKAGE_FOLDER)


@cache
def code_digest() -> str:
    """Return the digest of the installed code."""
    return _hash_text(json.dumps(_installed_files()))


def remember_code(runs: RunsFolder) -> None:
    """Keep the digests of the installed files in the home; without them, only the list of changed files is lost."""
    with suppress(OSError):
        if not (file := _code_file(runs, code_digest())).exists():
            write_json(file, _installed_files())


def find_other_code(record: Record) -> tuple[str, ...]:
    """Return the digests of the code, other than the installed one, that has computed any part of a finished run."""
    digests = {origin.code for origin in record.code_versions if origin.code and record.state in FINISHED_STATES}
    return tuple(sorted(digest for digest in digests if digest != code_digest()))


def name_changed_files(runs: RunsFolder, digests: Iterable[str], most: int | None = _MOST_FILES) -> str:
    """Return the files in which the installed code differs from the code with these digests, for a sentence."""
    earlier, now = [_read_mapping(_code_file(runs, digest)) for digest in set(digests)], _installed_files()
    changed = sorted({name for then in earlier if then for name, _ in then.items() ^ now.items()})
    more = [f"{len(changed) - most} more"] if most and len(changed) > most else []
    return join_words([*changed[:most], *more, *([] if all(earlier) else ["files of which this home has no list"])])


def accept_code(runs: RunsFolder, digests: Iterable[str], reason: str) -> None:
    """Record that results of the code with these digests count as results of the installed code, and why."""
    for digest in digests:
        files, day = name_changed_files(runs, [digest]), time.strftime("%Y-%m-%d")
        sentence = f"Code has changed since some runs ({files}); accepted on {day}: {reason.rstrip('.')}."
        content = json.dumps({"note": sentence}).encode()
        write_user_file(_code_file(runs, f"{digest}-as-{code_digest()}"), content, "nothing was accepted")


def read_acceptance(runs: RunsFolder, digests: Iterable[str]) -> str:
    """Return what `accept_code` has recorded for these digests; empty unless all are accepted for this code."""
    notes = [_read_mapping(_code_file(runs, f"{digest}-as-{code_digest()}")).get("note", "") for digest in digests]
    return " ".join(dict.fromkeys(notes)) if all(notes) else ""


def _code_file(runs: RunsFolder, name: str) -> Path:
    return runs.path.parent / CODE_FOLDER / f"{Path(name).name}.json"


def _read_mapping(file: Path) -> dict[str, str]:
    """Return the content of a file in CODE_FOLDER; nothing if it is unreadable, which leaves results marked."""
    try:
        return from_dict(dict[str, str], json.loads(file.read_bytes()))
    except (OSError, ValueError):
        return {}


def hash_files(root: Path) -> dict[str, str]:
    """Return a hash of the syntax tree of each module of HASHED_PACKAGES in the folder `root`, by its path."""
    digests = {}
    for file in (file for package in HASHED_PACKAGES for file in sorted((root / package).rglob("*.py"))):
        path = file.relative_to(root)
        is_module = all(part.isidentifier() for part in path.with_suffix("").parts)  # editors leave .#loop.py
        if is_module and str(path) not in _LEFT_OUT:
            _write_tree(ast.parse(file.read_bytes(), file), words := list[str]())
            digests[str(path)] = _hash_text(" ".join(words))
    return digests


def _hash_text(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _write_tree(node: ast.AST, words: list[str], in_error: bool = False) -> None:
    """Append the words that describe a syntax tree, without its docstrings and the texts of its errors.

    Unlike `ast.dump`, this gives the same words in all versions of Python, because it leaves out empty fields, which
    new versions add.
    """
    if in_error and (isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and type(node.value) is str)):
        return
    if isinstance(node, ast.Assign):
        in_error = all(isinstance(target, ast.Name) and target.id in _ERROR_VARIABLES for target in node.targets)
    # the arguments of other calls may be more than words, as in `problem = Problem(loss="softmax")`
    in_error &= not isinstance(node, ast.Call | ast.Compare | ast.Subscript)
    if isinstance(node, ast.Raise) and isinstance(node.exc, ast.Call):
        words.append("Raise")
        node, in_error = node.exc, True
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
                _write_tree(item, words, in_error or field == "msg")  # that of an `assert`
    words.append(")")
