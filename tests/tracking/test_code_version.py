"""Check which changes of the code alter its digest, and which commit a record names."""

import ast
import os
import pickle
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

import harness
from harness.config.expansion.expand import expand_experiment
from harness.config.experiment.reading import find_experiment
from harness.specs.base import RunSpec
from harness.specs.kinds import find_kinds
from harness.tracking import code_version
from harness.tracking.code_version import (
    EVALUATION_FILES,
    SHARED_FILES,
    code_digest,
    current_commit,
    find_changed_files,
    hash_code,
    hash_files,
    list_evaluation_patterns,
    list_patterns,
    remember_code,
)
from harness.tracking.records import Record, RunsFolder
from tests.support.tiers import soak_except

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


EVALUATIONS = {"knn", "linear", "logistic", "finetune", "segmentation", "detection", "depth"}
EVERY_RUN = {"pretrain", "supervised", *EVALUATIONS}


def digest_with(parent: Path, file: str, source: str) -> dict[str, str]:
    """Return the digests of a new package that has only this module."""
    root = Path(tempfile.mkdtemp(dir=parent))
    (root / file).parent.mkdir(parents=True)
    (root / file).write_text(source, encoding="utf-8")
    return hash_files(root, SHARED_FILES + EVALUATION_FILES)


@pytest.fixture(scope="module")
def specs() -> dict[str, RunSpec]:
    """Return a run of each kind."""
    found: dict[str, RunSpec] = {}
    tables = [find_experiment(table) for table in ("1a", "3", "4a", "4b", "raft_supervised")]
    for table in [*tables, replace(tables[0], evaluate="knn_imagenet")]:
        for spec in expand_experiment(table, "laptop").runs().values():
            found["supervised" if spec.is_pretraining and spec.objective.name == "supervised" else spec.kind] = spec
    del found["choice"]
    return found


@pytest.fixture
def mark(specs: dict[str, RunSpec], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[], set[str]]:
    """Record runs with the installed code; return a function that says which are marked, as a new command would."""
    runs = RunsFolder(tmp_path / "runs")
    records = {}
    for name, spec in specs.items():
        remember_code(runs, spec)
        facts = {"spec": {}, "commit": "", "environment": {}, "started_unix_s": 0.0}
        records[name] = Record(key=name, kind=spec.kind, state="done", code=code_digest(spec), **facts)

    def find_marked() -> set[str]:
        marked = {name for name, record in records.items() if find_changed_files(record, specs, runs)}
        assert marked == {name for name, record in records.items() if find_changed_files(record, specs, None)}
        return marked

    return find_marked


@pytest.fixture
def copy(mark: Callable[[], set[str]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of the package, which takes the place of the installed one after the runs are recorded."""
    folder = shutil.copytree(PACKAGE, tmp_path / "harness", ignore=shutil.ignore_patterns("__pycache__"))
    monkeypatch.setattr(code_version, "PACKAGE_FOLDER", folder)
    return folder


MARKED_BY_EDIT = {
    "evaluation/detection/spec.py": {"detection"},
    "evaluation/detection/faster_rcnn.py": {"detection"},
    "evaluation/depth/frames.py": {"depth"},
    "evaluation/knn/compute.py": {"knn"},
    "evaluation/linear/compute.py": {"linear"},
    "evaluation/selection.py": EVALUATIONS,
    "evaluation/classification.py": {"supervised", *EVALUATIONS},
    "execution/pretrain.py": {"pretrain", "supervised"},
    "methods/byol.py": EVERY_RUN,
    "data/loading/loader.py": EVERY_RUN,
    "training/lars.py": EVERY_RUN,
    "execution/active_run.py": EVERY_RUN,
    "data/loading/dense.py": EVALUATIONS,
    "models/pass_cost.py": set(),
    "evaluation/new_kind/spec.py": set(),
    "data/readers/new_dataset.py": set(),
    "reporting/page.py": set(),
}


@pytest.mark.parametrize(
    "file",
    soak_except(
        MARKED_BY_EDIT, "evaluation/knn/compute.py", "data/loading/dense.py", "methods/byol.py", "models/pass_cost.py"
    ),
)
def test_an_edit_marks_the_runs_that_compute_with_it(mark: Callable[[], set[str]], copy: Path, file: str) -> None:
    (copy / file).parent.mkdir(exist_ok=True)
    with (copy / file).open("a") as edited:
        edited.write("EDITED = 1\n")
    assert mark() == MARKED_BY_EDIT[file]


def test_an_edit_to_the_learning_rate_rule_marks_every_run(mark: Callable[[], set[str]], copy: Path) -> None:
    file = copy / "specs" / "optimizers.py"
    file.write_text(file.read_text().replace("base * batch / 256 if", "base * batch / 512 if"))
    assert mark() == EVERY_RUN


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "marked"),
    [
        ("per_view = 3 * ", "per_view = 4 * ", set()),
        ("    JOINED_MAPS,\n", "", set()),
        ("similarities = 4 * ", "similarities = 5 * ", set()),
        ("* self.images / self", "* self.images // self", EVERY_RUN),
    ],
    ids=["operations", "import", "memory", "steps"],
)
def test_an_edit_to_an_estimate_marks_no_run(
    mark: Callable[[], set[str]], copy: Path, old: str, new: str, marked: set[str]
) -> None:
    file = copy / "specs" / "pretraining.py"
    assert file.read_text().count(old) == 1
    file.write_text(file.read_text().replace(old, new))
    assert mark() == marked


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "marked"), [("training/lars", EVERY_RUN), ("models/norm", EVERY_RUN), ("evaluation/seal", EVALUATIONS)]
)
def test_a_module_that_becomes_a_package_still_counts(
    mark: Callable[[], set[str]], specs: dict[str, RunSpec], copy: Path, module: str, marked: set[str]
) -> None:
    (copy / module).mkdir()
    (copy / f"{module}.py").rename(copy / module / "__init__.py")
    assert mark() == marked
    assert f"{module}/__init__.py" in hash_code(specs["linear"])


@pytest.mark.slow
def test_a_fix_that_arrives_after_the_import_is_not_recorded(specs: dict[str, RunSpec], copy: Path) -> None:
    """Check in a new process that the digest is that of the imported code, whatever the files contain later."""
    script = """
import pathlib, pickle, sys
spec = pickle.load(sys.stdin.buffer)
pathlib.Path("harness/specs/pretraining.py").write_text("FIXED = True")
from harness.tracking.code_version import code_digest
print(code_digest(spec))
"""
    imported = code_digest(specs["pretrain"])
    command = [sys.executable, "-c", script]
    ended = subprocess.run(
        command, input=pickle.dumps(specs["pretrain"]), cwd=copy.parent, capture_output=True, check=True
    )
    assert ended.stdout.decode().strip() == imported


def test_every_pattern_matches_a_file(specs: dict[str, RunSpec]) -> None:
    patterns = {*list_patterns(specs["supervised"]), *list_patterns(specs["linear"])}
    assert [pattern for pattern in patterns if not hash_files(PACKAGE, (pattern.removeprefix("!"),))] == []


@cache
def list_imported_files(file: str) -> set[str]:
    nodes = ast.walk(ast.parse((PACKAGE / file).read_bytes()))
    modules = {node.module for node in nodes if isinstance(node, ast.ImportFrom) and node.module}
    return {module.removeprefix("harness.").replace(".", "/") + ".py" for module in modules}


@pytest.mark.parametrize("kind", find_kinds())
def test_a_kind_of_evaluation_computes_with_no_file_that_its_digest_leaves_out(kind: str) -> None:
    covered = hash_files(PACKAGE, (*list_evaluation_patterns(), f"evaluation/{kind}"))
    imported = set().union(*map(list_imported_files, covered))
    # the files that only read a checkpoint do not count, because an import's key is the hash of its weights
    computing = {file for file in imported if re.match("(evaluation|methods|training|models)/(?!interop)", file)}
    assert computing - covered.keys() <= {"models/pass_cost.py"}, "only estimates may be left out"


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
        "config/expansion/expand.py",
        "training/.#rate.py",
        "training/.ipynb_checkpoints/rate-checkpoint.py",
    ],
)
def test_readers_reports_and_files_of_editors_do_not_count(tmp_path: Path, file: str) -> None:
    assert digest_with(tmp_path, file, "MORE = 1") == {}


def test_every_python_gives_the_same_digest(tmp_path: Path) -> None:
    """Check the digest that Python 3.11, 3.12 and 3.13 have given, so that an upgrade marks no run as changed."""
    assert digest_with(tmp_path, "training/rate.py", SOURCE) == {"training/rate.py": "4ee4337777417ee1"}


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
