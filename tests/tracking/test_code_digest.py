"""Check that every change to code that can make a number alters the code digest, and that words and layout do not."""

from __future__ import annotations

import hashlib
import json
import re
from pathlib import Path

import pytest

import harness
from harness.tracking.code_version import ARITHMETIC_FILES, code_digest, hash_files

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
def test_changes_of_numbers_in_the_real_code(tmp_path: Path, files: str, pattern: str, replacement: str) -> None:
    """Check changes far from any formula, which following the calls from a training would not find."""
    sources = {file.relative_to(PACKAGE): file.read_text(encoding="utf-8") for file in PACKAGE.rglob(files)}
    edited = {file: re.sub(pattern, replacement, source, flags=re.MULTILINE) for file, source in sources.items()}
    changed = [file for file in sources if edited[file] != sources[file]]
    assert changed, "the code to change was not found"
    for file in changed:
        assert digest_with(tmp_path, file, sources[file]) != digest_with(tmp_path, file, edited[file])


def test_every_listed_file_exists() -> None:
    assert [pattern for pattern in ARITHMETIC_FILES if not list(PACKAGE.glob(pattern))] == []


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
