"""Check which changes of the code alter its digest, and which commit a record names."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import harness
from harness.tracking import code_version
from harness.tracking.code_version import ARITHMETIC_FILES, code_digest, current_commit, hash_files

PACKAGE = Path(harness.__file__).parent
SOURCE = '''"""A module."""
from math import pi

SCALES = {"é": (0.5, None, b"x", ...), **{}}


class Rate:
    """A class."""

    def at(self, step: int, *, base=0.2) -> float:
        """A method."""
        if step < 0:
            raise ValueError(f"{step!r:>{base}} is {'negative'}")
        return base * pi * step
'''


def digest_with(root: Path, file: Path | str, source: str) -> dict[str, str]:
    """Write one module below `root`, and return the digests of all modules there."""
    (root / file).parent.mkdir(parents=True, exist_ok=True)
    (root / file).write_text(source, encoding="utf-8")
    return hash_files(root)


@pytest.mark.parametrize(
    ("files", "pattern", "replacement"),
    [
        ("*.py", r"^IMAGENET_MEAN = \(0\.485", "IMAGENET_MEAN = (0.486"),
        ("execution/*.py", r"\w+\.train\(task\)", "{}"),
    ],
    ids=["a constant", "the call that trains"],
)
def test_a_change_far_from_any_formula_alters_the_digest(
    tmp_path: Path, files: str, pattern: str, replacement: str
) -> None:
    sources = {file.relative_to(PACKAGE): file.read_text(encoding="utf-8") for file in PACKAGE.rglob(files)}
    edited = {file: re.sub(pattern, replacement, source, flags=re.MULTILINE) for file, source in sources.items()}
    changed = [file for file in sources if edited[file] != sources[file]]
    assert changed, "the code to change was not found"
    for file in changed:
        assert digest_with(tmp_path, file, sources[file]) != digest_with(tmp_path, file, edited[file])


def test_every_pattern_matches_a_file() -> None:
    assert [pattern for pattern in ARITHMETIC_FILES if not list(PACKAGE.glob(pattern))] == []


@pytest.mark.parametrize("package", ["evaluation", "methods", "models", "training"])
def test_no_file_of_a_package_that_computes_is_left_out(package: str) -> None:
    listed = set()
    for pattern in ARITHMETIC_FILES:
        listed.update(PACKAGE.glob(pattern))
    left_out = set((PACKAGE / package).rglob("*.py")) - listed
    # the files that only read a checkpoint do not count, because an import's key is the hash of its weights
    assert [file for file in left_out if file.parent != PACKAGE / "models" / "interop"] == []


@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ("A module.", "Other words.", False),
        ('        """A method."""\n', "", False),
        ("class Rate:", "# A comment.\nclass Rate:  # another", False),
        ("base * pi * step", "(\n(base * pi)\n* step\n)", False),
        ("base * pi * step", "base * (pi * step)", True),
        (" is {", " has become {", True),
        ("ValueError", "KeyError", True),
        ('"é"', '"e"', True),
        ("base=0.2", "base=0.3", True),
        ("step < 0", "step < False", True),
        ("import pi", "import tau as pi", True),
        ("        return", "            return", True),
    ],
)
def test_only_the_syntax_tree_counts(tmp_path: Path, old: str, new: str, counts: bool) -> None:
    before = digest_with(tmp_path, "training/rate.py", SOURCE)
    assert old in SOURCE
    assert (digest_with(tmp_path, "training/rate.py", SOURCE.replace(old, new)) != before) == counts


@pytest.mark.parametrize(
    "file",
    [
        "data/readers/places365.py",
        "core/version.py",
        "reporting/page.py",
        "config/expand.py",
        "training/.#rate.py",
        "training/.ipynb_checkpoints/rate-checkpoint.py",
    ],
)
def test_readers_reports_and_files_of_editors_do_not_count(tmp_path: Path, file: str) -> None:
    assert digest_with(tmp_path, "training/rate.py", SOURCE) == digest_with(tmp_path, file, "MORE = 1")


def test_every_python_gives_the_same_digest(tmp_path: Path) -> None:
    """Check the digest that Python 3.11, 3.12 and 3.13 have given, so that an upgrade marks no run as changed."""
    assert digest_with(tmp_path, "training/rate.py", SOURCE) == {"training/rate.py": "4ee4337777417ee1"}


def test_the_digest_is_that_of_the_installed_package() -> None:
    assert code_digest() == hashlib.sha256(json.dumps(hash_files(PACKAGE)).encode()).hexdigest()[:16]


def test_the_commit_of_a_checkout_wins_over_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_COMMIT", "c0ffee")
    head = subprocess.run(
        ["git", "rev-parse", "HEAD"], cwd=Path(__file__).parent, capture_output=True, text=True, check=True
    )
    assert current_commit().removesuffix("+changes") == head.stdout.strip()


def test_the_commit_of_another_users_checkout_is_found_with_an_old_git(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = tmp_path / "git"
    old.write_text(f'#!/bin/sh\n[ "$1" != -c ] || shift 2\nexec {shutil.which("git")} "$@"\n')
    old.chmod(0o755)
    head = current_commit()
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")  # git then treats every folder as another user's
    refused = subprocess.run(["git", "status"], cwd=Path(__file__).parent, capture_output=True, text=True, check=False)
    assert "dubious ownership" in refused.stderr or "unsafe repository" in refused.stderr
    assert current_commit() == head != "unknown"


def test_without_a_checkout_the_commit_comes_from_the_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(code_version, "PACKAGE_FOLDER", tmp_path / "harness")
    monkeypatch.setenv("HARNESS_COMMIT", "c0ffee")
    assert current_commit() == "c0ffee"
    monkeypatch.setenv("HARNESS_COMMIT", "")
    assert current_commit() == "unknown"
