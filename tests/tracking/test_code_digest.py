"""Check that every change to code that can make a number alters the code digest, and that words and layout do not."""

from __future__ import annotations

import ast
import hashlib
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import harness
from harness.tracking.code_digest import code_digest, hash_files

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
        ("digits.py", r"255 \* ", "254 * "),
        ("execution/*.py", r"\w+\.train\(task\)", "{}"),
    ],
    ids=["a constant", "the reader of a dataset", "the call that trains"],
)
def test_changes_of_numbers_in_the_real_code(tmp_path: Path, files: str, pattern: str, replacement: str) -> None:
    """Check changes far from any formula, which following the calls from a training would not find."""
    sources = {file.relative_to(PACKAGE): file.read_text(encoding="utf-8") for file in PACKAGE.rglob(files)}
    edited = {file: re.sub(pattern, replacement, source, flags=re.MULTILINE) for file, source in sources.items()}
    changed = [file for file in sources if edited[file] != sources[file]]
    assert changed, "the code to change was not found"
    for file in changed:
        assert digest_with(tmp_path, file, sources[file]) != digest_with(tmp_path, file, edited[file])


def test_every_module_that_a_run_imports_is_covered(tmp_path: Path) -> None:
    """Check that of all that `execution` imports, even indirectly, only tracking, config and checks are left out."""
    waiting, reached = list((PACKAGE / "execution").rglob("*.py")), set()
    while waiting:
        if (file := waiting.pop()) not in reached:
            reached.add(file)
            waiting += _imported_files(file)
    modules = [file.relative_to(PACKAGE) for file in sorted(reached)]
    assert Path("models/resnet.py") in modules
    empty = hash_files(tmp_path / "empty")
    left_out = [file for number, file in enumerate(modules) if digest_with(tmp_path / str(number), file, "") == empty]
    others = {str(file) for file in left_out if file.parts[0] not in ("tracking", "config")}
    assert others == {"specs/checks.py"}


def _imported_files(file: Path) -> Iterator[Path]:
    """Yield the modules of the harness that a file imports anywhere, also inside functions."""
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names = [str(node.module), *(f"{node.module}.{alias.name}" for alias in node.names)]
        else:
            continue
        paths = (PACKAGE.parent / f"{name.replace('.', '/')}.py" for name in names if name.startswith("harness."))
        yield from (path for path in paths if path.exists())


@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ("A module.", "Other words.", False),
        ('        """A method."""\n', "", False),
        ("class Rate:", "# A comment.\nclass Rate:  # another", False),
        ("base * pi * step", "(\n(base * pi)\n* step\n)", False),
        ("base * pi * step", "base * (pi * step)", True),
        (" is {", " has become {", False),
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
    ["reporting/page.py", "config/expand.py", "training/.#rate.py", "training/.ipynb_checkpoints/rate-checkpoint.py"],
)
def test_reports_and_files_of_editors_do_not_count(tmp_path: Path, file: str) -> None:
    assert digest_with(tmp_path, "training/rate.py", SOURCE) == digest_with(tmp_path, file, "MORE = 1")


def test_a_new_version_number_marks_no_result(tmp_path: Path) -> None:
    file = "core/version.py"
    assert digest_with(tmp_path, file, 'VERSION = "0.1.0"') == digest_with(tmp_path, file, 'VERSION = "0.2.0"')
    statements = [node for node in ast.parse((PACKAGE / file).read_bytes()).body if not isinstance(node, ast.Expr)]
    assert [ast.unparse(node) for node in statements] == [f"VERSION = {harness.__version__!r}"], "nothing else escapes"


def test_every_python_gives_the_same_digest(tmp_path: Path) -> None:
    """Check the digest that Python 3.11 and 3.14 have given, so that an upgrade marks no run as changed."""
    assert digest_with(tmp_path, "training/rate.py", SOURCE) == {"training/rate.py": "b54847d3c94df277"}


def test_the_digest_is_that_of_the_installed_package() -> None:
    assert code_digest() == hashlib.sha256(json.dumps(hash_files(PACKAGE)).encode()).hexdigest()[:16]


@pytest.mark.parametrize(
    ("line", "counts"),
    [
        ('problem = f"{x} old"', False),
        ('problem = Fit("old")', True),
        ('loss = "old"', True),
        ('assert x, "old"', False),
    ],
)
def test_the_words_of_an_error_do_not_count_before_it_is_raised(tmp_path: Path, line: str, counts: bool) -> None:
    before = digest_with(tmp_path, "training/rate.py", line)
    assert (digest_with(tmp_path, "training/rate.py", line.replace("old", "new")) != before) == counts
